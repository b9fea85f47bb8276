"""Decides, on the leader, when to write to the log what members report about serving.

The reports are compared with the state until both agree, so a lost entry or a change of leader
only delays a change. A session that reports nothing, as most do, costs nothing.
"""

from dataclasses import dataclass
from math import inf

from coord.core.commands import Serving
from coord.core.ids import GroupName, Handle, WallMs
from coord.core.planning.ranking import FAILED, Report
from coord.core.state import Session, State

RECOVERY_MS = 1000
"""A session serves again at most once in this time. A failure is always written at once, so an
owner that flaps costs two entries in this time, and stays failing in between."""
DETAIL_MS = 2000
"""The least time from one entry of a session to the next one, if only the reason has changed."""
RETRY_MS = 500
"""An entry that has not been applied after this time is written again."""


@dataclass(slots=True)
class _Tracked:
    reason: str = ""
    """Why the member does not serve, by its latest report."""
    reports_serving: bool = False
    written: Serving | None = None
    written_ms: float = -inf
    recovered_ms: float = -inf

    def latest(self, session: Session) -> str:
        """The reason that the state will have once all entries are applied."""
        return self.written.not_serving if self.written else session.not_serving

    def due_ms(self, session: Session, wanted: Serving) -> float | None:
        """When `wanted` may be written. None: the state has it, and no entry will change that."""
        latest = self.latest(session)
        if bool(latest) != bool(wanted.not_serving):
            return -inf if wanted.not_serving else self.recovered_ms + RECOVERY_MS
        if latest != wanted.not_serving:
            return self.written_ms + DETAIL_MS
        if latest != session.not_serving or wanted.reports_serving > session.reports_serving:
            return self.written_ms + RETRY_MS
        return None


class ServingReports:
    def __init__(self) -> None:
        self.due_ms: float = inf
        """When `take` must be called."""
        self._tracked: dict[GroupName, dict[Handle, _Tracked]] = {}
        self._due_ms: dict[GroupName, float] = {}

    def add(self, session: Session, report: Report) -> None:
        """Takes note of a session's latest report."""
        reports_serving = session.reports_serving or report.reports_serving
        reason = report.not_serving
        if not reason and reports_serving and report.health == FAILED:
            reason = report.detail or "it reports itself failed"
        tracked = self._tracked.get(session.group, {}).get(session.handle)
        if tracked is None:
            if not (reason or session.not_serving or reports_serving > session.reports_serving):
                return
            tracked = self._tracked.setdefault(session.group, {})[session.handle] = _Tracked()
        elif (tracked.reason, tracked.reports_serving) == (reason, reports_serving):
            return
        tracked.reason, tracked.reports_serving = reason, reports_serving
        self.touch(session.group)

    def on_taken(self, session: Session) -> None:
        """The session begins to serve. The end of its reason must be in the same entry."""
        if tracked := self._tracked.get(session.group, {}).get(session.handle):
            tracked.recovered_ms = -inf
            self.touch(session.group)

    def remove(self, session: Session) -> None:
        self._tracked.get(session.group, {}).pop(session.handle, None)
        self.touch(session.group)

    def touch(self, group: GroupName) -> None:
        """The group's owners or reports have changed."""
        if group in self._tracked:
            self.due_ms = self._due_ms[group] = -inf

    def touch_all(self) -> None:
        for group in self._tracked:
            self.touch(group)

    def take(self, state: State, now_ms: int, wall_ms: WallMs) -> list[Serving]:
        """Returns what is to be written now."""
        updates = []
        for name in [name for name, due_ms in self._due_ms.items() if due_ms <= now_ms]:
            del self._due_ms[name]
            if name not in state.groups or not self._tracked[name]:
                del self._tracked[name]
            else:
                updates += self._take_group(state, name, now_ms, wall_ms)
        self.due_ms = min(self._due_ms.values(), default=inf)
        return updates

    def _take_group(
        self, state: State, name: GroupName, now_ms: int, wall_ms: WallMs
    ) -> list[Serving]:
        updates = []
        owners = {slot.owner for slot in state.groups[name].slots}
        for handle, tracked in self._tracked[name].items():
            session = state.sessions[handle]
            wanted = Serving(
                handle=handle,
                not_serving=tracked.reason if handle in owners else "",
                reports_serving=tracked.reports_serving,
                at_ms=wall_ms,
            )
            due_ms = tracked.due_ms(session, wanted)
            if due_ms is None:
                continue
            if due_ms <= now_ms:
                updates.append(wanted)
                if tracked.latest(session) and not wanted.not_serving:
                    tracked.recovered_ms = now_ms
                tracked.written, tracked.written_ms = wanted, now_ms
                due_ms = now_ms + RETRY_MS
            self._due_ms[name] = min(due_ms, self._due_ms.get(name, inf))
        return updates
