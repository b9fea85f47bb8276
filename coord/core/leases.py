"""The arithmetic that keeps two members from both believing that they are primary.

A member's lease runs from the moment it SENT a heartbeat that a majority has committed. A node may
propose the session's end only after it has waited longer than that, from a moment at which it HELD
that very heartbeat's log entry:

    member:  sent s ........................... stops by itself at s + ttl * (1 - drift)
    node:            held h >= s ........................... may propose at h + ttl * (1 + drift)

The entry cannot be held before it was sent. Each side measures a duration on its own clock, and as
long as two clocks' RATES differ by less than `drift`, the node's wait is the longer one. No time of
one machine is ever compared with a time of another.
"""

from collections import deque
from collections.abc import Iterable
from functools import lru_cache

from coord.core.ids import Handle, LogIndex, MonoMs

PPM = 1_000_000

STALL_STEP_MIN_MS, STALL_STEP_MAX_MS = 50, 250
IDLE_TICK_MAX_MS = 100

STALLS_KEPT = 100
STALL_WINDOW_MS = 600_000
"""A machine that was busy an hour ago is nobody's worry now."""


def holder_deadline_ms(sent_at_ms: int, ttl_ms: int, drift_ppm: int) -> MonoMs:
    """Until when a member may believe, on its own clock, after an acknowledged heartbeat."""
    return MonoMs(sent_at_ms + ttl_ms * (PPM - drift_ppm) // PPM)


@lru_cache  # All sessions of one lease then share the number.
def expiry_wait_ms(ttl_ms: int, drift_ppm: int) -> int:
    """How long a node waits, on its own clock, from holding a session's newest renewal until it may
    propose the session's end."""
    return -(-ttl_ms * (PPM + drift_ppm) // PPM)


def stall_step_ms(shortest_wait_ms: int) -> int:
    """The most that a lease clock advances between two readings: a third of the shortest lease. So
    heartbeats that waited unread while the node stood still are read before anyone is judged."""
    return max(STALL_STEP_MIN_MS, min(STALL_STEP_MAX_MS, shortest_wait_ms // 3))


def idle_tick_ms(step_ms: int) -> int:
    """How often even an idle node reads its lease clock: the step cuts nothing but stalls short."""
    return min(IDLE_TICK_MAX_MS, step_ms // 2)


class LeaseClock:
    """When each live session may be judged dead, as far as THIS node can tell.

    Never replicated, never in a snapshot: after a restart every lease counts anew.
    """

    def __init__(self, reading_ms: int) -> None:
        self._reading_ms = reading_ms
        self.now_ms = MonoMs(0)
        self._stalls: deque[tuple[MonoMs, int]] = deque(maxlen=STALLS_KEPT)
        """When this node stood still, and for how long."""
        # One dictionary for each length of wait, oldest renewal first: entries are held in log
        # order, so moving a renewed session to the end keeps them sorted.
        self._waits: dict[int, dict[Handle, tuple[MonoMs, LogIndex]]] = {}
        self._usual_ms = 0
        """The wait of the first session. Mostly all have the same."""
        self._unusual: dict[Handle, int] = {}
        """The waits of those that do not."""

    def read(self, reading_ms: int) -> MonoMs:
        """Advances to a new reading of `ports.Clock.node_ms`. Time beyond the step is dropped for
        good, never caught up."""
        elapsed_ms = reading_ms - self._reading_ms
        self._reading_ms = reading_ms
        if elapsed_ms > STALL_STEP_MIN_MS:
            step_ms = self._step_ms()
            if elapsed_ms > step_ms:
                if self.now_ms:  # Before the first reading the node was not running yet.
                    self._stalls.append((self.now_ms, elapsed_ms))
                elapsed_ms = step_ms
        self.now_ms = MonoMs(self.now_ms + max(0, elapsed_ms))
        return self.now_ms

    def _step_ms(self) -> int:
        return stall_step_ms(min(self._waits, default=STALL_STEP_MAX_MS * 3))

    def tick_ms(self) -> int:
        """How long this clock may go unread."""
        return idle_tick_ms(self._step_ms())

    def stalls_ms(self) -> list[int]:
        """How long this node stood still, each time in the last ten minutes."""
        return [ms for at_ms, ms in self._stalls if self.now_ms - at_ms < STALL_WINDOW_MS]

    def opened(
        self, handle: Handle, index: LogIndex, held_ms: MonoMs, ttl_ms: int, drift_ppm: int
    ) -> None:
        wait_ms = expiry_wait_ms(ttl_ms, drift_ppm)
        if not self._waits:
            self._usual_ms = wait_ms
        elif wait_ms != self._usual_ms:
            self._unusual[handle] = wait_ms
        self._waits.setdefault(wait_ms, {})[handle] = (held_ms, index)

    def renewed(self, handles: Iterable[Handle], index: LogIndex, held_ms: MonoMs) -> None:
        """These sessions' heartbeats stand in entry `index`, which this node first held at
        `held_ms`."""
        noted = (held_ms, index)
        usual = self._waits.get(self._usual_ms, {})
        for handle in handles:
            if usual.pop(handle, None):
                usual[handle] = noted
            elif handle in self._unusual:
                line = self._waits[self._unusual[handle]]
                del line[handle]
                line[handle] = noted

    def _wait_of(self, handle: Handle) -> int | None:
        usual = handle in self._waits.get(self._usual_ms, ())
        return self._usual_ms if usual else self._unusual.get(handle)

    def ended(self, handle: Handle) -> None:
        wait_ms = self._wait_of(handle)
        self._unusual.pop(handle, None)
        if wait_ms is not None:
            del self._waits[wait_ms][handle]
            if not self._waits[wait_ms]:
                del self._waits[wait_ms]

    def clear(self) -> None:
        self._waits.clear()
        self._unusual.clear()

    def due(self) -> list[tuple[Handle, LogIndex]]:
        """Sessions that may be judged dead now, with the renewal that was judged."""
        found: list[tuple[Handle, LogIndex]] = []
        for wait_ms, line in self._waits.items():
            for handle, (held_ms, index) in line.items():
                if held_ms + wait_ms > self.now_ms:
                    break
                found.append((handle, index))
        return found

    def next_due_ms(self, looked_ms: int) -> MonoMs | None:
        """When `due` has something that it did not have at `looked_ms`, on this clock."""
        earliest: int | None = None
        for wait_ms, line in self._waits.items():
            for held_ms, _ in line.values():
                due_ms = held_ms + wait_ms
                if due_ms > looked_ms:
                    earliest = due_ms if earliest is None else min(earliest, due_ms)
                    break
        return None if earliest is None else MonoMs(earliest)

    def shortest_wait_ms(self) -> int | None:
        """The shortest wait of any live session: about its lease."""
        return min(self._waits, default=None)

    def silent_ms(self, handle: Handle) -> int:
        """Since this node held the session's newest renewal; -1 for an unknown session."""
        wait_ms = self._wait_of(handle)
        return -1 if wait_ms is None else self.now_ms - self._waits[wait_ms][handle][0]

    def left_ms(self, handle: Handle) -> int:
        """Until the session may be judged dead; 0 when that time has come."""
        wait_ms = self._wait_of(handle)
        if wait_ms is None:
            return 0
        return max(0, self._waits[wait_ms][handle][0] + wait_ms - self.now_ms)
