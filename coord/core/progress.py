"""The last progress that each group's owners reported: what `max_lag` is measured against.

It is needed when the owner is dead, perhaps together with the leader. So for groups with `max_lag`
it is replicated (`Group.progress`), in the same log entry as the heartbeat that carried it.
"""

from collections.abc import Mapping

from coord.core.commands import Progress
from coord.core.ids import NO_SESSION, GroupName, Handle
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.state import State


class OwnerProgress:
    """A leader's record, which is ahead of the replicated one and covers all groups."""

    def __init__(self) -> None:
        self.latest: dict[GroupName, int] = {}
        self._changed: dict[GroupName, None] = {}

    @property
    def pending(self) -> bool:
        return bool(self._changed)

    def mark_changed(self, name: GroupName) -> None:
        """Records that the group's reports, owners or settings have changed."""
        self._changed[name] = None

    def take(self, state: State, reports: Mapping[Handle, Report]) -> tuple[Progress, ...]:
        """Updates `latest`, and returns what has to be written to the log."""
        updates = []
        changed, self._changed = self._changed, {}
        for name in changed:
            group = state.groups.get(name)
            if group is None:
                continue
            owners = {slot.owner for slot in group.slots if slot.term}
            reported = [(reports.get(owner, NO_REPORT).progress, owner) for owner in owners]
            progress, owner = max(reported, default=(-1, NO_SESSION))
            if progress < 0:
                continue
            before = self.latest.get(name, group.progress)
            if min(reported)[0] < 0:
                # The owner that is gone, or has not reported, may have been the furthest.
                progress = max(progress, before)
            self.latest[name] = progress
            if group.spec.max_lag and not progress == before == group.progress:
                updates.append(Progress(handle=owner, progress=progress))
        return tuple(updates)
