"""Mutants in which a group or member setting is ignored on some path to a grant."""

from dataclasses import replace
from functools import partial
from typing import Any

from coord.core.fsm import restore, transfers
from coord.core.ids import GroupName
from coord.core.planning import assignment, moves, planner, ranking
from coord.core.planning.view import LeaderView
from coord.core.progress import OwnerProgress
from coord.core.state import Failback, FailoverMode, Group, GroupSpec, Session, State
from tools.sim.mutants.base import mutant
from tools.sim.options import GroupOptions
from tools.sim.patches import Original, Patches

DEATHS = ("kill_member", "isolate_member", "kill_primary_and_leader")
_mutant = partial(mutant, faults=DEATHS, time_scale=1)


def _group(*, synchronous: bool = False, **settings: Any) -> GroupOptions:
    spec = GroupSpec(lease_ms=1000, release_timeout_ms=2000, **settings)
    return GroupOptions(name=GroupName("a"), spec=spec, members=3, synchronous=synchronous)


def _ignore(patches: Patches, module: object, name: str, **settings: Any) -> None:
    """The function sees these settings instead of the group's."""

    def call(original: Original, *arguments: Any, **kwargs: Any) -> Any:
        changed = [
            replace(one, spec=replace(one.spec, **settings)) if isinstance(one, Group) else one
            for one in arguments
        ]
        return original(*changed, **kwargs)

    patches.wrap(module, name, call)


@_mutant(
    "a paused group does not fail over", group=_group(), faults=("operator_pauses", "member_leaves")
)
def pause_ignored(patches: Patches) -> None:
    def why_blocked(original: Original, view: LeaderView, group: Group, *rest: Any) -> Any:
        return original(view, replace(group, pause=None), *rest)

    patches.wrap(assignment, "why_blocked", why_blocked)


@_mutant("max_lag is measured against the primary, also after its death", group=_group(max_lag=10))
def max_lag_forgotten(patches: Patches) -> None:
    def furthest(view: LeaderView, group: Group) -> int:
        return max((one.report.progress for one in view.candidates(group)), default=-1)

    patches.replace(LeaderView, "max_progress", furthest)


@_mutant("a new leader knows how far a dead primary had written", group=_group(max_lag=10))
def progress_not_replicated(patches: Patches) -> None:
    patches.wrap(OwnerProgress, "take", lambda original, *arguments: original(*arguments)[:0])


@_mutant(
    "a switchover respects its target's capacity",
    group=_group(slots=6),
    faults=("operator_moves_a_slot",),
)
def switchover_ignores_capacity(patches: Patches) -> None:
    """Spreading and rebalancing still respect it; named targets do not."""
    for module in (assignment, transfers):
        patches.replace(module, "at_capacity", lambda *_: False)


@_mutant(
    "no primary is demoted for a successor that will be refused",
    group=_group(max_lag=10),
    faults=("member_reports_unhealthy",),
)
def endless_handover(patches: Patches) -> None:
    _ignore(patches, moves, "_standbys", max_lag=0)
    patches.replace(moves, "_backoff_ms", lambda *_: 0)


@_mutant(
    "a backup's list of promotable standbys is not trusted",
    group=_group(synchronous=True),
    faults=("restore_from_backup", "operator_moves_a_slot"),
    fault_scale=3,
)
def restored_standbys_trusted(patches: Patches) -> None:
    def check(original: Original, view: LeaderView, group: Group) -> Any:
        return original(view, replace(group, heirs=(), data=""))

    patches.replace(restore, "_drop_stale_data", lambda group: group)
    patches.wrap(assignment, "why_blocked_by_restore", check)


@_mutant("a nofailover member is not promoted", group=_group())
def nofailover_ignored(patches: Patches) -> None:
    def check(original: Original, state: State, to: Session, *rest: Any, **kwargs: Any) -> Any:
        return original(state, replace(to, nofailover=False), *rest, **kwargs)

    for module in (ranking, transfers):
        patches.wrap(module, "why_ineligible_by_state", check)


@_mutant("a successor waits for the hold time after an expiry", group=_group(hold_ms=1000))
def hold_ignored(patches: Patches) -> None:
    _ignore(patches, planner, "must_hold", hold_ms=0)


@_mutant(
    "a failback waits until its target has been fit for failback_hold",
    group=_group(failback=Failback.WHEN_HEALTHY),
)
def failback_hold_ignored(patches: Patches) -> None:
    _ignore(patches, moves, "_failback", failback_hold_ms=0)


@_mutant(
    "no planned move goes to a member that reports an obstacle",
    group=_group(failback=Failback.WHEN_HEALTHY, failback_hold_ms=200),
    faults=("member_reports_unhealthy", "operator_drains"),
)
def obstacle_ignored(patches: Patches) -> None:
    patches.wrap(moves, "why_behind", lambda original, *rest: original(*rest, force=True))


@_mutant("only an operator fails a manual group over", group=_group(failover=FailoverMode.MANUAL))
def manual_ignored(patches: Patches) -> None:
    _ignore(patches, assignment, "why_blocked", failover=FailoverMode.AUTOMATIC)


@_mutant("automatic failovers stop at max_failovers", group=_group(max_failovers=1))
def max_failovers_ignored(patches: Patches) -> None:
    _ignore(patches, assignment, "why_blocked", max_failovers=0)


@_mutant("the standby with the most progress comes first", group=_group(by_progress=True))
def by_progress_ignored(patches: Patches) -> None:
    _ignore(patches, assignment, "rank", by_progress=False)
