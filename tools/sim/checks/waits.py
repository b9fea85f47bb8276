"""Checks the waits before an automatic handover, within one leadership."""

from collections.abc import Iterable, Iterator

from coord.core.commands import AskRelease, Command
from coord.core.events import Event, Moved, Opened
from coord.core.planning.view import LeaderView
from coord.core.state import Cause

COOLDOWN_MS = 2_000
"""The least time between two demotions of a primary that got its slot back after the first."""


class WaitChecker:
    def __init__(self) -> None:
        self._opened_ms: dict[int, int] = {}
        self._requests: dict[str, tuple[int, int]] = {}
        """By group: term and time of the last request to its present owner."""

    def observe(self, view: LeaderView, events: Iterable[Event]) -> None:
        for event in events:
            if isinstance(event, Opened):
                self._opened_ms[event.session.handle] = view.leases.now_ms
            elif isinstance(event, Moved):
                self._requests.pop(event.transition.group, None)

    def check(self, view: LeaderView, command: Command) -> Iterator[str]:
        if not isinstance(command, AskRelease) or command.cancel:
            return
        if command.cause not in (Cause.UNHEALTHY, Cause.FAILBACK):
            return
        release, now_ms = command.asked[0], view.leases.now_ms
        demoted = f"the owner of {release.group} was demoted despite"
        term, at_ms = self._requests.get(release.group, (release.term, now_ms))
        if term != release.term and now_ms - at_ms < COOLDOWN_MS:
            yield f"{demoted} the cooldown: the last attempt was {now_ms - at_ms} ms ago"
        self._requests[release.group] = release.term, now_ms
        target = view.state.session_of(release.group, release.to)
        if command.cause == Cause.FAILBACK and target and target.handle in self._opened_ms:
            age_ms = now_ms - self._opened_ms[target.handle]
            if age_ms < view.state.groups[release.group].spec.failback_hold_ms:
                yield f"{demoted} failback_hold: {release.to} joined {age_ms} ms ago"
