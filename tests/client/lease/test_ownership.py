"""What a program sees when it asks whether it is primary."""

import os
from types import SimpleNamespace

import pytest

from coord.client.lease.ownership import Ownership
from coord.client.member.suspension import Suspension
from tests.support.client.trackers import primary


def ownership_at(now, tracker=None):
    return Ownership(tracker or primary(), SimpleNamespace(member_ms=lambda: now))


@pytest.mark.parametrize(("now", "left_ms"), [(0, 2970), (2969, 1), (2970, 0), (9000, 0)])
def test_ownership_ends_with_the_lease_without_any_event(now, left_ms):
    ownership = ownership_at(now)
    assert (ownership.left_ms(), ownership.lease_ms, ownership.inherited) == (left_ms, 3000, False)
    assert (ownership.terms(), ownership.term(0)) == (({0: 7}, 7) if left_ms else ({}, None))
    assert ownership.term(1) is None


def test_another_process_owns_nothing(monkeypatch):
    ownership, child = ownership_at(0), os.getpid() + 1
    monkeypatch.setattr(os, "getpid", lambda: child)
    assert (ownership.terms(), ownership.term(0), ownership.inherited) == ({}, None, True)


@pytest.mark.parametrize("read", [Ownership.terms, lambda ownership: {0: ownership.term(0)}])
def test_a_renewal_during_the_reading_of_the_clock_is_not_taken_for_an_expiry(read):
    tracker = primary()
    heartbeat = tracker.tick(1000)[0]

    def member_ms():
        tracker.acked(1000, heartbeat.session, heartbeat.sequence)
        return 3000

    assert read(Ownership(tracker, SimpleNamespace(member_ms=member_ms))) == {0: 7}


@pytest.mark.parametrize("paused_ms", [0, 2970])
def test_a_grant_starts_only_under_its_term_and_after_a_new_reading_of_the_host_clock(paused_ms):
    assert [ownership_at(0).may_start(0, term) for term in (6, 7)] == [False, True]
    pauses = []
    meter = SimpleNamespace(clock=SimpleNamespace(refresh=lambda: pauses.append(paused_ms)))
    clock = SimpleNamespace(member_ms=lambda: sum(pauses), pauses=meter)
    assert Ownership(primary(), clock).may_start(0, 7) is (not paused_ms)


def test_a_suspended_slot_does_not_hide_the_others():
    ownership = ownership_at(0)
    ownership.suspended[1] = 5000
    assert ownership.terms() == {0: 7}
    ownership.suspended[0] = 5000
    assert ownership.terms() == {}


@pytest.mark.parametrize(
    ("callbacks", "is_lock", "keeps_term"),
    [
        (["on_promote"], False, False),
        (["on_demote"], False, False),
        ([], False, True),
        (["on_demote"], True, True),
    ],
)
def test_only_a_lock_or_code_without_callbacks_keeps_its_term_for_half_of_the_margin(
    callbacks, is_lock, keeps_term
):
    now = 2970 - 750
    ownership = Ownership(primary(), SimpleNamespace(member_ms=lambda: now))
    given = {"on_promote": None, "on_demote": None} | dict.fromkeys(callbacks, print)
    suspension = Suspension(
        wanted_margin_ms=None,
        tracker=SimpleNamespace(lease_ms=3000, is_lock=is_lock),
        ownership=ownership,
        callbacks=SimpleNamespace(has_code=True, **given),
        **dict.fromkeys(("clock", "stop_at_ms", "stop", "resume", "fail")),
    )
    assert suspension.defers(0)
    now += 374
    assert ownership.term(0) == (7 if keeps_term else None)
    now += 1
    assert ownership.term(0) is None
