"""Decides when the minimum hold of a lock has passed (see `coord.core.locks`)."""

from coord.core.commands import EndMinHold
from coord.core.ids import GroupName, MonoMs, Term
from coord.core.planning.view import LeaderView
from coord.core.state import Group

RECHECK_MS, RECHECK_MAX_MS = 1000, 60_000
"""How often an earlier leader's grant is compared with the cluster's time, which may be unknown at
first. The interval doubles each time."""


class MinHoldTimers:
    """A leader measures its own grants on its monotonic clock. For earlier ones it also uses the
    cluster's time, so that an election does not start a long hold again."""

    def __init__(self, last_inherited: Term = Term(0)) -> None:
        self._last_inherited = last_inherited
        """The highest term that was granted before these timers began."""
        self._seen_ms: dict[GroupName, dict[Term, MonoMs]] = {}
        """When each grant that still has a minimum hold was first seen, on the lease clock."""

    def forget(self, name: GroupName) -> None:
        self._seen_ms.pop(name, None)

    def plan(self, view: LeaderView, group: Group) -> tuple[EndMinHold | None, MonoMs | None]:
        """Returns the command for the holds that have passed, and when to check the others."""
        now_ms, seen_ms = view.leases.now_ms, self._seen_ms.pop(group.name, {})
        passed, waits = [], []
        for slot in [one for one in group.slots if one.min_hold_ms]:
            since_ms = seen_ms.get(slot.term, now_ms)
            self._seen_ms.setdefault(group.name, {})[slot.term] = since_ms
            left_ms = slot.min_hold_ms - (now_ms - since_ms)
            if slot.term <= self._last_inherited and slot.granted_at_ms:
                age_ms = view.age_ms(slot.granted_at_ms)
                recheck_ms = max(RECHECK_MS, now_ms - since_ms)
                left_ms = min(left_ms, slot.min_hold_ms - age_ms, recheck_ms)
            if left_ms > 0:
                # The planner cannot cancel a timer, so distant ones would accumulate.
                waits.append(MonoMs(now_ms + min(left_ms, RECHECK_MAX_MS)))
            else:
                passed.append(slot.term)
        if not passed:
            return None, min(waits, default=None)
        return EndMinHold(group=group.name, terms=tuple(passed), at_ms=view.wall_ms), None
