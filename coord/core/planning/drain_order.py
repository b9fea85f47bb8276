"""Moves groups out of a drained zone or region one at a time.

Moving all groups at once would cause an outage if the destination cannot take the load. So each
group starts only when the previous group's new owner serves.
"""

from collections import OrderedDict

from coord.core.ids import GroupName, LogIndex, MonoMs
from coord.core.planning.not_serving import DEFAULT_TIMEOUT_MS, serve_timeout_ms
from coord.core.planning.view import LeaderView

TIMEOUT_MS = 3_000
"""How long to wait for a new owner's confirmation, if it does not report serving."""
POLL_MS = 1_000
"""The first waiting group is checked again after this long, even if no event occurs."""
POLLED_MAX = 50
"""About this many of the others are checked in that time, however many wait."""


class DrainQueue:
    def __init__(self) -> None:
        self.current: GroupName | None = None
        """The last group that was allowed to move. It stays here after its move."""
        self.waiting: OrderedDict[GroupName, None] = OrderedDict()
        """The groups that were told to wait, in that order. `current` is not among them."""
        self._asked: GroupName | None = None
        """The group that has called `may_leave` since the last `after_check`."""
        self._since_ms = MonoMs(0)
        """The timeout counts from here: when `current` began, or was last seen releasing a slot."""
        self._since_index = LogIndex(0)
        """The last applied entry when `current` began. Only a later transition is its move."""

    def may_leave(self, view: LeaderView, name: GroupName) -> bool:
        """Whether this group may move now. If not, it is queued."""
        self._asked = name
        if self.current and self.current != name and not self._has_moved(view, self.current):
            self.waiting[name] = None
            return False
        if self.current != name:
            self.current = name
            self._since_ms, self._since_index = view.leases.now_ms, view.state.applied
        self.waiting.pop(name, None)
        return True

    @property
    def first(self) -> GroupName | None:
        return next(iter(self.waiting), None)

    @property
    def poll_ms(self) -> int:
        """When to check a group again that has to wait. The planner also polls `first`."""
        return POLL_MS * (1 + len(self.waiting) // POLLED_MAX)

    def after_check(self, name: GroupName) -> GroupName | None:
        """Drops the first group if it no longer asks to move, and then returns the next one."""
        asked, self._asked = self._asked, None
        if name == asked or name != self.first:
            return None
        del self.waiting[name]
        return self.first

    def _has_moved(self, view: LeaderView, name: GroupName) -> bool:
        """Whether the group's new owners serve, or the wait has timed out."""
        group = view.state.groups.get(name)
        if group is None:
            return True
        now_ms = view.leases.now_ms
        if any(slot.release for slot in group.slots):
            self._since_ms = now_ms
            return False
        if any(slot.starting for slot in group.slots):
            return now_ms >= self._since_ms + (serve_timeout_ms(group) or DEFAULT_TIMEOUT_MS)
        last = view.state.history.get(group.name, ())[-1:]
        if last and last[0].index > self._since_index and last[0].acknowledged_ms:
            return True
        return now_ms >= self._since_ms + TIMEOUT_MS

    def next_after(self, name: GroupName) -> GroupName | None:
        """The group that moves next, if `name` is the one that is moving now."""
        return self.first if name == self.current else None
