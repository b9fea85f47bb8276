"""Requests on their way to a leader."""

from coord.core.ids import NodeName
from coord.errors import NotLeader, OutcomeUnknown, TooMuch
from coord.node.pending import DECLINED_MS, IN_FLIGHT_MAX, PendingRequests

N1, N2 = NodeName("n1"), NodeName("n2")
WISH = ("wish", b"command")


def asked_and_declined() -> PendingRequests:
    errands = PendingRequests()
    errands.submit(*WISH)
    assert errands.requests_due(N1, 0) == [WISH]
    assert not errands.on_declined("wish", NotLeader("not any more"), 1)
    return errands


def test_whoever_leads_no_more_is_not_asked_again_at_once() -> None:
    errands = asked_and_declined()
    assert errands.requests_due(N1, 20) == []
    assert errands.requests_due(N1, 1 + DECLINED_MS) == [WISH], "but it may lead again"


def test_another_leader_is_asked_at_once() -> None:
    assert asked_and_declined().requests_due(N2, 2) == [WISH]


def test_whoever_declines_again_and_again_is_asked_ever_less_often() -> None:
    errands, now_ms, asked = asked_and_declined(), 1, 1
    while now_ms < 10_000:
        now_ms += 10
        if errands.requests_due(N1, now_ms):
            asked += 1
            errands.on_declined("wish", NotLeader("still not"), now_ms)
    assert asked <= 14
    assert errands.requests_due(N2, now_ms + 1) == [WISH], "but a new leader at once"


def test_a_crowd_of_requests_reaches_any_leader_only_as_fast_as_he_answers() -> None:
    errands = PendingRequests()
    wishes = [(str(number), b"open") for number in range(1000)]
    for wish in wishes:
        errands.submit(*wish)
    for leader in (N1, N2):
        assert errands.requests_due(leader, 0) == wishes[:IN_FLIGHT_MAX]
    assert errands.due_in_ms(N2, 1) > 0
    assert errands.forget("0")
    assert errands.due_in_ms(N2, 1) == 0
    assert errands.requests_due(N2, 1) == [wishes[IN_FLIGHT_MAX]]
    assert not errands.forget("999"), "never sent, so certainly not done"


def test_a_decline_does_not_rule_out_a_copy_sent_to_an_earlier_leader() -> None:
    errands = PendingRequests()
    errands.submit("r", b"command")
    errands.requests_due(N1, 0)
    errands.requests_due(N2, 1)
    assert isinstance(errands.on_declined("r", TooMuch("the disk is full"), 2), OutcomeUnknown)


def test_a_decline_is_final_when_every_copy_was_declined() -> None:
    errands, full = asked_and_declined(), TooMuch("the disk is full")
    [(request_id, _)] = errands.requests_due(N2, 2)
    assert errands.on_declined(request_id, full, 3) is full
