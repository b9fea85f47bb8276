"""Simulated time: the discrete-event scheduler and the drifting clock of each machine."""

import atexit
import heapq
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

Call = Callable[[], None]

SECOND = 1_000_000
MS = 1_000
"""True (simulated) time is counted in whole microseconds."""


class World:
    """The event queue and true time of a run.

    Events with the same time run in the order in which they were scheduled.
    """

    def __init__(self) -> None:
        self.now_us = 0
        self.events = 0
        self._queue: list[tuple[int, int, Call]] = []
        self._count = 0
        self._violations: Sequence[str] = ()
        self.environment: Callable[[], AbstractContextManager[None]] = nullcontext
        """A context that is entered while events run."""
        self._on_close: list[Call] = []

    def on_close(self, call: Call) -> None:
        if not self._on_close:
            # Until `close`, this reference keeps the garbage collector from finalizing suspended
            # coroutines.
            atexit.register(self.close)
        self._on_close.append(call)

    def close(self) -> None:
        """Ends all simulated processes. Nothing may run afterwards."""
        with self.environment():
            while self._on_close:
                self._on_close.pop()()
        atexit.unregister(self.close)

    def at(self, when_us: int, call: Call) -> None:
        self._count += 1
        if when_us < self.now_us:
            when_us = self.now_us
        heapq.heappush(self._queue, (when_us, self._count, call))

    def after(self, delay_us: float, call: Call) -> None:
        self.at(self.now_us + int(delay_us), call)

    def run_until(self, end_us: int, violations: Sequence[str] = ()) -> None:
        """Runs events up to `end_us`, or until `violations` is not empty."""
        self._violations = violations
        with self.environment():
            self.run_nested(end_us)

    def run_nested(self, end_us: int) -> None:
        """Runs events from inside an event that blocks. Returns later than `end_us` if another
        blocking event is in progress at that time."""
        queue, heappop, violations = self._queue, heapq.heappop, self._violations
        while queue and queue[0][0] <= end_us and not violations:
            self.now_us, _, call = heappop(queue)
            self.events += 1
            call()
        if not violations:
            self.now_us = max(self.now_us, end_us)


class MachineClock:
    """Implements `coord.ports.Clock` for one machine, with a rate error of `rate_ppm`.

    During a suspend CLOCK_MONOTONIC_RAW stops and CLOCK_BOOTTIME continues, so both are modelled.
    """

    def __init__(self, world: World, rate_ppm: int, started_us: int, wall_offset_ms: int) -> None:
        self._world = world
        self._rate_ppm = rate_ppm
        self._started_us = started_us
        self.wall_offset_ms = wall_offset_ms
        """Changes when the wall clock is set. Safety must not depend on it."""
        self._suspended_us = 0
        self._suspended_at_us: int | None = None
        # The clock is usually read several times per instant, so the last reading is cached.
        self._read_at_us = -1
        self._read_us = 0
        self._read_s = 0.0

    def _boot_us(self) -> int:
        elapsed_us = self._world.now_us
        return self._started_us + elapsed_us + elapsed_us * self._rate_ppm // 1_000_000

    def _raw_us(self) -> int:
        if self._read_at_us != self._world.now_us:
            now_us = self._boot_us() if self._suspended_at_us is None else self._suspended_at_us
            self._read_us = now_us - self._suspended_us
            self._read_s = self._read_us / SECOND
            self._read_at_us = self._world.now_us
        return self._read_us

    @property
    def suspended(self) -> bool:
        return self._suspended_at_us is not None

    def suspend(self) -> None:
        if self._suspended_at_us is None:
            self._suspended_at_us = self._boot_us()
            self._read_at_us = -1

    def resume(self) -> None:
        if self._suspended_at_us is not None:
            self._suspended_us += self._boot_us() - self._suspended_at_us
            self._suspended_at_us = None
            self._read_at_us = -1

    def node_ms(self) -> int:
        return self._raw_us() // MS

    def member_ms(self) -> int:
        return self._boot_us() // MS

    def engine_s(self) -> float:
        if self._read_at_us != self._world.now_us:
            self._raw_us()
        return self._read_s

    def wall_ms(self) -> int:
        return 1_800_000_000_000 + self._boot_us() // MS + self.wall_offset_ms

    def true_span_us(self, span_us: float) -> int:
        """The true time in which this clock advances by at least `span_us`."""
        return int(max(0, span_us) * 1_000_000 / (1_000_000 + self._rate_ppm)) + 3

    def steady_ns(self) -> tuple[int, int]:
        """As `system.steady_ns`."""
        return self._boot_us() * 1000, self._raw_us() * 1000

    def true_us_at_member_ms(self, reading_ms: int) -> int:
        """The true time at which `member_ms` reaches a value. Only for checkers."""
        elapsed_us = reading_ms * MS - self._started_us
        return -(-elapsed_us * 1_000_000 // (1_000_000 + self._rate_ppm))
