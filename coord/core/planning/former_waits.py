"""Times the waits for former primaries, which may still work in failsafe mode.

Unlike the planner's timers, these also run on followers. Such a wait can be long, and would
otherwise start again with every election.
"""

from coord.core.ids import GroupName, MonoMs, Term
from coord.core.state import State


class FormerWaits:
    def __init__(self) -> None:
        self.since_ms: dict[GroupName, tuple[tuple[Term, int], MonoMs]] = {}
        """For each group that waits: the former primary's term and the length of the wait, and
        when this node first saw that pair, on its lease clock. A node sees a wait only after it
        has begun, so it never waits too briefly."""

    def follow(self, state: State, name: GroupName, now_ms: MonoMs) -> MonoMs:
        """Brings the group's entry up to date, and returns when its wait began. A wait that is
        shortened starts again: it counts from the proof."""
        group = state.groups.get(name) or state.awaited.get(name)
        seen, since_ms = self.since_ms.pop(name, (None, now_ms))
        if group and (record := group.failsafe) and record.former_term:
            wait = (record.former_term, record.former_wait_ms)
            since_ms = since_ms if seen == wait else now_ms
            self.since_ms[name] = (wait, since_ms)
        return since_ms

    def follow_all(self, state: State, now_ms: MonoMs) -> None:
        """Brings the existing entries up to date. A snapshot changes groups without events."""
        for name in list(self.since_ms):
            self.follow(state, name, now_ms)

    def forget(self, name: GroupName) -> bool:
        """Returns whether the group had a wait."""
        return self.since_ms.pop(name, None) is not None
