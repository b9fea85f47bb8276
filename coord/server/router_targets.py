"""Chooses the members for a router that spreads callers over standbys or owners.

Callers go to the members that serve a slot, or else to the fit standbys. A standby is fit if it
passes the nodes' `/standby` check, its program is ready, and any lag that it has is within the
limit. While no primary serves, it stays fit without replicating. If none is fit, a reachable
standby that is only unusable gets the callers, and otherwise the primary.

Only the leader has the reports. Until a new one has a standby's heartbeat, it leaves that standby
with the routers that use it.
"""

from collections.abc import Set
from enum import IntEnum
from typing import Final

from coord.core.ids import Handle
from coord.core.planning.ranking import FAILED, Candidate
from coord.core.planning.router_reports import OWNERS, RouterReport
from coord.core.replication import COMMITS_WAIT
from coord.core.serving import SlotState, slot_state, why_no_standby
from coord.core.state import Group
from coord.node.interface import Coordinator
from coord.system.timeouts import scaled

SEND, KEEP, DRAIN = "send", "keep", "drain"
UNFIT_MS: Final = 5_000
"""An unfit standby gets no new callers, but keeps its connections for this long. Every standby is
unfit for a moment when it changes over to a new primary."""
FIT_MS: Final = 2_000
"""How long a standby that was unfit must be fit again before it gets callers."""


class _Rank(IntEnum):
    """Callers go to the members of the best rank, if that is UNPROVEN or better."""

    WANTED = 0
    UNUSABLE = 1
    """A standby that may refuse sessions. The callers that fill it must not fill the primary."""
    FALLBACK = 2
    UNPROVEN = 3
    UNFIT = 4
    OUT = 5


def owner_states(group: Group) -> dict[Handle, set[SlotState]]:
    states: dict[Handle, set[SlotState]] = {}
    for slot in group.slots:
        if slot.owner:
            states.setdefault(slot.owner, set()).add(slot_state(slot))
    return states


def _only_commits_wait(owner: Candidate) -> bool:
    """The stored reason covers a change of leader, and the time until a recovery is recorded."""
    report = owner.report
    works = report.health != FAILED and (report.restart is None or report.restart.ready)
    return works and (report.not_serving or owner.session.not_serving).startswith(COMMITS_WAIT)


class TargetChoice:
    """For one report of one router."""

    def __init__(
        self,
        coordinator: Coordinator,
        group: Group,
        owners: dict[Handle, set[SlotState]],
        router: RouterReport,
        in_use: Set[Handle],
        max_lag_ms: int | None,
    ) -> None:
        self._coordinator = coordinator
        self._view = coordinator.leader_view()
        self._now_ms = self._view.leases.now_ms
        self._group = group
        self._owners = owners
        self._has_primary = any(SlotState.SERVING in states for states in owners.values())
        self._router = router
        self._in_use = in_use
        self._max_lag_ms = max_lag_ms
        self._fitness_before = router.fitness

    def choose(self) -> dict[Handle, str]:
        """The action for each live member with an address. Updates the router's `fitness`."""
        self._router.fitness = {}
        ranks = {
            candidate.session.handle: self._rank(candidate)
            for candidate in self._view.candidates(self._group)
            if candidate.session.address and not candidate.session.lock
        }
        actions = {min([_Rank.UNPROVEN, *ranks.values()]): SEND, _Rank.OUT: DRAIN}
        return {handle: actions.get(rank, KEEP) for handle, rank in ranks.items()}

    def _rank(self, candidate: Candidate) -> _Rank:
        session, reports = candidate.session, self._coordinator.router_reports
        if session.refused or reports.is_withdrawn(self._group, session.handle, self._now_ms):
            return _Rank.OUT
        if states := self._owners.get(session.handle):
            rank = self._rank_owner(candidate, states)
        elif self._router.to == OWNERS or why_no_standby(
            self._view.state, self._group, session.member
        ):
            return _Rank.OUT
        else:
            rank = self._rank_standby(candidate)
            if candidate.unusable:
                unreachable = session.member in self._router.unreachable
                rank = max(rank, _Rank.UNFIT if unreachable else _Rank.UNUSABLE)
        may_be_stopping = self._now_ms < reports.complete_at_ms
        if rank <= _Rank.UNUSABLE and may_be_stopping and session.handle not in self._in_use:
            return _Rank.UNPROVEN
        return rank

    def _rank_owner(self, candidate: Candidate, states: set[SlotState]) -> _Rank:
        if SlotState.SERVING in states:
            return _Rank.WANTED if self._router.to == OWNERS else _Rank.FALLBACK
        if self._router.to != OWNERS and _only_commits_wait(candidate):
            release = self._group.slots[0].release
            return _Rank.OUT if release and not release.preparing else _Rank.FALLBACK
        return _Rank.OUT if SlotState.DRAINING in states else _Rank.UNFIT

    def _rank_standby(self, candidate: Candidate) -> _Rank:
        handle = candidate.session.handle
        in_use = handle in self._in_use
        if candidate.awaiting_report or self._view.just_opened(candidate.session):
            goes_on = in_use and not self._coordinator.is_unfit(handle)
            return _Rank.WANTED if goes_on else _Rank.UNFIT
        was_fit, changed_ms = self._fitness_before.get(handle, (in_use or None, None))
        fit = self._is_fit(candidate, bool(was_fit))
        if was_fit not in (None, fit):
            changed_ms = self._now_ms
        self._router.fitness[handle] = (fit, changed_ms)
        if changed_ms is None or self._now_ms - changed_ms >= (FIT_MS if fit else scaled(UNFIT_MS)):
            return _Rank.WANTED if fit else _Rank.OUT
        return _Rank.UNPROVEN if fit else _Rank.UNFIT

    def _is_fit(self, candidate: Candidate, was_fit: bool) -> bool:
        report = candidate.report
        program, replication = report.restart, report.replication
        if report.health == FAILED or (program and not (program.ready and program.runs_on_standby)):
            return False
        if replication is None:
            return True
        # A standby cannot fall behind while no primary serves.
        stays_current = was_fit and not self._has_primary
        if self._coordinator.is_unfit(candidate.session.handle) and (
            replication.why_unfit(has_primary=not stays_current)
        ):
            return False
        if self._max_lag_ms is None:
            return True
        lag_ms = replication.lag_ms
        return stays_current if lag_ms is None else lag_ms <= self._max_lag_ms
