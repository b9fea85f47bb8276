"""The supervisor's rules, on a clock that the tests move."""

import json
import random
from itertools import pairwise
from typing import Any

import pytest

from coord.agent.actions import (
    ChangeRole,
    Grant,
    Interrupt,
    Report,
    RoleChange,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
)
from coord.agent.supervisor import CheckRule, Phase, Rules, Supervisor, SupervisorHandoff

LEASE_MS = 3000
FIRST, SECOND = Grant(0, 1), Grant(0, 2)


class AgentGroup:
    """Does what the supervisor says, as far as a test lets it, and keeps a record."""

    def __init__(self, **rules: Any) -> None:
        self.supervisor = Supervisor(Rules(**rules))
        self.now = 1_000_000
        self.fuse: int | None = None
        self.alive = False
        self.stopping = False
        self.done: list[Any] = []
        self.do("joined")

    def do(self, what: str, *facts: Any, **named: Any) -> list[Any]:
        """Something happens; returns what follows, without the fuse and remarks."""
        actions = getattr(self.supervisor, what)(self.now, *facts, **named)
        for action in actions:
            match action:
                case SetKillDeadline(at_ms):
                    self.fuse = at_ms
                case Start(grant):
                    assert not self.alive, "never two programs"
                    assert grant is None or self.fuse is not None, "no work without a fuse"
                    self.alive = True
                case Stop():
                    self.stopping = True
        self.done += actions
        return [a for a in actions if isinstance(a, Start | Stop | ChangeRole | Stopped | StepDown)]

    def renew(self) -> list[Any]:
        return self.do("renewed", left_ms=LEASE_MS, lease_ms=LEASE_MS)

    def exit(self, how: str = "killed by SIGKILL") -> list[Any]:
        self.alive = self.stopping = False
        return self.do("exited", how)

    def wait(self, ms: int) -> list[Any]:
        self.now += ms
        return self.do("tick")


def primary(**rules: Any) -> AgentGroup:
    """A stage whose program runs as primary."""
    stage = AgentGroup(**rules)
    if stage.alive:
        stage.do("started")
    stage.renew()
    stage.do("promoted", FIRST)
    if not rules.get("always", True):
        stage.do("started")
    while stage.supervisor.change is not None:
        stage.do("told", True)
    assert stage.supervisor.role == "primary" or rules.get("checks")
    return stage


def resumed(stage: AgentGroup) -> Supervisor:
    """The next agent's supervisor, with what this one has left."""
    handoff = stage.supervisor.handoff()
    assert handoff is not None
    heir = Supervisor(stage.supervisor.rules)
    told = SupervisorHandoff.of(json.loads(json.dumps(handoff.told())))
    heir.resume(stage.now, told, left_ms=LEASE_MS, lease_ms=LEASE_MS)
    assert heir.handoff() == handoff  # Should this one end at once, too.
    return heir


def test_the_next_agent_goes_on_as_if_nothing_had_happened() -> None:
    stage = primary(role_changes=frozenset(RoleChange), checks={"http": CheckRule()}, always=False)
    stage.do("checked", "http", True)
    while stage.supervisor.change is not None:
        stage.do("told", True)
    heir = resumed(stage)
    assert heir.promoted(stage.now, FIRST) == []
    assert heir.joined(stage.now) == []
    assert heir.role == "primary"


def test_the_next_agent_ends_what_the_member_no_longer_owns() -> None:
    heir = resumed(primary(always=False))
    assert heir.joined(1_000_000) == [Stop("it is no longer primary")]


def test_the_next_agent_mends_what_ended_while_there_was_none() -> None:
    stage = primary(always=False)
    heir = resumed(stage)
    heir.promoted(stage.now, FIRST)
    heir.joined(stage.now)
    assert Start(FIRST) in heir.exited(stage.now, "killed by SIGKILL")


def test_nobody_goes_on_amid_a_hand_over() -> None:
    stage = primary(always=True, role_changes=frozenset(RoleChange))
    stage.do("demoted", FIRST)
    assert stage.supervisor.handoff() is None
    stage.do("told", True)
    assert stage.supervisor.handoff() is not None


def test_a_program_of_the_primary_s_runs_only_there() -> None:
    stage = AgentGroup(always=False)
    stage.renew()
    assert not stage.alive
    assert stage.do("promoted", FIRST) == [Start(FIRST)]
    stage.do("started")
    assert stage.do("demoted", FIRST) == [Stop("it is no longer primary")]
    assert stage.exit("exit code 0") == [Stopped()]
    assert stage.fuse is None


def test_the_program_is_told_to_stop_while_the_lease_still_has_room_for_its_end() -> None:
    stage = primary(always=False, stop_timeout_ms=60_000)
    assert stage.wait(LEASE_MS * 2 // 3) == []  # One heartbeat was lost: nothing happens.
    wake_at = stage.supervisor.wake_at(stage.now)
    assert wake_at is not None
    assert stage.wait(wake_at - stage.now) == [Stop("it is no longer primary")]
    assert stage.fuse is not None
    end = 1_000_000 + LEASE_MS
    assert stage.now + 400 < stage.fuse < end - 200


def test_each_heartbeat_moves_the_fuse_and_each_wait_does_not() -> None:
    stage = primary(always=False)
    before = stage.fuse
    assert before is not None
    stage.wait(1000)
    assert stage.fuse == before
    stage.renew()
    assert stage.fuse == before + 1000


def test_a_lease_that_comes_back_in_time_starts_the_program_again() -> None:
    stage = primary(always=False)
    stage.wait(LEASE_MS - 400)
    assert stage.stopping
    stage.exit()
    assert stage.renew() == [Start(FIRST)]


def test_a_program_that_crashes_is_started_again_at_once_and_keeps_the_role() -> None:
    stage = primary(always=False, restarts=2)
    assert stage.exit() == [Start(FIRST)]
    stage.do("started")
    assert stage.exit() == []
    assert stage.wait(100) == [Start(FIRST)]


def test_beyond_the_budget_the_role_is_given_away_at_once() -> None:
    stage = primary(always=False, restarts=0)
    assert stage.exit() == [StepDown(0)]
    assert any(isinstance(action, Report) and not action.fit for action in stage.done)
    assert stage.do("demoted", FIRST) == [Stopped()]
    assert stage.wait(999) == []
    assert Report(True) not in stage.done
    stage.wait(1)
    assert stage.done[-1] == Report(True)


def test_a_program_that_always_crashes_is_started_ever_more_rarely() -> None:
    stage = AgentGroup(restarts=3)
    starts = [stage.now]
    while len(starts) < 12:
        stage.do("started")
        stage.exit()
        while not stage.alive:
            wake_at = stage.supervisor.wake_at(stage.now)
            assert wake_at is not None
            stage.wait(wake_at - stage.now)
        starts.append(stage.now)
    gaps = [later - earlier for earlier, later in pairwise(starts)]
    assert gaps[:3] == [0, 100, 200]
    assert gaps[-1] == 30_000
    assert stage.supervisor.role == "none"


def test_what_cannot_be_told_of_its_demotion_is_ended_and_started_as_a_standby() -> None:
    stage = primary(always=True)
    assert stage.do("demoted", FIRST) == [Stop("it is no longer primary")]
    assert stage.exit() == [Stopped(), Start(None)]


def test_what_can_be_told_goes_on_running() -> None:
    stage = primary(always=True, role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    assert stage.do("demoted", FIRST) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
    assert stage.fuse is not None
    assert stage.do("told", True) == [Stopped()]
    assert stage.alive
    assert stage.fuse is None


def test_a_demotion_that_fails_ends_the_program_before_the_slot_moves() -> None:
    stage = primary(always=True, role_changes=frozenset({RoleChange.DEMOTE}))
    stage.do("demoted", FIRST)
    assert stage.do("told", False, "exit code 1") == [Stop("on_demote failed")]
    assert stage.exit()[0] == Stopped()


def test_a_promotion_under_way_is_cut_short_when_it_no_longer_counts() -> None:
    stage = AgentGroup(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    stage.do("started")
    stage.renew()
    assert stage.do("promoted", FIRST) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
    stage.do("demoted", FIRST)
    assert stage.done[-1] == Interrupt()
    assert stage.do("told", False, "called off") == [ChangeRole(RoleChange.DEMOTE, FIRST)]


def test_a_promotion_that_fails_gives_the_role_away() -> None:
    stage = AgentGroup(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    stage.do("started")
    stage.renew()
    stage.do("promoted", FIRST)
    assert stage.do("told", False, "no end within 10000 ms") == [StepDown(0)]
    assert stage.supervisor.trouble == "on_promote failed: no end within 10000 ms"


def test_a_program_that_never_gets_ready_counts_as_failed() -> None:
    stage = AgentGroup(checks={"http": CheckRule()}, start_timeout_ms=5000, restarts=0)
    stage.do("started")
    stage.do("checked", "http", False, "connection refused")
    assert stage.wait(4999) == []
    assert "missing" not in stage.supervisor.trouble
    stage.wait(1)
    assert stage.stopping
    assert "not ready within 5000 ms (checks: http)" in stage.supervisor.trouble


def test_a_check_counts_after_as_many_failures_as_asked_for() -> None:
    stage = AgentGroup(checks={"http": CheckRule(rise=2, fall=3)})
    stage.do("started")
    stage.do("checked", "http", True)
    assert stage.supervisor.phase == Phase.STARTING
    stage.do("checked", "http", True)
    assert stage.supervisor.phase == Phase.READY
    assert [stage.do("checked", "http", False, "status 500") for _ in range(2)] == [[], []]
    assert [type(one) for one in stage.do("checked", "http", False, "status 500")] == [Stop]


def test_a_host_cut_off_gives_the_role_away_and_leaves_the_program_alone() -> None:
    stage = primary(
        checks={"gateway": CheckRule(fall=1, host=True)}, role_changes=frozenset(RoleChange)
    )
    assert stage.do("checked", "gateway", False, "no answer") == [StepDown(0)]
    stage.do("demoted", FIRST)
    while stage.supervisor.change is not None:
        stage.do("told", True)
    assert stage.alive
    assert not stage.stopping
    stage.wait(60_000)
    assert Report(True) not in stage.done
    stage.do("checked", "gateway", True)
    assert Report(True) in stage.done


@pytest.mark.parametrize("seed", range(60))
def test_whatever_happens_nothing_works_past_its_fuse_nor_after_the_slot_moved(seed: int) -> None:
    """Random accidents; the guardian's part is played by the clock: at the fuse's end all is dead.
    What is checked is that there IS a fuse, before the lease's end, whenever anything may work."""
    dice = random.Random(seed)
    always = dice.random() < 0.5
    role_changes = frozenset(change for change in RoleChange if dice.random() < 0.5)
    stage = AgentGroup(
        always=always, role_changes=role_changes, restarts=dice.randrange(3), within_ms=5000
    )
    supervisor, lease_end, given, terms = stage.supervisor, 0, None, 0
    for _ in range(400):
        stage.now += dice.choice((0, 1, 10, 200))
        event = dice.randrange(8)
        if stage.fuse is not None and stage.now >= stage.fuse and stage.alive:
            stage.exit("killed by SIGKILL")
        elif event < 3:
            stage.renew()
            lease_end = stage.now + LEASE_MS
        elif event == 3 and given is None and stage.now < lease_end:
            terms += 1
            given = Grant(0, terms)
            stage.do("promoted", given)
        elif event == 4 and given is not None:
            before = len(stage.done)
            stage.do("demoted", given)
            while Stopped() not in stage.done[before:]:
                stage.now += 1
                if supervisor.change is not None:
                    stage.do("told", dice.random() < 0.8)
                elif stage.stopping:
                    stage.exit()
            assert supervisor.active_grant != given
            assert not stage.alive or always
            given = None
        elif event == 5 and stage.alive:
            stage.exit()
        elif event == 6 and supervisor.change is not None:
            stage.do("told", dice.random() < 0.8)
        elif stage.alive and supervisor.phase == Phase.STARTING:
            stage.do("started")
        else:
            stage.do("tick")
        if supervisor.active_grant is not None:
            assert stage.fuse is not None
            assert stage.fuse < lease_end
        if stage.alive and not always:
            assert stage.fuse is not None


def test_a_demotion_is_completed_when_the_lease_is_renewed_meanwhile():
    stage = primary(role_changes=frozenset({RoleChange.PROMOTE, RoleChange.DEMOTE}))
    for _ in range(2):
        assert stage.wait(LEASE_MS * 3 // 4) == [ChangeRole(RoleChange.DEMOTE, FIRST)]
        stage.renew()
        assert stage.do("told", True) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
        stage.do("told", True)


def test_serving_ends_by_the_clock_without_a_tick():
    stage = primary()
    assert stage.supervisor.serves(stage.now)
    assert not stage.supervisor.serves(stage.now + LEASE_MS * 3 // 4)


def test_a_promotion_that_waits_for_the_coordinator_keeps_the_role():
    stage = AgentGroup(role_changes=frozenset({RoleChange.PROMOTE}), restarts=0)
    stage.do("started")
    stage.renew()
    stage.do("promoted", FIRST)
    for _ in range(10):
        assert stage.do("told", False, "no node answers", retry=True) == []
        stage.renew()
        assert stage.wait(500) == [ChangeRole(RoleChange.PROMOTE, FIRST)]
    stage.do("told", True)
    assert stage.supervisor.role == "primary"


def test_retries_and_requested_restarts_use_no_budget_and_are_paced():
    stage = AgentGroup(restarts=0)
    for _ in range(10):
        stage.alive = False
        assert stage.do("exited", "no node answers", retry=True) == []
        assert stage.wait(500) == [Start(None)]
        stage.do("started")
        assert stage.do("restart", "to rewind") == [Stop("to rewind")]
        assert stage.exit() == []
        assert stage.wait(500) == [Start(None)]
    assert not any(isinstance(action, Report) for action in stage.done)


def test_the_start_timeout_counts_from_the_last_progress():
    stage = AgentGroup(checks={"login": CheckRule()}, start_timeout_ms=1000)
    stage.do("started")
    for _ in range(10):
        assert stage.wait(900) == []
        stage.do("progressed")
    assert stage.supervisor.wake_at(stage.now) == stage.now + 1000
    assert isinstance(stage.wait(1000)[0], Stop)


def test_a_server_started_before_joining_follows_nobody_and_stops_if_refused():
    supervisor = Supervisor(Rules(role_changes=frozenset(RoleChange)))
    assert supervisor.join_failed(1, refused=False) == [Start(None)]
    assert supervisor.started(2) == []
    assert isinstance(supervisor.join_failed(3, refused=True)[0], Stop)
    assert supervisor.exited(4, "exit code 0") == []
