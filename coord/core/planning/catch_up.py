"""Whether a planned move has to wait for its successor to apply the primary's changes.

A successor serves only once it has applied what it has received. So the waiting is done beforehand,
while the primary still serves.
"""

from coord.core.ids import MonoMs, SlotIndex
from coord.core.planning.ranking import FAILED, NO_REPORT, SMALL_LAG_MS, Candidate, why_unfit
from coord.core.planning.view import LeaderView
from coord.core.replication import ReplicationState
from coord.core.serving import SlotState, slot_state
from coord.core.state import Group, Session

MEASURING_MS = 1250
"""How long it may take until a change that a standby cannot apply shows as lag in its heartbeats:
two of the agent's measurements, and one of its reports."""


def why_behind(
    view: LeaderView,
    group: Group,
    slot: SlotIndex,
    successor: Candidate,
    since_ms: MonoMs | None = None,
    *,
    force: bool = False,
) -> str:
    """Why the slot should not be handed to `successor` yet. Empty if it can be.

    A report may predate a large transaction. With `since_ms`, the time at which the move was
    requested, the successor must therefore be known to have applied everything up to that time.
    `force` accepts what is `lacking`, and an obstacle that the successor has reported.
    """
    if not force and (obstacle := view.succession(successor.session.handle).obstacle):
        return obstacle
    if not force and (missing := lacking(view, group, slot, successor.session)):
        return f"it lacks {missing}"
    if not _is_served(view, group, slot):
        return ""
    replication = successor.report.replication
    if replication is None:
        unknown = since_ms is not None and group.data and successor.awaiting_report
        return "it has not reported its lag yet" if unknown else ""
    if unfit := why_unfit(group, successor.report):
        # A slot can still count as serving while its server is down.
        primary = view.reports.get(group.slots[slot].owner, NO_REPORT).replication
        return "" if primary and primary.state is not ReplicationState.PRIMARY else unfit
    lag_ms = successor.report.lag_ms
    if lag_ms > SMALL_LAG_MS:
        detail = f" ({replication.detail})" if replication.detail else ""
        return f"it is {lag_ms / 1000:.1f} s behind the primary{detail}"
    owner = group.slots[slot].owner
    # Only an agent examines its standbys, and only an agent reports on restarts.
    examines = view.reports.get(owner, NO_REPORT).restart is not None
    if since_ms is not None and examines and not (force or view.succession(owner).is_known):
        return "the primary has not reported yet what its successor needs"
    applied_ms = view.leases.now_ms - successor.silent_ms - MEASURING_MS - lag_ms
    if since_ms is not None and applied_ms < since_ms:
        return "it has not reported its current lag yet"
    return ""


def lacking(view: LeaderView, group: Group, slot: SlotIndex, successor: Session) -> str:
    """The owner's resources that a move would lose, such as replication slots."""
    needed = view.succession(group.slots[slot].owner).resources
    return ", ".join(r for r in needed if r not in view.succession(successor.handle).resources)


def _is_served(view: LeaderView, group: Group, index: SlotIndex) -> bool:
    """Whether waiting costs the group's callers nothing."""
    slot = group.slots[index]
    if slot_state(slot) is not SlotState.SERVING:
        return False
    owner, report = view.state.sessions[slot.owner], view.reports.get(slot.owner, NO_REPORT)
    silent = Candidate(session=owner, silent_ms=view.leases.silent_ms(slot.owner)).silent
    return not silent and report.health != FAILED
