"""Which members a rolling restart affects, in which order, and whether the group can spare one."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from coord.api.v1 import types_pb2
from coord.core.fsm.transfers import drained_place, may_lack_data, why_ineligible_by_state
from coord.core.ids import NO_SESSION, GroupName, MemberId, SlotIndex
from coord.core.planning import requests
from coord.core.planning.ranking import FAILED, SMALL_LAG_MS, Candidate
from coord.core.replication import ReplicationState
from coord.core.restarts import MEMBERS_MAX, RestartMethod, RestartOptions, RestartStep
from coord.core.serving import SlotState, slot_state
from coord.core.state import Cause
from coord.core.warnings import DatabaseCode
from coord.errors import Conflict, NotFound, Unavailable
from coord.node.interface import Coordinator
from coord.server.admin.switchover import forced_losses
from coord.wire.diagnostics import find_obstacle
from coord.wire.warnings import warnings_of

NO_SUCCESSOR: Final = "no other member can take over, so nothing serves until it is back"
ONLY_STANDBY: Final = 'it is the only standby under "strict", so commits wait until it is back'


class Obstacle(NamedTuple):
    """Why a restart cannot go on now."""

    why: str
    fault: bool = True
    """False: this is normal for a while, like a start or a standby that is catching up."""


class GroupSurvey:
    """A group as the leader sees it. Valid until the next await. Raises NotLeader, NotFound."""

    def __init__(self, coordinator: Coordinator, name: GroupName) -> None:
        self._coordinator = coordinator
        self._view = view = coordinator.leader_view()
        self.now_ms = view.leases.now_ms
        self.group = requests.get_group(view, name)
        self.live = {c.session.member: c for c in view.candidates(self.group) if not c.session.lock}
        self.slots = {
            slot.last_member: SlotIndex(index)
            for index, slot in enumerate(self.group.slots)
            if slot.owner != NO_SESSION
        }
        """By owner. An agent's member has at most one."""

    # ---- the plan ----

    def plan(self, options: RestartOptions) -> tuple[RestartStep, ...]:
        """Raises NotFound or Conflict if the restart cannot work, and Unavailable if members have
        yet to report. Neither health nor consent is checked."""
        name = self.group.name
        chosen = [
            member
            for member in self._select(options.members)
            if member in self.slots or self._runs_on_standby(member)
        ]
        if broken := next(filter(None, map(self._why_unstartable, chosen)), ""):
            raise Conflict(f"{broken}. Correct that first", group=name)
        if options.pending:
            chosen = [member for member in chosen if self._pending_now(member)]
        owners = [member for member in chosen if member in self.slots]
        # A standby that is out of service comes first: the others' steps would wait for it.
        standbys = sorted(set(chosen) - set(owners), key=lambda m: (not self.has_fault(m), m))
        primary = next((m for m in self.slots if self._must_be_first(m)), None)
        if primary is None:
            for owner in () if options.force else owners:
                self._check_successors(owner, restarted=standbys)
            return (*map(self._standby_step, standbys), *map(self._owner_step, owners))
        lowered = [member for member in standbys if self._must_be_first(member)]
        if primary not in owners:
            if lowered:
                raise Conflict(
                    f"a limit is lowered, and {lowered[0]} would keep the value of its primary "
                    f"{primary}, which must restart first; run: coordctl restart {name} --pending",
                    group=name,
                )
            return tuple(map(self._standby_step, standbys))
        raised = [
            member
            for member in sorted(self.live.keys() - {primary})
            if self._has_order(member, types_pb2.RESTART_ORDER_STANDBYS_FIRST)
        ]
        if not self._has_order(primary, types_pb2.RESTART_ORDER_STANDBYS_FIRST):
            raised = []
        if missing := [member for member in raised if member not in standbys]:
            raise Conflict(
                f"a limit is raised, so {missing[0]} must restart before its primary {primary}; "
                f"run: coordctl restart {name} --pending",
                group=name,
            )
        before = [m for m in standbys if m in raised or self.has_fault(m)]
        after = [m for m in standbys if m in lowered or m not in before]
        downtime = "" if len(self.live) > 1 else NO_SUCCESSOR
        in_place = self._in_place_step(primary, downtime)
        return (*map(self._standby_step, before), in_place, *map(self._standby_step, after))

    def _check_successors(self, owner: MemberId, *, restarted: list[MemberId]) -> None:
        name = self.group.name
        reasons = forced_losses(self._coordinator, name, self.slots[owner])
        standbys = sorted(self.live.keys() - self.slots.keys())
        successors = [m for m in standbys if self._may_own(m) and self._is_promotable(m)]
        for member in successors:
            obstacle = find_obstacle(self._diagnostics(member), after_restart=member in restarted)
            if not (member in restarted and self.pending(member)):  # New settings may be the cure.
                obstacle = obstacle or self.live[member].unusable
            if obstacle:
                reasons[member] = f"{member} cannot take over: {obstacle}"
        if successors and all(member in reasons for member in successors):
            raise Conflict(
                f"the restart of {owner} needs a switchover, but {reasons[successors[0]]}; see "
                f"coordctl status, or accept that: coordctl restart {name} --force",
                group=name,
            )

    def _select(self, named: tuple[MemberId, ...]) -> list[MemberId]:
        name, members = self.group.name, self._view.state.members[self.group.name]
        for member in named:
            if member not in members:
                known = ", ".join(sorted(members)[:8]) or "none"
                raise NotFound(f"group '{name}' has no member '{member}' (members: {known})")
            if member not in self.live:
                raise Conflict(f"'{member}' is not live; start its agent", group=name)
        chosen = sorted(set(named) or self.live)
        if not chosen:
            raise Conflict(f"group '{name}' has no live member to restart", group=name)
        if len(chosen) > MEMBERS_MAX:
            raise Conflict(f"one restart takes at most {MEMBERS_MAX} members; use --member")
        # A database's primary has a part in each step.
        involved = sorted({*chosen, *(self.slots.keys() & self.live if self.group.data else ())})
        unable = [member for member in involved if self.live[member].report.restart is None]
        for member in unable:
            if not self._has_reported(self.live[member]):
                raise Unavailable(f"'{member}' has not reported to the leader yet")
        if unable:
            raise Conflict(
                f"{', '.join(unable[:8])} cannot be restarted: not under coord-agent, or under a "
                f"version without restarts. Upgrade and reload the agent, or restart such a member "
                f"yourself and name the others with --member",
                group=name,
                member=unable[0],
            )
        return chosen

    def _has_reported(self, candidate: Candidate) -> bool:
        return not candidate.awaiting_report and not self._view.just_opened(candidate.session)

    def _runs_on_standby(self, member: MemberId) -> bool:
        status = self.live[member].report.restart
        return status is not None and status.runs_on_standby

    def _standby_step(self, member: MemberId) -> RestartStep:
        return RestartStep(member=member, downtime=ONLY_STANDBY * self.commits_need(member))

    def _owner_step(self, member: MemberId) -> RestartStep:
        if self.has_successor(repaired=True):
            return RestartStep(member=member, method=RestartMethod.SWITCHOVER)
        return self._in_place_step(member, NO_SUCCESSOR)

    def _in_place_step(self, member: MemberId, downtime: str) -> RestartStep:
        if reason := self.why_not_in_place(member):
            raise Conflict(reason, group=self.group.name, member=member)
        return RestartStep(member=member, method=RestartMethod.IN_PLACE, downtime=downtime)

    def why_not_in_place(self, member: MemberId) -> str:
        reason = why_ineligible_by_state(self._view.state, self.live[member].session)
        return reason and f"{member} would not get its slot back after a restart: {reason}"

    def has_successor(self, *, repaired: bool = False) -> bool:
        """`repaired`: assume that standbys with a fault are promotable after their restart."""
        return any(
            self._is_promotable(member) or (repaired and self.has_fault(member))
            for member in self.live.keys() - self.slots.keys()
            if self._may_own(member)
        )

    def _may_own(self, member: MemberId) -> bool:
        session = self.live[member].session
        return not (session.nofailover or session.refused or self._is_drained(member))

    def commits_need(self, standby: MemberId) -> bool:
        """Whether commits stop while this standby is down, and do not now."""
        strict = any(
            status.needs_standby
            for owner in self.slots.keys() & self.live
            if (status := self.live[owner].report.restart)
        )
        able = [m for m in self.live if m not in self.slots and self._is_promotable(m)]
        return strict and [m for m in able if not self.has_fault(m)] == [standby]

    def _is_promotable(self, member: MemberId) -> bool:
        """Also if the primary would make it so on request."""
        candidate = self.live[member]
        return candidate.report.can_sync or not may_lack_data(self._view.state, candidate.session)

    # ---- pending settings ----

    def pending(self, member: MemberId) -> list[types_pb2.PendingSetting] | None:
        """The settings that a restart of the program changes. None: unknown."""
        diagnostics = self._diagnostics(member)
        if not diagnostics.examined:
            return None
        return [setting for setting in diagnostics.pending_settings if not setting.agent]

    def _diagnostics(self, member: MemberId) -> types_pb2.Diagnostics:
        candidate = self.live.get(member)
        facts = self._coordinator.facts(candidate.session.handle) if candidate else None
        return (facts and facts.diagnostics) or types_pb2.Diagnostics()

    def _why_unstartable(self, member: MemberId) -> str:
        warnings, code = warnings_of(self._diagnostics(member)), DatabaseCode.WOULD_NOT_START.name
        return next((f"{member}: {one.message}" for one in warnings if one.code == code), "")

    def _pending_now(self, member: MemberId) -> list[types_pb2.PendingSetting]:
        """Raises Unavailable if they are unknown, unless the member's program does not work."""
        settings = self.pending(member)
        if settings is None and not (self.has_fault(member) or self._why_unstartable(member)):
            raise Unavailable(f"'{member}' has not reported yet whether a restart is pending")
        return settings or []

    def _has_order(self, member: MemberId, order: int) -> bool:
        if not self.group.data or member not in self.live:
            return False
        return any(setting.order == order for setting in self._pending_now(member))

    def _must_be_first(self, member: MemberId) -> bool:
        """Whether it has a setting that takes effect only if the primary restarts first."""
        return self._has_order(member, types_pb2.RESTART_ORDER_PRIMARY_FIRST)

    # ---- health ----

    def obstacle_to(self, member: MemberId) -> Obstacle | None:
        """Why the group cannot do without this member now. It already does without a standby that
        has a fault, unless that has only lost its primary, and may have to take over."""
        if member not in self.live:
            return Obstacle(f"{member} is not live")
        if broken := self._why_unstartable(member):
            return Obstacle(broken)
        if member not in self.slots and self.has_fault(member):
            return self._primary_obstacle() if self._is_disconnected(member) else None
        if vacancy := self.vacancy():
            return Obstacle(vacancy)
        others = [
            other.id
            for other in self._view.state.members[self.group.name].values()
            if other.id != member
            and not self._is_drained(other.id)
            and (other.id in self.live or self._is_lost(other.id))
        ]
        return _worst(map(self.obstacle_of, others))

    def _is_disconnected(self, member: MemberId) -> bool:
        report = self.live[member].report
        state = report.replication.state if report.replication else None
        return state == ReplicationState.DISCONNECTED and report.health != FAILED

    def _primary_obstacle(self) -> Obstacle | None:
        vacancy = self.vacancy()
        return Obstacle(vacancy) if vacancy else _worst(map(self.obstacle_of, self.slots))

    def vacancy(self) -> str:
        """Says that a slot has no owner although a member could take it. Otherwise empty."""
        vacant = any(slot.owner == NO_SESSION for slot in self.group.slots)
        idle = any(self._may_own(member) for member in self.live.keys() - self.slots.keys())
        return f"a slot of '{self.group.name}' has no owner" if vacant and idle else ""

    def obstacle_of(self, member: MemberId) -> Obstacle | None:
        """Why this member does not do all that its role requires."""
        candidate = self.live.get(member)
        if candidate is None:
            return Obstacle(f"{member} is not live")
        report, replication = candidate.report, candidate.report.replication
        if candidate.silent:
            return Obstacle(f"{member} has sent no heartbeat for {candidate.silent_ms} ms")
        if not self._has_reported(candidate):
            return Obstacle(f"{member} has not reported to the leader yet", fault=False)
        if report.health == FAILED:
            return Obstacle(f"{member} reports itself failed: {report.detail or 'no reason given'}")
        if member in self.slots:
            state = slot_state(self.group.slots[self.slots[member]])
            if state is not SlotState.SERVING:
                detail = f": {report.not_serving}" if report.not_serving else ""
                return Obstacle(f"{member} is {state.value}{detail}", fault=False)
        if report.restart is not None and not report.restart.ready:
            return Obstacle(f"the program of {member} is not ready", fault=False)
        if replication is None or member in self.slots:
            return None
        if unfit := replication.why_unfit(has_primary=True):
            starting = replication.state == ReplicationState.STARTING
            return Obstacle(f"{member}: {unfit}", fault=not starting)
        successor = member in self.group.heirs and not candidate.session.nofailover
        if successor and report.lag_ms > SMALL_LAG_MS:
            return Obstacle(f"{member} is {report.lag_ms / 1000:.1f} s behind", fault=False)
        return None

    def has_fault(self, member: MemberId) -> bool:
        obstacle = self.obstacle_of(member)
        return obstacle is not None and obstacle.fault

    def _is_drained(self, member: MemberId) -> bool:
        state = self._view.state
        if state.members[self.group.name][member].drained:
            return True
        return member in self.live and bool(drained_place(state, self.live[member].session))

    def _is_lost(self, member: MemberId) -> bool:
        record = self._view.state.members[self.group.name][member]
        left = record.ended_cause in (Cause.CLOSED, Cause.REMOVED)
        return record.session == NO_SESSION and not left


def _worst(obstacles: Iterable[Obstacle | None]) -> Obstacle | None:
    return max(filter(None, obstacles), key=lambda obstacle: obstacle.fault, default=None)
