"""The supervisor's rules, with a manual clock."""

import random
from itertools import pairwise

import pytest

from coord.agent.supervisor.actions import (
    AgentGrant,
    ChangeRole,
    Interrupt,
    ReportHealth,
    RoleChange,
    Start,
    StepDown,
    Stop,
    Stopped,
    WriteLog,
)
from coord.agent.supervisor.failures import ExitCause
from coord.agent.supervisor.machine import RETURN_MS, Supervisor
from coord.agent.supervisor.settings import ADDRESS_CHECK, CheckRule, Rules
from coord.agent.supervisor.state import Phase
from tests.support.agent.supervisor import FIRST, LEASE_MS, SECOND, Harness, primary, resumed


def test_a_host_check_does_not_promote_a_program_that_has_not_started() -> None:
    harness = Harness(role_changes=frozenset(RoleChange), checks={"ping": CheckRule(host=True)})
    harness.renew()
    harness.do("promoted", FIRST)
    assert harness.do("checked", "ping", True) == []
    assert harness.do("started") == [ChangeRole(RoleChange.PROMOTE, FIRST)]


def test_the_next_agent_takes_over_without_any_action() -> None:
    harness = primary(
        role_changes=frozenset(RoleChange), checks={"http": CheckRule()}, always=False
    )
    harness.do("checked", "http", True)
    while harness.supervisor.change is not None:
        harness.do("role_change_finished", True)
    successor = resumed(harness)
    assert successor.promoted(harness.now, FIRST) == []
    assert successor.joined(harness.now) == []
    assert successor.role == "primary"


def test_the_next_agent_stops_the_program_if_the_grant_is_gone() -> None:
    successor = resumed(primary(always=False))
    assert successor.joined(1_000_000) == [Stop("it is no longer primary")]


def test_the_next_agent_restarts_a_program_that_exited_during_the_handoff() -> None:
    harness = primary(always=False)
    successor = resumed(harness)
    successor.promoted(harness.now, FIRST)
    successor.joined(harness.now)
    assert Start(FIRST) in successor.exited(harness.now, "killed by SIGKILL")


@pytest.mark.parametrize("added", [True, False])
def test_a_reload_may_add_or_remove_on_demote(added):
    hook, none = frozenset({RoleChange.DEMOTE}), frozenset()
    harness = primary(role_changes=none if added else hook)
    successor = Supervisor(Rules(role_changes=hook if added else none))
    successor.resume(harness.now, harness.supervisor.handoff(), left_ms=LEASE_MS, lease_ms=LEASE_MS)
    successor.promoted(harness.now, FIRST)
    successor.joined(harness.now)
    expected = ChangeRole(RoleChange.DEMOTE, FIRST) if added else Stop("it is no longer primary")
    assert successor.demoted(harness.now, FIRST) == [expected]


@pytest.mark.parametrize("ready", [True, False])
@pytest.mark.parametrize("is_primary", [True, False])
def test_a_reload_to_run_primary_stops_only_a_standbys_program(is_primary, ready):
    checks = {"it": CheckRule()}
    harness = primary(checks=checks) if is_primary else Harness(checks=checks)
    harness.do("started")
    harness.do("checked", "it", ready)
    harness.supervisor.rules = Rules(always=False, checks=checks)
    harness.supervisor = resumed(harness)
    assert harness.do("tick") == []
    if is_primary:
        assert harness.do("promoted", FIRST) + harness.do("joined") == []
        assert harness.do("demoted", FIRST) == [Stop("it is no longer primary")]
    else:
        assert [type(action) for action in harness.do("joined")] == [Stop]
        assert harness.exit() + harness.wait(60_000) == []
        assert (harness.supervisor.role, harness.supervisor.not_ready) == ("standby", "")


def test_the_next_agent_waits_for_a_program_that_is_still_starting():
    harness = primary(always=False, checks={"it": CheckRule()})
    harness.supervisor = resumed(harness)
    assert harness.do("promoted", FIRST) + harness.do("joined") == []
    assert not harness.supervisor.serves(harness.now)
    harness.do("checked", "it", True)
    assert harness.supervisor.serves(harness.now)


def test_there_is_no_handoff_state_while_a_standby_is_stopping():
    harness = Harness()
    harness.do("started")
    harness.do("leave")
    assert harness.supervisor.handoff() is None


def following(**rules):
    """A harness whose on_standby is running."""
    harness = Harness(role_changes=frozenset(RoleChange), **rules)
    harness.do("follow", "b", 1)
    assert harness.do("started") == [ChangeRole(RoleChange.STANDBY, None)]
    return harness


@pytest.mark.parametrize("finished", [True, False])
def test_the_next_agent_repeats_on_standby_only_if_it_had_not_finished(finished):
    harness = following()
    if finished:
        harness.do("role_change_finished", True)
    harness.supervisor = resumed(harness)
    actions = harness.do("follow", "b", 1) + harness.do("joined")
    assert actions == ([] if finished else [ChangeRole(RoleChange.STANDBY, None)])


def test_on_standby_runs_once_for_each_term_of_the_primary():
    harness = following()
    harness.do("role_change_finished", True)
    assert (
        harness.do("follow", "b", 1) + harness.do("follow", "") + harness.do("follow", "b", 1) == []
    )
    assert harness.do("follow", "b", 2) == [ChangeRole(RoleChange.STANDBY, None)]


@pytest.mark.parametrize("awaits", [True, False])
def test_a_promotion_interrupts_on_standby_once_unless_it_must_wait_for_it(awaits):
    harness = following(awaits_standby=awaits)
    harness.renew()
    assert harness.do("promoted", SECOND) + harness.wait(1) == []
    assert harness.done.count(Interrupt()) == (0 if awaits else 1)
    assert harness.do("role_change_finished", awaits) == [ChangeRole(RoleChange.PROMOTE, SECOND)]


def test_a_member_that_stepped_down_recovers_during_on_standby_once_the_slot_is_vacant():
    harness = primary(restarts=0, role_changes=frozenset({RoleChange.STANDBY}))
    harness.exit()
    harness.do("demoted", FIRST)
    harness.do("follow", "b", 2)
    assert harness.wait(1000) + harness.do("started") == [
        Start(None),
        ChangeRole(RoleChange.STANDBY, None),
    ]
    harness.do("follow", "")
    assert harness.supervisor.problem, "it is not steady yet"
    harness.do("follow", "b", 3)
    harness.wait(1000)
    assert harness.supervisor.problem
    harness.do("follow", "")
    assert harness.done[-1] == ReportHealth(True)


def test_there_is_no_handoff_state_during_a_demotion() -> None:
    harness = primary(always=True, role_changes=frozenset(RoleChange))
    harness.do("demoted", FIRST)
    assert harness.supervisor.handoff() is None
    harness.do("role_change_finished", True)
    assert harness.supervisor.handoff() is not None


def test_a_primary_only_program_runs_only_under_a_grant() -> None:
    harness = Harness(always=False)
    harness.renew()
    assert not harness.alive
    assert harness.do("promoted", FIRST) == [Start(FIRST)]
    harness.do("started")
    assert harness.do("demoted", FIRST) == [Stop("it is no longer primary")]
    assert harness.exit("exit code 0") == [Stopped()]
    assert harness.kill_at_ms is None


def test_the_program_is_stopped_a_grace_period_before_the_kill_deadline() -> None:
    harness = primary(always=False, stop_timeout_ms=60_000)
    assert harness.wait(LEASE_MS * 2 // 3) == []  # One heartbeat was lost: nothing happens.
    wake_at = harness.supervisor.wake_at(harness.now)
    assert wake_at is not None
    assert harness.wait(wake_at - harness.now) == [Stop("it is no longer primary")]
    assert harness.kill_at_ms is not None
    end = 1_000_000 + LEASE_MS
    assert harness.now + 400 < harness.kill_at_ms < end - 200


def test_only_heartbeats_extend_the_kill_deadline() -> None:
    harness = primary(always=False)
    before = harness.kill_at_ms
    assert before is not None
    harness.wait(1000)
    assert harness.kill_at_ms == before
    harness.renew()
    assert harness.kill_at_ms == before + 1000


def test_a_lease_that_is_renewed_in_time_restarts_the_program() -> None:
    harness = primary(always=False)
    harness.wait(LEASE_MS - 400)
    assert harness.stopping
    harness.exit()
    assert harness.renew() == [Start(FIRST)]


def test_a_program_that_crashes_is_started_again_at_once_and_keeps_the_role() -> None:
    harness = primary(always=False, restarts=2)
    assert harness.exit() == [Start(FIRST)]
    harness.do("started")
    assert harness.exit() == []
    assert harness.wait(100) == [Start(FIRST)]


def test_the_member_steps_down_when_the_restart_budget_is_used_up() -> None:
    harness = primary(always=False, restarts=0)
    assert harness.exit() == [StepDown(0)]
    assert any(isinstance(action, ReportHealth) and not action.healthy for action in harness.done)
    assert harness.do("demoted", FIRST) == [Stopped()]
    assert harness.wait(999) == []
    assert ReportHealth(True) not in harness.done
    harness.wait(1)
    assert harness.done[-1] == ReportHealth(True)


def test_a_program_that_keeps_crashing_is_restarted_with_backoff() -> None:
    harness = Harness(restarts=3)
    starts = [harness.now]
    while len(starts) < 12:
        harness.do("started")
        harness.exit()
        while not harness.alive:
            wake_at = harness.supervisor.wake_at(harness.now)
            assert wake_at is not None
            harness.wait(wake_at - harness.now)
        starts.append(harness.now)
    gaps = [later - earlier for earlier, later in pairwise(starts)]
    assert gaps[:3] == [0, 100, 200]
    assert gaps[-1] == 30_000
    assert harness.supervisor.role == "none"


def test_without_on_demote_the_program_is_restarted_as_a_standby() -> None:
    harness = primary(always=True)
    assert harness.do("demoted", FIRST) == [Stop("it is no longer primary")]
    assert harness.exit() == [Stopped(), Start(None)]


def test_with_on_demote_the_program_keeps_running() -> None:
    harness = primary(always=True, role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    assert harness.do("demoted", FIRST) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
    assert harness.kill_at_ms is not None
    assert harness.do("role_change_finished", True) == [Stopped()]
    assert harness.alive
    assert harness.kill_at_ms is None


def test_a_demotion_that_fails_ends_the_program_before_the_slot_moves() -> None:
    harness = primary(always=True, role_changes=frozenset({RoleChange.DEMOTE}))
    harness.do("demoted", FIRST)
    assert harness.do("role_change_finished", False, "exit code 1") == [Stop("on_demote failed")]
    assert harness.exit()[0] == Stopped()


def test_an_obsolete_promotion_is_interrupted() -> None:
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    harness.do("started")
    harness.renew()
    assert harness.do("promoted", FIRST) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
    harness.do("demoted", FIRST)
    assert harness.done[-1] == Interrupt()
    assert harness.do("role_change_finished", False, "cancelled") == [
        ChangeRole(RoleChange.DEMOTE, FIRST)
    ]


def test_an_interrupted_promotion_keeps_the_slot_until_the_program_has_exited():
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    harness.do("demoted", FIRST)
    harness.do("role_change_finished", False, "cancelled", unknown=True)
    assert [type(action) for action in harness.do("role_change_finished", True)] == [Stop]
    assert harness.kill_at_ms is not None
    assert harness.exit()[0] == Stopped()


def test_a_failed_promotion_causes_a_step_down() -> None:
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    assert harness.do("role_change_finished", False, "timed out after 10000 ms") == [StepDown(0)]
    assert harness.supervisor.problem == "on_promote failed: timed out after 10000 ms"


@pytest.mark.parametrize("then", ["ready", "slow", "exits"])
def test_a_failed_promotion_is_released_after_the_exit_and_a_brief_wait_for_the_restart(then):
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    harness.do("role_change_finished", False, "exit code 28", unknown=True)
    assert harness.do("demoted", FIRST) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
    assert [type(action) for action in harness.do("role_change_finished", True)] == [Stop]
    assert harness.kill_at_ms is not None
    assert harness.exit() == [Start(None)]
    if then == "slow":
        assert harness.wait(RETURN_MS - 1) == []
        assert harness.supervisor.wake_at(harness.now) == harness.now + 1
        assert harness.wait(1) == [Stopped()]
    else:
        assert (harness.do("started") if then == "ready" else harness.exit()) == [Stopped()]


def test_a_program_that_never_gets_ready_counts_as_failed() -> None:
    harness = Harness(checks={"http": CheckRule()}, start_timeout_ms=5000, restarts=0)
    harness.do("started")
    harness.do("checked", "http", False, "connection refused")
    assert harness.wait(4999) == []
    assert "missing" not in harness.supervisor.problem
    harness.wait(1)
    assert harness.stopping
    assert "not ready within 5000 ms (checks: http)" in harness.supervisor.problem


def reports(harness):
    return [action.healthy for action in harness.done if isinstance(action, ReportHealth)]


def starting(**rules):
    harness = Harness(always=False, checks={"it": CheckRule()}, start_timeout_ms=100, **rules)
    harness.renew()
    harness.do("promoted", FIRST)
    harness.do("started")
    return harness


@pytest.mark.parametrize("end", ["ready", "demoted"])
def test_a_late_program_is_reported_as_failed_while_it_is_restarted(end):
    harness = starting()
    harness.wait(100)
    assert reports(harness) == [False]
    assert harness.exit() == [Start(FIRST)]
    harness.do("started")
    assert reports(harness) == [False]
    if end == "ready":
        harness.do("checked", "it", True)
    else:
        harness.do("demoted", FIRST)
        harness.exit()
    assert reports(harness) == [False, True]
    assert StepDown(0) not in harness.done


def test_starts_that_end_early_add_up_to_a_late_one():
    harness = starting()
    for expected in ([], [False]):
        harness.wait(60)
        harness.exit()
        harness.do("started")
        assert reports(harness) == expected


def pass_time(harness, ms):
    for _ in range(ms // 100):
        harness.now += 100
        harness.renew()


def fail_starts(harness, count, ran_ms=0, observed=True):
    for _ in range(count):
        while not harness.alive:
            pass_time(harness, 100)
        harness.do("started")
        for name in harness.supervisor.rules.checks:
            harness.do("checked", name, True)
        pass_time(harness, ran_ms)
        harness.alive = False
        harness.do("exited", "exit code 1", cause=ExitCause("the port is taken", observed))


@pytest.mark.parametrize("always", [False, True])
@pytest.mark.parametrize("ran_ms", [0, 4000])
def test_a_program_that_cannot_start_is_explained_once_and_failed_until_it_runs(always, ran_ms):
    harness = primary(always=always, checks={"tcp": CheckRule()})
    fail_starts(harness, 10, ran_ms)
    assert (StepDown(0) in harness.done) == always
    assert set(reports(harness)) == {False}
    assert sum("taken" in one.text for one in harness.done if isinstance(one, WriteLog)) == 1
    assert "taken" in harness.supervisor.not_serving
    pass_time(harness, 30_000)
    harness.do("started")
    harness.do("checked", "tcp", True)
    pass_time(harness, 1000 + 2 * ran_ms)
    assert reports(harness)[-1]


@pytest.mark.parametrize(
    ("owner", "waits_s"), [(["b"], [30, 60, 120, 120]), ([""], [1, 1]), (["b", 1, True], [1, 1])]
)
def test_a_member_that_could_not_start_backs_off_while_another_has_the_slot(owner, waits_s):
    harness = primary(always=False)
    for term, wait_s in enumerate(waits_s, 1):
        fail_starts(harness, 4)
        harness.do("demoted", AgentGrant(0, term))
        harness.do("follow", *owner)
        pass_time(harness, 1000 * wait_s - 100)
        assert not reports(harness)[-1]
        pass_time(harness, 100)
        assert reports(harness)[-1]
        assert harness.do("promoted", AgentGrant(0, term + 1)) == [Start(AgentGrant(0, term + 1))]


def time_until_healthy(harness):
    began = harness.now
    while not reports(harness)[-1]:
        harness.wait(harness.supervisor.wake_at(harness.now) - harness.now)
    harness.renew()
    return harness.now - began


def test_a_member_whose_program_is_never_ready_backs_off():
    harness = starting()
    for term, wait_s in enumerate([0, 30, 60, 120], 1):
        harness.wait(100)
        harness.do("demoted", AgentGrant(0, term))
        harness.exit()
        harness.do("follow", "b")
        assert time_until_healthy(harness) == 1000 * wait_s
        harness.do("promoted", AgentGrant(0, term + 1))
        harness.do("started")


def test_the_last_member_keeps_its_slot_while_its_program_is_never_ready():
    harness = starting()
    for _ in range(6):
        harness.wait(100)
        harness.exit()
        pass_time(harness, 5000)
        harness.do("started")
    assert StepDown(0) not in harness.done
    assert set(reports(harness)) == {False}


@pytest.mark.parametrize("always", [False, True])
def test_a_member_whose_promotions_fail_backs_off(always):
    harness = Harness(always=always, role_changes=frozenset(RoleChange) - {RoleChange.STANDBY})
    harness.renew()
    for term, wait_s in enumerate([1, 2, 4, 8, 16, 30, 30], 1):
        harness.do("promoted", AgentGrant(0, term))
        harness.do("started")
        assert harness.do("role_change_finished", False, "exit code 1") == [StepDown(0)]
        harness.do("demoted", AgentGrant(0, term))
        if harness.do("role_change_finished", True) != [Stopped()]:
            harness.exit()
        assert time_until_healthy(harness) == 1000 * wait_s


@pytest.mark.parametrize("failures", [2, 4])
def test_after_a_taken_port_a_program_serves_only_once_it_outlasts_its_failed_starts(failures):
    harness = primary(always=False, checks={"tcp": CheckRule()})
    fail_starts(harness, failures, 4000)
    pass_time(harness, 1000)
    harness.do("started")
    harness.do("checked", "tcp", True)
    pass_time(harness, 6900)
    assert not harness.supervisor.serves(harness.now)
    assert "taken" in harness.supervisor.not_serving
    assert harness.supervisor.wake_at(harness.now) == harness.now + 100
    harness.wait(100)
    assert harness.supervisor.serves(harness.now)
    assert not harness.supervisor.not_serving


def test_failed_starts_are_forgotten_once_the_program_has_run_for_long():
    harness = primary(always=False, checks={"tcp": CheckRule()})
    fail_starts(harness, 2, 4000)
    pass_time(harness, 1000)
    harness.do("started")
    harness.do("checked", "tcp", True)
    pass_time(harness, 60_000)
    harness.do("demoted", FIRST)
    harness.exit()
    harness.do("promoted", SECOND)
    harness.do("started")
    harness.do("checked", "tcp", True)
    assert harness.supervisor.serves(harness.now)


@pytest.mark.parametrize(("restarts", "ran_ms"), [(0, 0), (3, 2000)])
def test_a_single_exit_and_crashes_of_a_working_program_cause_a_step_down(restarts, ran_ms):
    harness = primary(always=False, restarts=restarts, checks={"tcp": CheckRule()})
    fail_starts(harness, restarts + 1, ran_ms, observed=False)
    assert StepDown(0) in harness.done


def test_a_late_database_is_only_restarted():
    harness = starting(has_data=True)
    harness.wait(100)
    assert (harness.exit(), reports(harness)) == ([Start(FIRST)], [])


def test_a_program_that_was_late_in_a_pause_gets_another_start():
    harness = starting()
    harness.do("set_paused", True)
    harness.wait(500)
    harness.do("set_paused", False)
    assert (harness.exit(), reports(harness)) == ([Start(FIRST)], [])
    harness.do("started")
    harness.wait(100)
    assert reports(harness) == [False]


def test_it_says_why_the_program_does_not_serve():
    harness = Harness(
        always=False, checks={"http": CheckRule(fall=1)}, role_changes=frozenset(RoleChange)
    )
    supervisor = harness.supervisor
    harness.renew()
    assert supervisor.not_serving == ""
    harness.do("promoted", FIRST)
    assert supervisor.not_serving == "the program is starting"
    harness.do("started")
    harness.do("checked", "http", False, "status 418")
    assert supervisor.not_serving == "the program is starting: check 'http': status 418"
    harness.do("checked", "http", True)
    assert supervisor.not_serving == "the program is being promoted"
    harness.do("role_change_finished", True)
    assert supervisor.not_serving == ""
    harness.do("checked", "http", False, "status 500")
    assert supervisor.not_serving == "restarting: check 'http' failed 1 times: status 500"
    harness.exit()
    harness.do("started")
    harness.do("checked", "http", True)
    harness.do("role_change_finished", True)
    assert supervisor.not_serving == ""


def test_a_starting_standby_logs_each_cause_once_and_only_a_few():
    harness = Harness(checks={"http": CheckRule()})
    harness.do("started")
    for cause in ("refused", "refused", "status 418", "refused", *map(str, range(100))):
        harness.do("checked", "http", False, cause)
    logged = [one.text.rpartition(": ")[2] for one in harness.done if isinstance(one, WriteLog)]
    assert logged == ["refused", "status 418", "0", "1", "2"]
    assert harness.supervisor.not_ready.endswith("check 'http': 99")


def test_checks_are_hurried_only_until_their_first_result():
    harness = Harness(checks={"http": CheckRule(rise=2), "gateway": CheckRule(host=True, fall=1)})
    harness.do("started")
    for passed in (True, False, True, True):
        assert harness.supervisor.checks.awaits("http")
        harness.do("checked", "http", passed)
    assert not harness.supervisor.checks.awaits("http")
    successor = resumed(harness)  # Or a reload would use up `fall` within milliseconds.
    assert not successor.checks.awaits("http")
    assert not successor.checks.awaits("gateway")
    harness.do("checked", "gateway", False)
    assert not harness.supervisor.checks.awaits("gateway")


def test_checks_follow_rise_and_fall() -> None:
    harness = Harness(checks={"http": CheckRule(rise=2, fall=3)})
    harness.do("started")
    harness.do("checked", "http", True)
    assert harness.supervisor.phase == Phase.STARTING
    harness.do("checked", "http", True)
    assert harness.supervisor.phase == Phase.READY
    assert [harness.do("checked", "http", False, "status 500") for _ in range(2)] == [[], []]
    assert [type(one) for one in harness.do("checked", "http", False, "status 500")] == [Stop]


def test_a_failed_host_check_causes_a_step_down_without_a_restart() -> None:
    harness = primary(
        checks={"gateway": CheckRule(fall=1, host=True)}, role_changes=frozenset(RoleChange)
    )
    assert harness.do("checked", "gateway", False, "no answer") == [StepDown(0)]
    harness.do("demoted", FIRST)
    while harness.supervisor.change is not None:
        harness.do("role_change_finished", True)
    assert harness.alive
    assert not harness.stopping
    harness.wait(60_000)
    assert ReportHealth(True) not in harness.done
    harness.do("checked", "gateway", True)
    assert ReportHealth(True) in harness.done


@pytest.mark.parametrize(("host", "consequence"), [(False, Stop), (True, StepDown)])
def test_a_failed_check_has_consequences_only_after_a_pause(host, consequence):
    harness = primary(checks={"it": CheckRule(fall=2, host=host)})
    supervisor = harness.supervisor
    harness.do("checked", "it", True)
    harness.do("set_paused", True)
    for passed in (False, False, True, False, False, False):
        assert harness.do("checked", "it", passed, "status 500") == []
        assert supervisor.serves(harness.now) == (not supervisor.not_serving)
    assert supervisor.not_serving == "check 'it' failed 2 times: status 500"
    assert not any(isinstance(action, ReportHealth) for action in harness.done)
    assert harness.do("set_paused", False) == []  # The maintenance may have just ended.
    assert [type(one) for one in harness.do("checked", "it", False)] == [consequence]


def test_a_paused_standby_with_a_failed_check_runs_on_but_is_unhealthy():
    harness = Harness(checks={"it": CheckRule(fall=1)})
    harness.do("started")
    harness.do("checked", "it", True)
    harness.do("set_paused", True)
    assert harness.do("checked", "it", False, "no") == []
    assert harness.done[-1] == ReportHealth(False, "check 'it' failed 1 times: no")
    assert harness.supervisor.role == "none"
    assert harness.supervisor.handoff() is not None
    harness.do("checked", "it", True)
    assert harness.done[-1] == ReportHealth(True)


def test_a_pause_suspends_the_start_timeout_but_not_the_lease():
    harness = primary(always=False, checks={"it": CheckRule()}, start_timeout_ms=100)
    harness.do("set_paused", True)
    assert harness.wait(1000) == []
    assert "not ready within 100 ms" in harness.supervisor.not_serving
    assert harness.wait(LEASE_MS) == [Stop("it is no longer primary")]

    harness = primary(always=False, checks={"it": CheckRule()}, start_timeout_ms=100)
    harness.do("set_paused", True)
    harness.wait(1000)
    assert "not ready within 100 ms" in harness.do("set_paused", False)[0].reason


def test_a_host_check_that_finishes_before_the_next_agent_has_joined_stops_nothing():
    harness = primary(always=False, checks={"gateway": CheckRule(host=True)})
    assert resumed(harness).checked(harness.now, "gateway", True) == []


def with_address(**rules):
    harness = primary(checks={ADDRESS_CHECK: CheckRule(host=True)}, **rules)
    assert harness.supervisor.holding == FIRST
    assert harness.supervisor.not_serving == "the virtual IP is being added"
    assert not harness.supervisor.serves(harness.now)
    harness.do("addresses_checked", FIRST, "")
    assert harness.supervisor.serves(harness.now)
    return harness


def test_the_address_is_removed_after_the_program_has_stopped_and_before_the_slot_moves():
    harness = with_address(always=False)
    harness.do("demoted", FIRST)
    assert harness.supervisor.holding == FIRST
    assert harness.do("addresses_removed") == []  # From before the address was added.
    assert harness.exit() == []
    assert harness.supervisor.holding is None
    assert harness.kill_at_ms is not None
    assert harness.do("addresses_removed") == [Stopped()]


@pytest.mark.parametrize("serving", [True, False])
def test_the_next_agent_removes_an_inherited_address_before_the_slot_moves(serving):
    harness = with_address(always=False)
    if not serving:  # The address stays while the program restarts.
        harness.exit()
        harness.alive = False
    harness.supervisor = resumed(harness)
    harness.do("promoted", FIRST)
    harness.do("joined")
    if not serving:
        harness.do("started")
    assert harness.supervisor.serves(harness.now) == serving
    assert Stopped() not in harness.do("demoted", FIRST) + harness.exit()
    assert harness.do("addresses_removed") == [Stopped()]


def test_the_next_agent_of_a_member_without_an_address_waits_for_none():
    harness = primary(always=False)
    harness.supervisor = resumed(harness)
    harness.do("promoted", FIRST)
    harness.do("joined")
    harness.do("demoted", FIRST)
    assert harness.exit() == [Stopped()]


def test_a_hung_hook_does_not_keep_the_address_beyond_the_lease():
    harness = with_address(role_changes=frozenset({RoleChange.DEMOTE}))
    harness.do("demoted", FIRST)
    harness.wait(harness.supervisor.wake_at(harness.now) - harness.now)
    assert harness.supervisor.holding is None
    assert harness.now < harness.kill_at_ms


def test_a_member_that_cannot_add_the_address_does_not_serve_and_steps_down():
    harness = with_address()
    assert harness.do("addresses_checked", FIRST, "eth0 is down") == []
    assert harness.supervisor.not_serving == "eth0 is down"
    harness.do("addresses_checked", FIRST, "eth0 is down")
    assert harness.do("addresses_checked", FIRST, "eth0 is down") == [StepDown(0)]


@pytest.mark.parametrize("seed", range(60))
def test_no_event_order_allows_work_past_the_kill_deadline_or_after_the_slot_moved(
    seed: int,
) -> None:
    """Random events. The test plays the guardian and kills the program at the deadline. It checks
    that a deadline before the end of the lease is set whenever the program may work."""
    rng = random.Random(seed)
    always = rng.random() < 0.5
    role_changes = frozenset(change for change in RoleChange if rng.random() < 0.5)
    harness = Harness(
        always=always, role_changes=role_changes, restarts=rng.randrange(3), within_ms=5000
    )
    supervisor, lease_end, granted, terms = harness.supervisor, 0, None, 0
    for _ in range(400):
        harness.now += rng.choice((0, 1, 10, 200))
        event = rng.randrange(8)
        if harness.kill_at_ms is not None and harness.now >= harness.kill_at_ms and harness.alive:
            harness.exit("killed by SIGKILL")
        elif event < 3:
            harness.renew()
            lease_end = harness.now + LEASE_MS
        elif event == 3 and granted is None and harness.now < lease_end:
            terms += 1
            granted = AgentGrant(0, terms)
            harness.do("promoted", granted)
        elif event == 4 and granted is not None:
            before = len(harness.done)
            harness.do("demoted", granted)
            while Stopped() not in harness.done[before:]:
                harness.now += 1
                if supervisor.change is not None:
                    harness.do("role_change_finished", rng.random() < 0.8)
                elif harness.stopping:
                    harness.exit()
                else:
                    harness.do("started")
            assert supervisor.active_grant != granted
            assert not supervisor.unknown_promotion
            assert not harness.alive or always
            granted = None
        elif event == 5 and harness.alive:
            harness.exit()
        elif event == 6 and supervisor.change is not None:
            outcome = rng.random()
            harness.do("role_change_finished", outcome < 0.8, unknown=outcome > 0.9)
        elif harness.alive and supervisor.phase == Phase.STARTING:
            harness.do("started")
        else:
            harness.do("tick")
        if supervisor.active_grant is not None:
            assert harness.kill_at_ms is not None
            assert harness.kill_at_ms < lease_end
        if harness.alive and not always:
            assert harness.kill_at_ms is not None


def test_a_demotion_is_completed_when_the_lease_is_renewed_meanwhile():
    harness = primary(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    for _ in range(2):
        assert harness.wait(LEASE_MS * 3 // 4) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
        harness.renew()
        assert harness.do("role_change_finished", True) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
        harness.do("role_change_finished", True)


def test_serving_ends_by_the_clock_without_a_tick():
    harness = primary()
    assert harness.supervisor.serves(harness.now)
    assert not harness.supervisor.serves(harness.now + LEASE_MS * 3 // 4)


def test_a_promotion_that_waits_for_the_coordinator_keeps_the_role():
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE}), restarts=0)
    harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    for _ in range(10):
        assert harness.do("role_change_finished", False, "no node answers", retry=True) == []
        harness.renew()
        assert harness.wait(500) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
    harness.do("role_change_finished", True)
    assert harness.supervisor.role == "primary"


def test_retries_and_requested_restarts_use_no_budget_and_are_paced():
    harness = Harness(restarts=0)
    for _ in range(10):
        harness.alive = False
        assert harness.do("exited", "no node answers", retry=True) == []
        assert harness.wait(500) == [Start(None)]
        harness.do("started")
        assert harness.do("restart", "to rewind") == [Stop("to rewind")]
        assert harness.exit() == []
        assert harness.wait(500) == [Start(None)]
    assert not any(isinstance(action, ReportHealth) for action in harness.done)


def test_the_start_timeout_counts_from_the_last_progress():
    harness = Harness(checks={"login": CheckRule()}, start_timeout_ms=1000)
    harness.do("started")
    for _ in range(10):
        assert harness.wait(900) == []
        harness.do("progressed")
    assert harness.supervisor.wake_at(harness.now) == harness.now + 1000
    assert isinstance(harness.wait(1000)[0], Stop)


def test_a_server_started_before_joining_follows_no_primary_and_stops_if_refused():
    supervisor = Supervisor(Rules(role_changes=frozenset(RoleChange)))
    assert supervisor.join_failed(1, refused=False) == [Start(None)]
    assert supervisor.started(2) == []
    assert isinstance(supervisor.join_failed(3, refused=True)[0], Stop)
    assert supervisor.exited(4, "exit code 0") == []


def test_a_standby_that_is_promoted_during_a_clone_is_prepared_again() -> None:
    supervisor = Supervisor(Rules(role_specific_start=True))
    grant = AgentGrant(0, 1)
    assert Start(None) in supervisor.joined(0)
    supervisor.renewed(0, left_ms=1000, lease_ms=1000)
    assert any(isinstance(action, Stop) for action in supervisor.promoted(0, grant))
    assert Start(grant) in supervisor.exited(1, "cancelled")


@pytest.mark.parametrize(
    ("waited_ms", "term", "extended"),
    [(10 * LEASE_MS, None, False), (LEASE_MS - 1, FIRST.term, True), (1000, None, True)],
    ids=["lease ran out", "renewed at the last moment", "planned move"],
)
def test_a_renewal_does_not_save_a_program_that_has_outlived_its_lease(waited_ms, term, extended):
    harness = primary(always=False)
    before = harness.kill_at_ms
    harness.now += waited_ms
    for _ in range(2):
        harness.do("renewed", left_ms=LEASE_MS, lease_ms=LEASE_MS, term_of=lambda _: term)
        assert harness.kill_at_ms == before + waited_ms * extended
    harness.do("demoted", FIRST)
    harness.exit()
    assert harness.do("promoted", SECOND) == [Start(SECOND)]
    assert harness.kill_at_ms == before + waited_ms


@pytest.mark.parametrize("waited_ms", [1000, LEASE_MS], ids=["planned move", "lease ran out"])
def test_the_next_agent_extends_an_inherited_kill_deadline_only_before_it_has_passed(waited_ms):
    harness = primary(always=False)
    before = harness.kill_at_ms
    harness.supervisor = resumed(harness)
    harness.do("joined")
    harness.now += waited_ms
    harness.renew()
    assert harness.kill_at_ms == (before + waited_ms if waited_ms < LEASE_MS else before)


@pytest.mark.parametrize("finished", [True, False])
def test_the_next_agent_stops_a_demoted_program_only_if_on_promote_had_not_finished(finished):
    harness = Harness(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    if finished:
        harness.do("role_change_finished", True)
    harness.supervisor = resumed(harness)
    assert harness.do("demoted", FIRST) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
    actions = harness.do("role_change_finished", True)
    assert [type(action) for action in actions] == [Stopped if finished else Stop]


def test_a_program_that_is_not_ready_is_stopped_although_it_has_on_demote():
    """It was started as primary, and may not have heard on_demote."""
    harness = primary(role_changes=frozenset({RoleChange.DEMOTE}))
    assert harness.exit() == [Start(FIRST)]
    assert harness.do("demoted", FIRST) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
    assert harness.do("role_change_finished", True) == [Stop("it is no longer primary")]
    assert harness.exit() == [Stopped(), Start(None)]


def test_a_host_check_that_passes_does_not_revive_a_program_that_is_stopping():
    checks = {"gateway": CheckRule(host=True)}
    harness = primary(checks=checks, role_changes=frozenset({RoleChange.PROMOTE}))
    assert harness.do("restart", "to rewind") == [Stop("to rewind")]
    assert harness.wait(1000) + harness.do("checked", "gateway", True) == []
    assert harness.supervisor.phase == Phase.STOPPING
    assert not harness.supervisor.serves(harness.now)


def test_a_member_steps_down_once_however_long_a_host_check_fails():
    harness = primary(checks={"gateway": CheckRule(fall=1, host=True)})
    assert harness.do("checked", "gateway", False, "no answer") == [StepDown(0)]
    assert harness.do("checked", "gateway", False, "no answer") == []
    assert reports(harness) == [False]


def test_on_standby_runs_without_a_primary_and_again_for_each_new_one():
    harness = Harness(role_changes=frozenset(RoleChange))
    assert harness.do("started") == [ChangeRole(RoleChange.STANDBY, None)]
    for owner in "bc":
        assert harness.do("role_change_finished", True) == []
        assert harness.do("follow", owner) == [ChangeRole(RoleChange.STANDBY, None)]


@pytest.mark.parametrize("event", [("leave",), ("restart", "to rewind"), ("exited", "exit code 1")])
def test_on_standby_is_interrupted_when_the_agent_or_the_program_stops(event):
    harness = following()
    harness.alive = False
    harness.do(*event)
    assert harness.done.count(Interrupt()) == 1


def test_an_address_that_was_removed_late_in_the_lease_delays_the_move_only_until_it_is_gone():
    harness = with_address(always=False)
    harness.wait(LEASE_MS * 3 // 4)
    assert Stopped() not in harness.do("demoted", FIRST) + harness.exit()
    assert harness.do("addresses_removed") == [Stopped()]


@pytest.mark.parametrize("host", [True, False])
def test_the_next_agent_keeps_a_failure_that_a_pause_tolerates(host):
    harness = primary(checks={"it": CheckRule(fall=2, host=host), "other": CheckRule()})
    for name, passed in (("other", True), ("it", True)):
        harness.do("checked", name, passed)
    harness.do("set_paused", True)
    for _ in range(2):
        harness.do("checked", "it", False, "status 500")
    harness.supervisor = supervisor = resumed(harness)
    assert harness.do("promoted", FIRST) + harness.do("joined") == []
    assert supervisor.not_serving == "check 'it' failed 2 times: status 500"
    assert not supervisor.serves(harness.now)
    assert harness.do("set_paused", False) == []
    assert [type(one) for one in harness.do("checked", "it", False)] == [StepDown if host else Stop]


def test_the_next_agent_of_a_paused_group_acts_on_no_failed_check():
    harness = primary(checks={"it": CheckRule(fall=1)})
    harness.do("checked", "it", True)
    harness.do("set_paused", True)
    harness.supervisor = resumed(harness)
    harness.do("promoted", FIRST)
    harness.do("joined")
    assert harness.do("checked", "it", False, "status 500") == []
    harness.do("checked", "it", True)
    assert harness.supervisor.serves(harness.now)


@pytest.mark.parametrize("has_data", [False, True], ids=["program", "database"])
def test_only_a_program_that_has_just_begun_may_fail_to_start(has_data: bool) -> None:
    harness = primary(has_data=has_data)
    supervisor, last_ms = harness.supervisor, harness.now + harness.supervisor.start_timeout_ms - 1
    assert supervisor.may_fail_to_start(last_ms) is not has_data
    assert not supervisor.may_fail_to_start(last_ms + 1)


def test_a_program_that_has_exited_cannot_fail_to_start_again() -> None:
    harness = primary(always=False)
    harness.do("demoted", FIRST)
    harness.exit()
    assert not harness.supervisor.may_fail_to_start(harness.now)
