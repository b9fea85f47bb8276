"""Mutants in which a group or member setting is ignored on some path to a grant."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from coord.core.fsm import restore, transfers
from coord.core.ids import GroupName
from coord.core.planning import assignment, moves, planner, ranking
from coord.core.planning.view import View
from coord.core.progress import OwnerProgress
from coord.core.state import Failback, FailoverMode, Group, GroupSpec, Session, State
from coord.sim.mutants.base import Mutant
from coord.sim.options import GroupOptions
from coord.sim.patches import Patches

Original = Callable[..., Any]
DEATHS = ("kill_member", "isolate_member", "kill_primary_and_leader")


def _group(*, synchronous: bool = False, **settings: Any) -> GroupOptions:
    spec = GroupSpec(lease_ms=1000, release_timeout_ms=2000, **settings)
    return GroupOptions(name=GroupName("a"), spec=spec, members=3, synchronous=synchronous)


def _ignoring(module: object, name: str, **settings: Any) -> Callable[[Patches], None]:
    """The function sees these settings instead of the group's."""

    def call(original: Original, *arguments: Any, **kwargs: Any) -> Any:
        changed = [
            replace(one, spec=replace(one.spec, **settings)) if isinstance(one, Group) else one
            for one in arguments
        ]
        return original(*changed, **kwargs)

    return lambda patches: patches.wrap(module, name, call)


def _ignore_pause(patches: Patches) -> None:
    def why_blocked(original: Original, view: View, group: Group, *rest: Any) -> Any:
        return original(view, replace(group, pause=None), *rest)

    patches.wrap(assignment, "why_blocked", why_blocked)


def _forget_dead_primary(patches: Patches) -> None:
    def furthest(view: View, group: Group) -> int:
        return max((one.report.progress for one in view.candidates(group)), default=-1)

    patches.replace(View, "max_progress", furthest)


def _do_not_replicate_progress(patches: Patches) -> None:
    patches.wrap(OwnerProgress, "take", lambda original, *arguments: original(*arguments)[:0])


def _ignore_capacity(patches: Patches) -> None:
    """Spreading and rebalancing still respect it; named targets do not."""
    for module in (assignment, transfers):
        patches.replace(module, "at_capacity", lambda *_: False)


def _demote_for_lagging_standby(patches: Patches) -> None:
    _ignoring(moves, "_standbys", max_lag=0)(patches)
    patches.replace(moves, "_backoff_ms", lambda *_: 0)


def _trust_restored_standbys(patches: Patches) -> None:
    def check(original: Original, view: View, group: Group) -> Any:
        return original(view, replace(group, heirs=(), data=""))

    patches.replace(restore, "_drop_stale_data", lambda group: group)
    patches.wrap(assignment, "why_blocked_by_restore", check)


def _ignore_nofailover(patches: Patches) -> None:
    def check(original: Original, state: State, to: Session, *rest: Any, **kwargs: Any) -> Any:
        return original(state, replace(to, nofailover=False), *rest, **kwargs)

    for module in (ranking, transfers):
        patches.wrap(module, "why_ineligible_by_state", check)


def _mutant(
    name: str,
    safeguard: str,
    change: Callable[[Patches], None],
    group: GroupOptions,
    faults: tuple[str, ...] = DEATHS,
    fault_scale: float = 0.5,
) -> Mutant:
    return Mutant(
        name=name,
        safeguard=safeguard,
        change=change,
        group=group,
        faults=faults,
        time_scale=1,
        fault_scale=fault_scale,
    )


SETTINGS_MUTANTS = (
    _mutant(
        "max-lag-forgotten",
        "max_lag is measured against the primary, also after its death",
        _forget_dead_primary,
        _group(max_lag=10),
    ),
    _mutant(
        "progress-not-replicated",
        "a new leader knows how far a dead primary had written",
        _do_not_replicate_progress,
        _group(max_lag=10),
    ),
    _mutant(
        "switchover-ignores-capacity",
        "a switchover respects its target's capacity",
        _ignore_capacity,
        _group(slots=6),
        ("operator_moves_a_slot",),
    ),
    _mutant(
        "endless-handover",
        "no primary is demoted for a successor that will be refused",
        _demote_for_lagging_standby,
        _group(max_lag=10),
        ("member_reports_unhealthy",),
    ),
    _mutant(
        "restored-standbys-trusted",
        "a backup's list of promotable standbys is not trusted",
        _trust_restored_standbys,
        _group(synchronous=True),
        ("restore_from_backup", "operator_moves_a_slot"),
        fault_scale=3,
    ),
    _mutant(
        "hold-ignored",
        "a successor waits for the hold time after an expiry",
        _ignoring(planner, "must_hold", hold_ms=0),
        _group(hold_ms=1000),
    ),
    _mutant(
        "failback-hold-ignored",
        "a failback waits until its target has been fit for failback_hold",
        _ignoring(moves, "_failback", failback_hold_ms=0),
        _group(failback=Failback.WHEN_HEALTHY),
    ),
    _mutant(
        "manual-ignored",
        "only an operator fails a manual group over",
        _ignoring(assignment, "why_blocked", failover=FailoverMode.AUTOMATIC),
        _group(failover=FailoverMode.MANUAL),
    ),
    _mutant(
        "max-failovers-ignored",
        "automatic failovers stop at max_failovers",
        _ignoring(assignment, "why_blocked", max_failovers=0),
        _group(max_failovers=1),
    ),
    _mutant(
        "pause-ignored",
        "a paused group does not fail over",
        _ignore_pause,
        _group(),
        ("operator_pauses", "member_leaves"),
    ),
    _mutant(
        "nofailover-ignored",
        "a nofailover member is not promoted",
        _ignore_nofailover,
        _group(),
    ),
    _mutant(
        "by-progress-ignored",
        "the standby with the most progress comes first",
        _ignoring(assignment, "rank", by_progress=False),
        _group(by_progress=True),
    ),
)
