"""The rules for taking a slot from an owner that stays starting or failing."""

from coord.core.ids import MonoMs, SlotIndex, Term, WallMs
from coord.core.planning.ranking import (
    FAILED,
    HEALTHY,
    LARGE_LAG_MS,
    NO_REPORT,
    Candidate,
    why_unfit,
)
from coord.core.planning.view import LeaderView
from coord.core.serving import owner_serves
from coord.core.state import Group, Session, Slot

DEFAULT_TIMEOUT_MS = 300_000
SLOWEST_START_FACTOR = 10


def serve_timeout_ms(group: Group) -> int | None:
    """How long an owner may go without serving. Without the setting, that is far longer than any
    start in the group has taken, and unlimited (None) while no start has shown what is usual."""
    if group.spec.serve_timeout_ms:
        return group.spec.serve_timeout_ms
    if not group.slowest_start_ms:
        return None
    return max(DEFAULT_TIMEOUT_MS, SLOWEST_START_FACTOR * group.slowest_start_ms)


def is_timed(group: Group, slot: Slot) -> bool:
    """A database that is failing, but healthy, waits for a standby: a move would not help it."""
    return bool(slot.starting) or (slot.not_serving and not group.data)


class ServeTimers:
    """Since when this leader has seen each slot of one group without service."""

    def __init__(self) -> None:
        self._since_ms: dict[tuple[Term, WallMs], MonoMs] = {}

    def overdue(self, view: LeaderView, group: Group) -> tuple[list[SlotIndex], int | None]:
        """The slots whose time is over, and the time until that of the next one is."""
        timeout_ms, now_ms = serve_timeout_ms(group), view.leases.now_ms
        previous, self._since_ms = self._since_ms, {}
        left_ms: dict[SlotIndex, int] = {}
        for index, slot in enumerate(group.slots):
            if timeout_ms and is_timed(group, slot):
                key = (slot.term, _not_serving_since_ms(view, slot))
                since_ms = self._since_ms[key] = previous.get(key, now_ms)
                left_ms[SlotIndex(index)] = since_ms + timeout_ms - now_ms
        overdue = [index for index, left in left_ms.items() if left <= 0]
        return overdue, min((left for left in left_ms.values() if left > 0), default=None)


def _not_serving_since_ms(view: LeaderView, slot: Slot) -> WallMs:
    if slot.starting:
        return slot.granted_at_ms
    return view.state.sessions[slot.owner].not_serving_since_ms


def unserved_ms(view: LeaderView, slot: Slot) -> int:
    """For how long the owner of this slot has not served. 0 if it serves."""
    if not slot.owner or owner_serves(slot):
        return 0
    return max(0, view.age_ms(_not_serving_since_ms(view, slot)))


def may_replace(view: LeaderView, group: Group, owner: Session, candidate: Candidate) -> bool:
    """Whether this eligible member is likely to serve, and has all the data that the owner has.
    The owner is alive, and may be recovering commits that exist nowhere else."""
    report = candidate.report
    if candidate.passed_over or report.health != HEALTHY or why_unfit(group, report):
        return False
    if candidate.session.not_serving:
        return False
    if group.heirs:  # The owner may be applying a backlog that this member has too.
        return report.lag_ms <= LARGE_LAG_MS
    own = view.reports.get(owner.handle, NO_REPORT)
    if own.progress < 0:
        return not (group.data or own.replication or report.progress >= 0)
    return report.progress >= own.progress


def describe_release(view: LeaderView, slot: Slot) -> str:
    """The evidence for a slot that its owner releases unasked."""
    report = view.reports.get(slot.owner, NO_REPORT)
    failure = report.detail if report.health == FAILED else ""
    detail = report.not_serving or failure or view.state.sessions[slot.owner].not_serving
    return f"the owner released the slot{': ' if detail else ''}{detail}"


def describe(group: Group, owner: Session, slot: Slot) -> str:
    """Why the owner is asked to release the slot."""
    what = "did not begin to serve within" if slot.starting else "has not served for"
    detail = f": {owner.not_serving}" if owner.not_serving else ""
    return f"{owner.member} {what} {serve_timeout_ms(group)} ms{detail}"
