"""A drained zone or region is left by one group after the other.

Everything at once would be one more outage if the place where it goes cannot bear it. So the next
group begins when the last one's new owner has taken over.
"""

from coord.core.ids import GroupName, LogIndex, MonoMs
from coord.core.planning.view import View

TIMEOUT_MS = 3_000
"""A new owner that has not said by then that it took over may be one that never says so."""
POLL_MS = 1_000
"""Whoever waits looks again after this long, should nobody call it."""


class DrainQueue:
    def __init__(self) -> None:
        self.present: GroupName | None = None
        self.waiting: dict[GroupName, None] = {}
        self._since_ms = MonoMs(0)
        self._since_index = LogIndex(0)

    def may_leave(self, view: View, name: GroupName) -> bool:
        """Whether it is this group's turn to leave; else it waits."""
        if self.present not in (None, name) and not self._has_left(view, self.present):
            self.waiting[name] = None
            return False
        if self.present != name:
            self.present = name
            self._since_ms, self._since_index = view.leases.now_ms, view.state.applied
        self.waiting.pop(name, None)
        return True

    def _has_left(self, view: View, name: GroupName | None) -> bool:
        """Its slots have new owners that have taken over, or time is up."""
        group = view.state.groups.get(name or GroupName(""))
        if group is None:
            return True
        now_ms = view.leases.now_ms
        if any(slot.release for slot in group.slots):
            self._since_ms = now_ms
            return False
        last = view.state.history.get(group.name, ())[-1:]
        if last and last[0].index > self._since_index and last[0].acknowledged_ms:
            return True
        return now_ms >= self._since_ms + TIMEOUT_MS

    def next_after(self, name: GroupName) -> GroupName | None:
        """Whose turn it is when this group's new owner has taken over."""
        return next(iter(self.waiting), None) if name == self.present else None
