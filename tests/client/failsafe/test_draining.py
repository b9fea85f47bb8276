"""Promises renew the lease while the work stops, as heartbeats do."""

import pytest

from coord.client.failsafe.tracker import AskPromise
from tests.support.client.failsafe import TERM, B, C, Member


@pytest.fixture
def primary():
    member = Member().join({0: TERM})
    member.run_until(5_000)
    return member


def run_until(member, until):
    """Unlike `Member.run_until`, it goes on when the tracker needs no timer."""
    while member.now < until:
        member.now += 10
        member.handle(member.tracker.tick(member.now))


def test_promises_extend_the_lease_of_stopping_work_up_to_the_release_timeout(primary):
    primary.handle(primary.tracker.leave(primary.now))
    run_until(primary, 15_000)
    assert primary.until_ms > 15_000
    assert not primary.is_primary
    assert {ask.term for ask in primary.take(AskPromise)} == {TERM}
    run_until(primary, 20_000)
    assert not primary.take(AskPromise)


def test_no_promise_is_requested_once_the_work_has_stopped(primary):
    primary.handle(primary.tracker.step_down(primary.now, 0))
    primary.handle(primary.tracker.stopped(primary.now, 0, TERM))
    primary.actions.clear()
    run_until(primary, 10_000)
    assert not primary.take(AskPromise)


def test_promises_do_not_revive_a_lease_that_ended_while_the_work_stopped(primary):
    primary.handle(primary.tracker.leave(primary.now))
    primary.agreeing, until_ms = {B}, primary.until_ms
    run_until(primary, until_ms)
    primary.agreeing = {B, C}
    run_until(primary, 12_000)
    assert primary.until_ms == until_ms
