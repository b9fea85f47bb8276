"""Pending requests at their limits: the exact time of a resend, and what an error may claim."""

import pytest

from coord.errors import Conflict, NotLeader, OutcomeUnknown, TooMuch, Unavailable
from coord.node import pending as module
from coord.node.pending import RESEND_MS, PendingRequests


@pytest.fixture
def pending():
    return PendingRequests()


def send(pending, request_id, now_ms=0):
    pending.submit(request_id, b"command")
    assert pending.requests_due("n1", now_ms) == [(request_id, b"command")]


def test_each_request_is_resent_at_its_own_time(pending):
    send(pending, "r", 100)
    send(pending, "s", 300)
    assert (pending.request_ids, pending.due_in_ms("n1", 400)) == (["r", "s"], RESEND_MS - 300)
    assert pending.requests_due("n1", 99 + RESEND_MS) == []
    assert pending.due_in_ms("n1", 101 + RESEND_MS) == 0
    assert pending.requests_due("n1", 100 + RESEND_MS) == [("r", b"command")]


def test_a_barrier_is_resent_after_the_interval_or_to_a_new_leader(pending):
    assert not pending
    pending.add_barrier(5)
    assert (bool(pending), pending.due_in_ms("n1", 100)) == (True, 0)
    assert pending.barriers_due("n1", 100) == [5]
    assert pending.due_in_ms("n1", 400) == RESEND_MS - 300
    assert [pending.barriers_due("n1", RESEND_MS + ms) for ms in (99, 100)] == [[], [5]]
    assert pending.barriers_due("n2", RESEND_MS + 100) == [5]
    pending.remove_barriers([4, 5])
    assert not pending


def test_the_pause_after_a_decline_doubles_and_restarts_with_a_new_leader(pending):
    pending.submit("r", b"command")
    now_ms, pauses = 0, []
    for leader in ["n1"] * 6 + ["n2"]:
        assert pending.requests_due(leader, now_ms)
        assert pending.on_declined("r", NotLeader("no"), now_ms) is None
        pauses.append(pending.due_in_ms(leader, now_ms))
        now_ms += pauses[-1]
    assert pauses == [100, 200, 400, 800, 1000, 1000, 100]
    error = pending.give_up("r", "n3")
    assert (type(error), error.facts) == (Unavailable, {"node": "n3"})
    assert "node 'n3'" in error.message
    assert pending.on_declined("r", Conflict("late"), now_ms) is None


@pytest.mark.parametrize("earlier", ["pending", "given up", "applied"])
def test_a_retry_inherits_the_doubt_about_earlier_attempts(pending, earlier):
    if earlier != "applied":
        send(pending, "r")
    if earlier == "given up":
        assert "no majority confirmed" in pending.give_up("r", "n1").message
    pending.submit("r", b"command", applied=earlier == "applied")
    pending.requests_due("n1", 0)
    error = pending.on_declined("r", Conflict("no"), 0)
    assert (type(error), error.facts) == (OutcomeUnknown, {"request_id": "r"})
    assert "declined (no)" in error.message
    assert pending.give_up("r", "n1").facts == {"request_id": "r"}


def test_the_doubt_ends_when_the_last_copy_is_declined_or_the_request_is_answered(pending):
    for request_id in "rs":
        send(pending, request_id)
        pending.give_up(request_id, "n1")
    assert not pending.forget("s")
    assert isinstance(pending.give_up("s", "n1"), Unavailable)
    pending.submit("r", b"command")
    for _ in range(2):  # The second decline is a duplicate.
        pending.on_declined("r", NotLeader("no"), 0)
    assert isinstance(pending.give_up("r", "n1"), Unavailable)


def test_requests_and_doubts_are_bounded(pending, monkeypatch):
    monkeypatch.setattr(module, "REQUESTS_MAX", 2)
    for request_id in "abc":
        send(pending, request_id)
        pending.give_up(request_id, "n1")
    for request_id in "rsr":
        pending.submit(request_id, b"command")
    for request_id, kind in zip("abc", (TooMuch, OutcomeUnknown, OutcomeUnknown), strict=True):
        with pytest.raises(kind, match="2 requests") as refused:
            pending.submit(request_id, b"command")
    assert (refused.value.facts, pending.request_count) == ({"request_id": "c"}, 2)
