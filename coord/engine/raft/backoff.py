"""Longer election timeouts while nodes are slow rather than dead.

An election does not help nodes that are starved of CPU: the next leader is as slow as the last.

1. A node's own stall does not count towards its timeouts. It could not have read a heartbeat or a
   reply in that time.
2. Repeated delays lengthen the timeouts. A delay is a stall of this node, or a silence long enough
   to cost a leader its term, after which the peer sent again on the same connection. A peer that
   crashed never does, so crashes cause no backoff, however many there are.
3. An overloaded peer lengthens them before any delay, because its members have no time to spare for
   an election: by one timeout at first, and to the limit if the overload lasts.

Only availability depends on this. Leases count from committed entries, on another clock.
"""

from collections import deque
from typing import NamedTuple

from coord.core.ids import NodeName
from coord.core.lease_budget import BACKOFF_TIMEOUTS
from coord.core.leases import PPM
from coord.engine.settings import EngineSettings
from coord.interfaces import Clock

DELAY_WINDOW_S = 30.0
"""A delay affects the backoff for this long."""
REPORT_VALID_S = 3.0
SAMPLES_MAX = 32
"""How many stalls, and how many delays, are kept."""


class _Span(NamedTuple):
    end_s: float
    length_s: float


class Backoff:
    """One node's record of stalls and delays, and the timeout extension that follows from it."""

    def __init__(self, settings: EngineSettings, clock: Clock) -> None:
        self.extra_s = 0.0
        """Added to the election timeout and to the check-quorum timeout."""
        self._settings = settings
        self._budget = settings.lease_budget
        self._clock = clock
        self._timeout_s = settings.election_min_ms / 1000
        self._tick_s = self._timeout_s / 2
        self.limit_s = BACKOFF_TIMEOUTS * self._timeout_s
        self._ran_s: float | None = None
        self._stalls: deque[_Span] = deque(maxlen=SAMPLES_MAX)
        self._delays: deque[_Span] = deque(maxlen=SAMPLES_MAX)
        self._awaited: dict[NodeName, float] = {}
        """Peers whose silence can cause an election, and since when each is silent."""
        self._overloaded: dict[NodeName, tuple[int, float]] = {}
        """How many of a peer's reports in a row have said so, and when the last one came."""
        self.overload_s = 0.0
        """The part of `extra_s` that their overload calls for."""
        self.overload_lasts = False

    def set_overloaded(self, peer: NodeName, overloaded: bool) -> None:
        """Called for each of the peer's reports, which come once a second."""
        reports, _ = self._overloaded.pop(peer, (0, 0))
        if overloaded:
            self._overloaded[peer] = reports + 1, self._clock.engine_s()

    def limit_for_lease(self, wait_ms: int | None) -> None:
        """Keeps the backoff within the budget of the shortest lease. `wait_ms` is that lease plus
        the drift, or None without sessions."""
        self.limit_s = BACKOFF_TIMEOUTS * self._timeout_s
        if wait_ms is not None:
            lease_ms = wait_ms * PPM // (PPM + self._budget.drift_ppm)
            self.limit_s = self._budget.backoff_ms(lease_ms) / 1000

    def due_s(self) -> float:
        """When `observe` must be called again, so that a longer gap proves a stall."""
        return (self._clock.engine_s() if self._ran_s is None else self._ran_s) + self._tick_s

    def observe(self) -> float:
        """Records that the engine runs. Returns the time to add to a running election timer.

        One tick of every stall counts, so a node that stalls all the time still times out.
        """
        now_s, before_s = self._clock.engine_s(), self.extra_s
        gap_s = 0.0 if self._ran_s is None else now_s - self._ran_s
        self._ran_s = now_s
        stalled_s = 0.0
        if gap_s > 1.5 * self._tick_s:
            stalled_s = gap_s - self._tick_s
            self._stalls.append(_Span(now_s, stalled_s))
            self._add_delay(now_s, gap_s)
        if self._delays or self._overloaded or self.extra_s or self.overload_lasts:
            self._update(now_s)
        return stalled_s + max(0.0, self.extra_s - before_s)

    def timeout_s(self) -> float:
        """The shortest election timeout plus the backoff and the stalls that fell into it."""
        now_s, timeout_s = self._clock.engine_s(), self._timeout_s + self.extra_s
        for stall in reversed(self._stalls):
            if stall.end_s <= now_s - timeout_s:
                break
            timeout_s += stall.length_s
        return timeout_s

    def longest_timeout_s(self) -> float:
        """As `timeout_s`, with the largest backoff that the leases allow."""
        return self.timeout_s() + max(0.0, self.limit_s - self.extra_s)

    def has_just_stalled(self) -> bool:
        """Whether a stall has ended within the shortest election timeout."""
        since_s = self._clock.engine_s() - self._timeout_s
        return bool(self._stalls) and self._stalls[-1].end_s > since_s

    def expect(self, peer: NodeName, since_s: float) -> None:
        """The peer's silence from `since_s` on can cause an election."""
        self._awaited[peer] = since_s

    def forget(self, peer: NodeName) -> None:
        """The connection to the peer changed: its silence may have been a crash."""
        self._awaited.pop(peer, None)
        self._overloaded.pop(peer, None)

    def received(self, peer: NodeName) -> None:
        since_s = self._awaited.pop(peer, None)
        if since_s is None:
            return
        now_s = self._clock.engine_s()
        longest_s = self._settings.election_max_ms / 1000 + BACKOFF_TIMEOUTS * self._timeout_s
        if self._timeout_s < now_s - since_s <= longest_s:  # No backoff would cover a longer one.
            self._add_delay(now_s, now_s - since_s)

    def _add_delay(self, now_s: float, length_s: float) -> None:
        """Overlapping delays are merged."""
        if self._delays and now_s - length_s < self._delays[-1].end_s - self._tick_s:
            last = self._delays.pop()
            self._delays.append(_Span(last.end_s, max(last.length_s, length_s)))
        else:
            self._delays.append(_Span(now_s, length_s))

    def _update(self, now_s: float) -> None:
        """The second longest delay counts, so that a single one has no effect. It counts twice,
        because a heartbeat and its answer can each be delayed."""
        while self._delays and self._delays[0].end_s < now_s - DELAY_WINDOW_S:
            self._delays.popleft()
        lengths = sorted(delay.length_s for delay in self._delays)
        self.extra_s = min(self.limit_s, 2 * lengths[-2]) if len(lengths) > 1 else 0.0
        recent = (n for n, at_s in self._overloaded.values() if now_s < at_s + REPORT_VALID_S)
        reports = max(recent, default=0)
        self.overload_lasts = reports > 1
        timeouts = BACKOFF_TIMEOUTS if self.overload_lasts else reports
        self.overload_s = min(self.limit_s, timeouts * self._timeout_s)
        self.extra_s = max(self.extra_s, self.overload_s)
