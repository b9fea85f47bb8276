"""How long heartbeats wait for their acknowledgement, as members connected to this node see it.

One heartbeat at a time is followed, and the next one once its ack has gone out: that costs the
others nothing, however many there are, and is as good a sample.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from coord.core.events import Event, Renewed
from coord.core.ids import SessionId
from coord.node.port import Coordinator
from coord.ports import Clock
from coord.store.v1 import peer_pb2

KEPT: Final = 1_000
KEPT_S: Final = 600.0
GIVEN_UP_S: Final = 10.0
"""No lease is served by an ack that comes later; the heartbeat was lost with a leader."""


class Acks:
    def __init__(self, coordinator: Coordinator, clock: Clock) -> None:
        self.on_ack: Callable[[float], None] = lambda seconds: None
        self._coordinator = coordinator
        self._clock = clock
        self._followed: tuple[SessionId, int, float] | None = None
        self._taken_s: deque[tuple[float, float]] = deque(maxlen=KEPT)
        """(when, how long)."""
        coordinator.subscribe(self._applied)

    def follow(self, session: SessionId, sequence: int) -> None:
        """A heartbeat has just come in."""
        if self._followed is not None:
            since_s = self._clock.engine_s() - self._followed[2]
            if since_s < GIVEN_UP_S:
                return
            self._note(since_s)
        self._followed = session, sequence, self._clock.engine_s()

    def _applied(self, events: Sequence[Event]) -> None:
        if self._followed is None:
            return
        session, sequence, since_s = self._followed
        handle = self._coordinator.state.handles.get(session)
        for event in events:
            if isinstance(event, Renewed) and handle in event.handles:
                if event.sequences[event.handles.index(handle)] >= sequence:
                    self._followed = None
                    self._note(self._clock.engine_s() - since_s)
                return
        if handle is None:
            self._followed = None  # The session has ended: nobody waits any more.

    def _note(self, seconds: float) -> None:
        self._taken_s.append((self._clock.engine_s(), seconds))
        self.on_ack(seconds)

    def tell(self, report: peer_pb2.NodeReport) -> None:
        """For the other nodes, and `coordctl status`."""
        since_s = self._clock.engine_s() - KEPT_S
        taken_s = sorted(seconds for at_s, seconds in self._taken_s if at_s > since_s)
        if taken_s:
            report.ack_ms = 1000 * taken_s[int(0.99 * (len(taken_s) - 1))]
