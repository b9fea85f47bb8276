"""Heartbeats from other threads, and Close from the process that the SDK has ended."""

import os
import pickle
import subprocess
from unittest.mock import Mock

import pytest

from coord.client.callbacks import exiting, processes
from coord.client.interruptions.blocked_loop import _LoopWatch
from coord.client.lease.actions import Demote, WarnAtRisk
from coord.client.runtime.lateness import LatenessMeter
from tests.support.client.trackers import S1, S2, only, open_session, primary, sequence, standby
from tests.support.clocks import SharedClock


def test_a_renewal_counts_from_its_sending_and_the_loop_takes_it_over():
    tracker = primary()
    sent = tracker.begin_renewal(1500)
    tracker.finish_renewal(2900, sent, 10, {0: 7, 1: 8})
    latest = tracker.latest_authority()
    assert (latest.until_ms, latest.terms) == (4470, {0: 7})
    assert sequence(tracker.tick(4000)) > sent.sequence
    assert tracker.is_primary(0, 4469)
    assert only(Demote, tracker.tick(4470))


@pytest.mark.parametrize(
    ("now", "index", "owned"),
    [(2970, 10, {0: 7}), (1600, 9, {0: 7}), (1600, 11, {}), (1600, 11, {0: 8})],
    ids=["after the lease", "older log", "slot taken away", "another term"],
)
def test_an_answer_that_does_not_renew(now, index, owned):
    tracker = primary()
    tracker.finish_renewal(now, tracker.begin_renewal(1500), index, owned)
    assert tracker.latest_authority().until_ms == 2970


def test_a_renewal_does_not_pass_to_the_next_session():
    tracker = primary()
    first, second = tracker.begin_renewal(1500), tracker.begin_renewal(1600)
    tracker.finish_renewal(1700, first, 10, {0: 7})
    tracker.closed(1800, S1, "expired", "")
    open_session(tracker, 1800, S2)
    tracker.finish_renewal(1900, second, 10, {0: 7})
    assert tracker.latest_authority() is tracker.authority


def test_only_work_that_still_has_time_is_renewed():
    assert standby().begin_renewal(1500) is None
    tracker = primary()
    tracker.release_requested(100, S1, 0, 7, 1000, "")
    assert tracker.begin_renewal(500)
    tracker.tick(1100)
    assert tracker.begin_renewal(1500) is None


async def test_a_late_loop_whose_members_run_is_not_blocked(monkeypatch):
    monkeypatch.setattr("coord.client.interruptions.blocked_loop.watchdog", Mock())
    clock, keeper = SharedClock(), Mock()
    meter = LatenessMeter(clock)
    watch = _LoopWatch(meter)
    watch.add(keeper, 3000)
    meter.expect(0.1)
    clock.ms += 2000
    meter.ran_ms = clock.member_ms()
    assert [watch.check(0), watch.check(0)] == [500, 500]
    clock.ms += 400
    watch.check(0)
    keeper.renew_if_due.assert_not_called()
    watch.check(0)
    keeper.renew_if_due.assert_called_once_with(400)


def test_no_session_is_closed_while_a_child_still_runs(monkeypatch, tmp_path):
    (tmp_path / "sessions").write_bytes(pickle.dumps([(S1, None)]))
    with subprocess.Popen(["sleep", "600"]) as process:
        child, running = processes.find(process.pid), []
        monkeypatch.setattr(exiting, "sleep", lambda _: process.kill())
        monkeypatch.setattr(exiting, "_close", lambda *_: running.append(child.is_running()))
        exiting.close_sessions(os.open(tmp_path / "sessions", os.O_RDONLY), {child})
        process.kill()
    assert running == [False]


def test_a_renewed_lease_warns_again_when_it_is_at_risk():
    tracker = primary()
    assert only(WarnAtRisk, tracker.tick(2000))
    sent = tracker.begin_renewal(2100)
    assert sent.session == S1
    tracker.finish_renewal(2200, sent, 10, {0: 7})
    assert only(WarnAtRisk, tracker.tick(4100))


def test_a_session_that_ends_while_a_renewal_begins_is_not_renewed(monkeypatch):
    tracker = primary()
    monkeypatch.setattr(
        "coord.client.lease.tracker.holder_deadline_ms",
        lambda *_: tracker.closed(1, S1, "expired", ""),
    )
    assert tracker.begin_renewal(1) is None
