"""The input to the leader's decisions: replicated state, lease clock and member reports."""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import NamedTuple

from coord.core.cluster_time import WITHOUT_STEPS, Timeline
from coord.core.ids import GroupName, Handle, LogIndex, MonoMs, SlotIndex, Term, WallMs
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import NO_REPORT, Candidate, ProbeResult, Report
from coord.core.renewal_times import RenewalTimes
from coord.core.state import Group, Member, Session, State


class Succession(NamedTuple):
    """What the members' diagnostics say about who can succeed whom."""

    resources: Sequence[str] = ()
    failover_quorum: int = 0
    is_known: bool = True
    obstacle: str = ""
    """Why its own promotion would probably fail. That bars a planned move, but no failover."""
    unusable: str = ""
    """Why applications could not work on this standby. It then has an obstacle too."""
    avoidable: bool = False
    """Whether it is unusable, and a successor with less progress loses no acknowledged commit."""


_NO_DATABASE = Succession()


@dataclass(slots=True, kw_only=True)  # Not frozen, which would slow down every step.
class LeaderView:
    """Everything that the leader knows at one instant."""

    state: State
    leases: LeaseClock
    may_expire: Container[Handle] | None = None
    """The sessions to whose expiry a majority of the nodes consents. None: all."""
    renewals: RenewalTimes | None = None
    started_ms: MonoMs = MonoMs(0)
    """When this leader began to plan, or last recovered from a rollback."""
    reports: Mapping[Handle, Report] = field(default_factory=dict)
    succession: Callable[[Handle], Succession] = lambda _: Succession()
    probes: Mapping[Handle, ProbeResult] = field(default_factory=dict)
    """The latest probe result for each member, in groups that have `probe` set."""
    owner_progress: Mapping[GroupName, int] = field(default_factory=dict)
    """The last progress that each group's owners reported to this leader."""
    reported: Container[Handle] | None = None
    """Sessions whose report this leader has received, even an empty one. None: all."""
    noop_index: LogIndex = LogIndex(0)
    """This leader's first log entry."""
    opened_ms: Mapping[Handle, MonoMs] = field(default_factory=dict)
    """When this leader saw each session open, in groups with `start_grace`. Older ones are
    absent."""
    vacant_ms: Mapping[tuple[GroupName, SlotIndex], MonoMs] = field(default_factory=dict)
    """Since when this leader has seen each vacant slot without an owner."""
    former_since_ms: Mapping[GroupName, tuple[tuple[Term, int], MonoMs]] = field(
        default_factory=dict
    )
    """See `FormerWaits.since_ms`."""
    wall_ms: WallMs = WallMs(0)
    """The cluster's time."""
    timeline: Timeline = WITHOUT_STEPS

    def age_ms(self, at_ms: WallMs) -> int:
        return self.timeline.age_ms(at_ms, self.wall_ms)

    def candidates(self, group: Group, without: frozenset[Handle] = frozenset()) -> list[Candidate]:
        """Every live session of the group except `without`."""
        grace_ms = group.spec.start_grace_ms
        by_progress = self.may_rank_by_progress(group)
        return [
            Candidate(
                session=session,
                report=self.reports.get(session.handle, NO_REPORT),
                silent_ms=self.leases.silent_ms(session.handle),
                in_start_grace=bool(grace_ms) and self._session_age_ms(session) < grace_ms,
                awaiting_report=self._is_awaiting_report(group, session, by_progress),
                passed_over=self._is_passed_over(member),
                obstacle=succession.obstacle,
                unusable=succession.unusable,
                avoidable=succession.avoidable,
            )
            for member in self.state.members.get(group.name, {}).values()
            if (session := self.state.sessions.get(member.session)) is not None
            and session.handle not in without
            for succession in [self.succession(session.handle) if group.data else _NO_DATABASE]
        ]

    def max_progress(self, group: Group) -> int:
        """The highest progress among the live members and the last owner; -1: none is known."""
        members = self.state.members.get(group.name, {}).values()
        live = [self.reports.get(member.session, NO_REPORT).progress for member in members]
        recorded = group.progress if group.spec.max_lag and group.progress else -1
        return max([self.owner_progress.get(group.name, recorded), *live])

    def may_rank_by_progress(self, group: Group) -> bool:
        """Whether the group has `by_progress`, unless this leader knows that its members report
        none. It has to have heard from an owner for that, or to have granted a slot itself."""
        if not group.spec.by_progress:
            return False
        if group.data or self.max_progress(group) >= 0:
            return True
        owner = self.state.owner_of(group.name)
        if owner and not self.just_opened(owner) and not self._predates_leader(owner):
            return False
        history = reversed(self.state.history.get(group.name, ()))
        own = takewhile(lambda transition: transition.index > self.noop_index, history)
        return not any(move.new for transition in own for move in transition.moves)

    def just_opened(self, session: Session) -> bool:
        """Whether the session has sent no heartbeat yet, so that its health is unknown."""
        if self.reported is None or session.handle in self.reported:
            return False
        return self.state.renewed[session.handle][0] == session.opened_index

    def _is_passed_over(self, member: Member) -> bool:
        period_ms = member.passed_over_ms
        return bool(period_ms) and self.age_ms(member.passed_over_at_ms) < period_ms

    def _session_age_ms(self, session: Session) -> int:
        if session.handle in self.opened_ms:
            return self.leases.now_ms - self.opened_ms[session.handle]
        return self.age_ms(session.opened_at_ms)

    def _is_awaiting_report(self, group: Group, session: Session, by_progress: bool) -> bool:
        """True for one lease at most: by then the session is renewed, or has expired."""
        if not self.just_opened(session):
            return self._predates_leader(session)
        # A vacant slot waits for a first heartbeat only where progress decides the succession.
        decides = bool(group.spec.max_lag) or (by_progress and not session.lock)
        return decides and group.slots[0].term != 0

    def _predates_leader(self, session: Session) -> bool:
        """Whether its last heartbeat went to an earlier leader."""
        if self.reported is None or session.handle in self.reported:
            return False
        return self.state.renewed[session.handle][0] < self.noop_index
