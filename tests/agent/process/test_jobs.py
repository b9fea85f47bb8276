"""The guardian's logic when system calls fail, and the keys of its protocol."""

import errno
import signal
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.process.deadline import NS_PER_MS, KillDeadline
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.jobs import Jobs
from coord.core.pauses import HostOffset
from coord.system import SystemClock

PID, WORKER = 7, 8
DEADLINE_NS = 1000 * NS_PER_MS
RUN = {"argv": ["program"], "env": {}, "spared": False, "stop": [signal.SIGTERM, 5000]}


@pytest.fixture
def host():
    answers = {"now": (0, 0), "spawn": PID, "reap": {}, "orphans": [], "adopted_groups": []}
    return Mock(**{f"{name}.return_value": value for name, value in answers.items()})


@pytest.fixture
def jobs(host):
    jobs = Jobs(host)
    jobs.connect()
    jobs.handle(KillDeadline((DEADLINE_NS, DEADLINE_NS)).to_message())
    jobs.handle(RUN | {"run": 1, "main": True})
    return jobs


@pytest.mark.parametrize("now", [(DEADLINE_NS, 0), (0, DEADLINE_NS)])
def test_the_deadline_is_enforced_after_a_failed_fork(host, jobs, now):
    host.spawn.side_effect = OSError(errno.ENOMEM, "no memory")
    jobs.handle(RUN | {"run": 2, "main": False})
    jobs.step()
    host.send.assert_called_with({"ended": 2, "how": "not started: no memory"})
    host.signal_group.assert_not_called()
    host.now.return_value = now
    jobs.step()
    host.signal_group.assert_called_with(PID, signal.SIGKILL)


def test_without_an_agent_the_stop_signal_comes_at_the_grace_period_and_then_the_kill(host, jobs):
    jobs.handle(KillDeadline((DEADLINE_NS, DEADLINE_NS), grace_ms=400).to_message())
    jobs.handle({"bequest": {"term": 7}})
    jobs.disconnect()
    first_ms = {}
    for now_ms in range(0, 1100, 10):
        host.now.return_value = (now_ms * NS_PER_MS,) * 2
        jobs.step()
        for call in host.signal_group.call_args_list:
            first_ms.setdefault(call.args[1], now_ms)
    assert first_ms == {signal.SIGTERM: 600, signal.SIGCONT: 600, signal.SIGKILL: 1000}


def kill_timer_ms(host):
    (at_ns,) = host.set_kill_timer.call_args.args
    return at_ns and at_ns // NS_PER_MS


def test_the_kill_timer_is_between_the_backstop_and_the_end_of_the_lease(host, jobs):
    for at_ms in (1000, 5000, 2000):
        deadline = KillDeadline((at_ms * NS_PER_MS,) * 2, margin_ms=100)
        jobs.handle(deadline.to_message())
        jobs.step()
        assert deadline.backstop((0, 0)).left_ms((0, 0)) < kill_timer_ms(host) < at_ms + 100
    host.now.return_value = (500 * NS_PER_MS, 900 * NS_PER_MS)  # A time daemon slows the first.
    jobs.step()
    assert kill_timer_ms(host) == 1675


def test_the_kill_timer_is_set_before_a_process_starts(host):
    jobs = Jobs(host)
    jobs.handle(KillDeadline((DEADLINE_NS, DEADLINE_NS), margin_ms=100).to_message())
    jobs.step()
    assert kill_timer_ms(host) is None
    host.spawn.side_effect = lambda *_, **__: timers.append(kill_timer_ms(host))
    timers = []
    jobs.handle(RUN | {"run": 1, "main": True})
    assert timers == [1075]


def test_the_kill_timer_ends_with_the_kill_although_the_program_is_slow_to_exit(host, jobs):
    jobs.handle(KillDeadline((DEADLINE_NS, DEADLINE_NS), margin_ms=100).to_message())
    host.now.return_value, host.orphans.return_value = (DEADLINE_NS, DEADLINE_NS), [PID]
    jobs.step()
    host.signal_group.assert_called_with(PID, signal.SIGKILL)
    assert kill_timer_ms(host) is None


def test_a_program_has_not_ended_while_its_descendants_are_unknown(host, jobs):
    host.reap.return_value, host.orphans.return_value = {PID: "exit code 0"}, None
    jobs.step()
    jobs.abandon()
    jobs.step()
    host.send.assert_called_with({"ran": 1, "pid": PID})
    assert not jobs.finished
    host.orphans.return_value = []
    jobs.step()
    assert jobs.finished


def stop_with_a_surviving_worker(host, **options):
    jobs = Jobs(host)
    jobs.connect()
    jobs.handle(KillDeadline((DEADLINE_NS, DEADLINE_NS)).to_message())
    jobs.handle(RUN | {"run": 1, "main": True} | options)
    jobs.handle({"stop": 1})
    host.reap.return_value, host.orphans.return_value = {PID: "exit code 0"}, [WORKER]
    jobs.step()
    return jobs


@pytest.mark.parametrize(("timeout_ms", "killed_ms"), [(300, 300), (5000, 1000)])
def test_a_tree_has_until_the_stop_timeout_or_the_deadline(host, timeout_ms, killed_ms):
    jobs = stop_with_a_surviving_worker(host, tree=True, stop=[signal.SIGTERM, timeout_ms])
    host.now.return_value = ((killed_ms - 2) * NS_PER_MS,) * 2
    jobs.step()
    host.kill.assert_not_called()
    host.send.assert_called_with({"ran": 1, "pid": PID})
    assert host.arm.call_args.args[0] is not None
    host.now.return_value = (killed_ms * NS_PER_MS,) * 2
    jobs.step()
    host.kill.assert_called_with(WORKER)


@pytest.mark.parametrize("options", [{}, {"tree": True, "stop": [signal.SIGKILL, 5000]}])
def test_what_outlives_a_database_or_a_sigkill_is_killed_at_once(host, options):
    stop_with_a_surviving_worker(host, **options)
    host.kill.assert_called_with(WORKER)
    assert {call.args[0] for call in host.signal_group.call_args_list} == {PID}


def test_the_client_sends_the_keys_that_released_guardians_expect():
    client = GuardianClient(SystemClock(), AsyncMock())
    client._send = Mock()
    client.set_kill_deadline(None)
    client.set_cleanup_command(["demote"], {}, 5)
    client.set_handoff({"program": 1})
    client.set_exit_report({"ward": 2})
    assert [call.kwargs for call in client._send.call_args_list] == [
        {"fuse": None},
        {"will": {"argv": ["demote"], "env": {}, "patience_ms": 5}},
        {"bequest": {"program": 1}},
        {"epitaph": {"ward": 2}},
    ]


def test_a_pause_is_taken_off_a_deadline_that_was_set_before_it(host):
    """The message may have waited in the socket, so what the guardian saw earlier is no guide."""
    host.read_host_clock.return_value = HostOffset(400 * NS_PER_MS, 400 * NS_PER_MS)
    jobs = Jobs(host)
    jobs.connect()
    jobs.handle(KillDeadline((DEADLINE_NS,) * 2, host=("rtc", HostOffset(0, 0))).to_message())
    jobs.handle(RUN | {"run": 1, "main": True})
    jobs.step()
    jobs.step()
    host.signal_group.assert_not_called()
    host.arm.assert_called_with(KillDeadline((600 * NS_PER_MS,) * 2))
    host.now.return_value = (600 * NS_PER_MS,) * 2
    host.read_host_clock.side_effect = AssertionError("it must not come before the kill")
    jobs.step()
    host.signal_group.assert_called_with(PID, signal.SIGKILL)
    host.send.assert_called_with({"enforced": [DEADLINE_NS] * 2})


def test_after_a_pause_the_agent_gets_time_to_renew_before_it_counts_as_hung(host):
    jobs = Jobs(host)
    jobs.connect()
    jobs.handle({"bequest": {"agent": 77}})
    jobs.handle(KillDeadline((DEADLINE_NS,) * 2, grace_ms=450).to_message())
    for left_ms, is_killed in [(1000, False), (300, False), (200, False), (100, True)]:
        host.now.return_value = (DEADLINE_NS - left_ms * NS_PER_MS,) * 2
        jobs.step()
        assert host.kill.called == is_killed


@pytest.mark.parametrize("ordered", [False, True])
@pytest.mark.parametrize(("timeout_ms", "why"), [(300, "300 ms of SIGTERM"), (5000, "the lease")])
def test_a_kill_at_a_time_limit_is_logged_once(host, ordered, timeout_ms, why):
    host.next_to_stop.return_value = []
    stop = [signal.SIGTERM, timeout_ms]
    jobs = stop_with_a_surviving_worker(host, tree=True, ordered=ordered, stop=stop)
    host.log.assert_not_called()
    host.now.return_value = (min(timeout_ms * NS_PER_MS, DEADLINE_NS),) * 2
    jobs.step()
    jobs.step()
    host.kill.assert_called_with(WORKER)
    host.log.assert_called_once()
    assert why in host.log.call_args.args[0]


def test_no_kill_is_logged_for_a_program_that_has_stopped_by_then(host):
    jobs = stop_with_a_surviving_worker(host, tree=True)
    host.now.return_value, host.orphans.return_value = (DEADLINE_NS,) * 2, []
    jobs.step()
    host.log.assert_not_called()


async def test_a_pause_while_a_deadline_is_sent_does_not_postpone_the_agents_own():
    clock = SystemClock()
    clock.member_ms = lambda: 0
    client = GuardianClient(clock, AsyncMock())
    client._send = lambda **_: setattr(clock, "member_ms", lambda: 3_600_000)
    client.set_kill_deadline(60_000, margin_ms=200)
    client.close()
    assert client._backstop.at_ms == 60_100
