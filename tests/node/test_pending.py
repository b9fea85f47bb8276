"""Resending of pending requests, and the errors that they end with."""

from coord.core.ids import NodeName
from coord.errors import NotLeader, OutcomeUnknown, TooMuch
from coord.node.pending import DECLINED_MS, IN_FLIGHT_MAX, PendingRequests

N1, N2 = NodeName("n1"), NodeName("n2")
REQUEST = ("request", b"command")


def sent_and_declined() -> PendingRequests:
    pending = PendingRequests()
    pending.submit(*REQUEST)
    assert pending.requests_due(N1, 0) == [REQUEST]
    assert not pending.on_declined("request", NotLeader("not any more"), 1)
    return pending


def test_a_node_that_declined_as_not_leader_is_retried_after_a_delay() -> None:
    pending = sent_and_declined()
    assert pending.requests_due(N1, 20) == []
    assert pending.requests_due(N1, 1 + DECLINED_MS) == [REQUEST], "but it may lead again"


def test_a_new_leader_gets_the_request_at_once() -> None:
    assert sent_and_declined().requests_due(N2, 2) == [REQUEST]


def test_the_retry_delay_grows_with_each_decline() -> None:
    pending, now_ms, attempts = sent_and_declined(), 1, 1
    while now_ms < 10_000:
        now_ms += 10
        if pending.requests_due(N1, now_ms):
            attempts += 1
            pending.on_declined("request", NotLeader("still not"), now_ms)
    assert attempts <= 14
    assert pending.requests_due(N2, now_ms + 1) == [REQUEST], "but a new leader at once"


def test_the_number_of_requests_in_flight_is_limited() -> None:
    pending = PendingRequests()
    requests = [(str(number), b"open") for number in range(1000)]
    for request in requests:
        pending.submit(*request)
    for leader in (N1, N2):
        assert pending.requests_due(leader, 0) == requests[:IN_FLIGHT_MAX]
    assert pending.due_in_ms(N2, 1) > 0
    assert pending.forget("0")
    assert pending.due_in_ms(N2, 1) == 0
    assert pending.requests_due(N2, 1) == [requests[IN_FLIGHT_MAX]]
    assert not pending.forget("999"), "never sent, so certainly not done"


def test_a_decline_does_not_rule_out_a_copy_sent_to_an_earlier_leader() -> None:
    pending = PendingRequests()
    pending.submit("r", b"command")
    pending.requests_due(N1, 0)
    pending.requests_due(N2, 1)
    assert isinstance(pending.on_declined("r", TooMuch("the disk is full"), 2), OutcomeUnknown)


def test_a_decline_is_final_when_every_copy_was_declined() -> None:
    pending, full = sent_and_declined(), TooMuch("the disk is full")
    [(request_id, _)] = pending.requests_due(N2, 2)
    assert pending.on_declined(request_id, full, 3) is full


def test_only_a_large_request_waits_longer_before_it_is_resent() -> None:
    pending = PendingRequests()
    pending.submit("large", bytes(500_000))
    pending.submit(*REQUEST)
    assert len(pending.requests_due(N1, 0)) == 2
    assert pending.requests_due(N1, pending.resend_ms) == [REQUEST]
