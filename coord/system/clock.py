"""The real clocks. No other module reads one.

Linux has two clocks for elapsed time. CLOCK_BOOTTIME counts a suspend, but a time daemon can change
its rate by far more than `max_clock_drift`. CLOCK_MONOTONIC_RAW is never adjusted, but stops during
a suspend. A deadline must not come late, so it follows whichever has advanced more. A wait for
another's lease must not be cut short, so it follows the one that has advanced less.
`max_clock_drift` therefore only has to cover the differences between the machines' hardware.
"""

import threading
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from coord.interfaces import MemberMs, NodeMs


def _clock_reader(*clocks: str) -> Callable[[], int]:
    """Returns a function that reads, in ns, the first of these clocks that the platform has."""
    for name in clocks:
        if hasattr(time, name):
            clock: int = getattr(time, name)
            return partial(time.clock_gettime_ns, clock)
    return time.monotonic_ns


_boot_ns = _clock_reader("CLOCK_BOOTTIME", "CLOCK_MONOTONIC")
"""Keeps running during a suspend. NTP adjusts its rate."""
_raw_ns = _clock_reader("CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC")
"""Stops during a suspend. NTP does not adjust it."""
_monotonic_ns = _clock_reader("CLOCK_UPTIME_RAW", "CLOCK_MONOTONIC")
"""The clock of `time.monotonic`, which an application's tests may replace, as freezegun does."""

_STEP_NS = 10_000_000
"""The minimum length of a step. The two clocks are read microseconds apart, and with one step per
reading that error would accumulate. Over 10 ms it is far below the drift that leases allow for."""


class _Step(NamedTuple):
    """Both clocks' readings at the start of the current step, and the time elapsed before it."""

    boot_ns: int
    raw_ns: int
    passed_ns: int


class _Elapsed:
    """Elapsed time in ms, where each step is the smaller or larger of two clocks' increments.

    Comparing totals would not work: the clocks drift apart, and after a week their difference could
    hide a suspend.
    """

    def __init__(
        self,
        choose: Callable[[int, int], int],
        boot_ns: Callable[[], int],
        raw_ns: Callable[[], int],
    ) -> None:
        self._choose = choose
        self._boot_ns = boot_ns
        self._raw_ns = raw_ns
        # Several threads read the clock, and a signal handler may interrupt a reading. So the lock
        # is reentrant, and the step is replaced atomically.
        self._lock = threading.RLock()
        self._step = _Step(boot_ns(), raw_ns(), 0)

    def read_ms(self) -> int:
        with self._lock:
            step = self._step
            boot_ns, raw_ns = self._boot_ns(), self._raw_ns()
            since_ns = self._choose(boot_ns - step.boot_ns, raw_ns - step.raw_ns)
            if since_ns >= _STEP_NS:
                self._step = _Step(boot_ns, raw_ns, step.passed_ns + since_ns)
            return (step.passed_ns + since_ns) // 1_000_000


def monotonic_s() -> float:
    """For timeouts outside the lease logic. Takes no lock, so it is safe after a fork."""
    return _monotonic_ns() / 1e9


class SystemClock:
    """See `interfaces.Clock`. May be read in any thread."""

    def __init__(
        self, boot_ns: Callable[[], int] = _boot_ns, raw_ns: Callable[[], int] = _raw_ns
    ) -> None:
        self._node = _Elapsed(min, boot_ns, raw_ns)
        self._member = _Elapsed(max, boot_ns, raw_ns)

    def node_ms(self) -> NodeMs:
        return NodeMs(self._node.read_ms())

    def member_ms(self) -> MemberMs:
        return MemberMs(self._member.read_ms())

    engine_s = staticmethod(monotonic_s)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000


def steady_ns() -> tuple[int, int]:
    """The raw readings of CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW. They are the same in all
    processes of a machine, so they can express a shared deadline, which has passed when either
    clock reaches it."""
    return _boot_ns(), _raw_ns()


def device_clock_ns(file: int) -> int:
    """Reads the clock of an open PTP device; see FD_TO_CLOCKID in clock_gettime(2). Raises OSError
    for any other file."""
    return time.clock_gettime_ns((~file << 3) | 3)


def sleep(seconds: float) -> None:
    time.sleep(seconds)


def thread_cpu_s() -> float:
    return time.thread_time()


def process_cpu_s() -> float:
    """CPU time of this process so far."""
    return time.process_time()
