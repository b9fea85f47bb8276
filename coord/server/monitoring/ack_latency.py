"""Samples the time from a heartbeat's arrival at this node to its acknowledgement.

One heartbeat is tracked at a time, and the next is picked after its ack. That gives a fair sample
at a cost that does not depend on the number of heartbeats.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from coord.core.events import Event, Renewed
from coord.core.ids import SessionId
from coord.interfaces import Clock
from coord.node.interface import Coordinator
from coord.server.monitoring.overload import LoadMeter
from coord.store.v1 import peer_pb2

SAMPLES_MAX: Final = 1_000
WINDOW_S: Final = 600.0
TIMEOUT_S: Final = 10.0
"""A heartbeat without an ack by then was lost in a leader change. A later ack saves no lease."""


class AckLatency:
    def __init__(self, coordinator: Coordinator, clock: Clock) -> None:
        self.on_ack: Callable[[float], None] = lambda seconds: None
        self.load = LoadMeter()
        """Covers the time before a heartbeat is read, which the samples miss."""
        self._coordinator = coordinator
        self._clock = clock
        self._pending: tuple[SessionId, int, float] | None = None
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES_MAX)
        """Pairs of (time recorded, latency), in seconds."""
        coordinator.subscribe(self._on_events)

    def sample(self, session: SessionId, sequence: int) -> None:
        """Tracks this heartbeat, which has just arrived, unless another is being tracked."""
        if self._pending is not None:
            since_s = self._clock.engine_s() - self._pending[2]
            if since_s < TIMEOUT_S:
                return
            if self._coordinator.status().quorum:  # An outage says nothing about latency.
                self._record(since_s)
        self._pending = session, sequence, self._clock.engine_s()

    def _on_events(self, events: Sequence[Event]) -> None:
        if self._pending is None:
            return
        session, sequence, since_s = self._pending
        handle = self._coordinator.state.handles.get(session)
        for event in events:
            if isinstance(event, Renewed) and handle in event.handles:
                if event.sequences[event.handles.index(handle)] >= sequence:
                    self._pending = None
                    self._record(self._clock.engine_s() - since_s)
                return
        if handle is None:
            self._pending = None  # The session has ended, so no ack will come.

    def _record(self, seconds: float) -> None:
        self._samples.append((self._clock.engine_s(), seconds))
        self.on_ack(seconds)

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        """Adds the 99th percentile to the report that other nodes and `coordctl status` get."""
        report.busy_with_members, report.overloaded = self.load.busy, self.load.overloaded
        since_s = self._clock.engine_s() - WINDOW_S
        latencies_s = sorted(seconds for at_s, seconds in self._samples if at_s > since_s)
        if latencies_s:
            report.ack_ms = 1000 * latencies_s[int(0.99 * (len(latencies_s) - 1))]
