"""Decides when a member begins to serve under a term, and says in heartbeats if it does not."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from coord.client.lease.actions import Action
from coord.client.lease.tracker import LeaseTracker
from coord.interfaces import Clock

PRESUMED_MS = 10_000
"""An `on_promote` may do the work itself, and never return. One that runs this long is presumed to
do so, unless `run_while_primary` is waiting for it or the group sets `serve_timeout`."""
PRESUMED = "presumed to serve, although on_promote has not returned"


class ServingReporter:
    """Tells the tracker when `on_promote` has returned."""

    def __init__(
        self, tracker: LeaseTracker, clock: Clock, run: Callable[[list[Action]], None]
    ) -> None:
        self._tracker = tracker
        self._clock = clock
        self._run = run
        self._started: dict[int, int] = {}
        """Slot -> term, for the tracker in the next step of the event loop."""
        self._timers: dict[int, asyncio.TimerHandle] = {}
        """By slot, while its `on_promote` runs."""
        self._presumed: set[int] = set()
        """The slots that count as serving while their `on_promote` still runs."""
        self._work: Counter[int] = Counter()
        self.start_is_limited = False

    @contextmanager
    def work_follows(self, slot: int) -> Iterator[None]:
        """Within this block, the slot's work starts when `on_promote` has returned."""
        self._work[slot] += 1
        try:
            yield
        finally:
            self._work[slot] -= 1

    def promoted(self, slot: int, term: int) -> None:
        """Call after `on_promote` was called. It may have returned already."""
        if self._tracker.serving.awaits_start and self._started.get(slot) != term:
            self._timers[slot] = asyncio.get_running_loop().call_later(
                PRESUMED_MS / 1000, self._presume, slot, term
            )

    def started(self, slot: int, term: int) -> None:
        """Slots that start in one step of the event loop share a heartbeat."""
        self.stop_waiting(slot)
        if not self._started:
            asyncio.get_running_loop().call_soon(self._flush)
        self._started[slot] = term

    def close(self) -> None:
        for slot in list(self._timers):
            self.stop_waiting(slot)

    def why_not(self, detail: str) -> str:
        """For `Beat.not_serving`. `detail` is that of the member's health."""
        tracker = self._tracker
        if tracker.serving.not_serving:
            return tracker.serving.not_serving
        if tracker.serving.failed and (tracker.authority.terms or tracker.stopping):
            return detail or "it reports itself failed"
        if self._timers and tracker.serving.are_all_starting(tracker.authority.terms):
            return "on_promote has not returned yet"
        return tracker.why_waiting()

    def qualify(self, detail: str) -> str:
        """For `Beat.detail`, which status shows as a warning if the member owns a slot."""
        return "; ".join(filter(None, (detail, PRESUMED))) if self._presumed else detail

    def _presume(self, slot: int, term: int) -> None:
        if self._work[slot] or self.start_is_limited:
            self.promoted(slot, term)
        else:
            self.started(slot, term)
            self._presumed.add(slot)

    def stop_waiting(self, slot: int) -> None:
        self._presumed.discard(slot)
        if (timer := self._timers.pop(slot, None)) is not None:
            timer.cancel()

    def _flush(self) -> None:
        started, self._started = self._started, {}
        self._run(self._tracker.started(self._clock.member_ms(), started.items()))
