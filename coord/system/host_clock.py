"""Finds and reads the clock that a virtual machine's host keeps, which runs on during a pause.

A reading leaves the guest, and can be slow or hang. So a thread makes the readings, and
`member_ms` only adds what they have shown.
"""

import os
import signal
import threading
from _queue import Empty, SimpleQueue  # gevent may have replaced that of `queue`.
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial

from coord.core import pauses
from coord.core.pauses import HostOffset
from coord.errors import InvalidArgument
from coord.interfaces import MemberMs
from coord.system.clock import SystemClock, device_clock_ns, steady_ns
from coord.system.threads import LastingThread

VARIABLE = "COORD_HOST_CLOCK"
RTC_FILE = "/sys/class/rtc/rtc0/since_epoch"
"""Unlike /dev/rtc0, every user can read it, and any number of processes at once."""
CPU_FILE = "/proc/cpuinfo"
SECOND_NS = 1_000_000_000
FIRST_READING_S = 1.0
"""How long the choice of a clock waits for it."""
FAST_NS = 40_000_000
"""The longest that `refresh` waits. It does not wait for a clock that was slower last time."""
SLOW_NS = 500_000_000
"""A slower reading is still used, but counts as a failure."""
FAILING_NS = 3 * SECOND_NS
"""Failures are reported when they have lasted this long."""
LATE_TICK_NS = 200_000_000
"""A clock whose tick is this late stands still. When it catches up, that is no pause."""
RENEW_NS = 100_000_000
"""A loss from this length on makes the members renew their leases at once."""
UNKNOWN_LEFT_MS = 2000
"""Assumed for a member without a lease, because an acknowledgement may be on its way."""


class HostClock:
    """The readings of one device, and whether it works. A subclass makes them."""

    def __init__(self, name: str, resolution_ns: int, boot_ns: Callable[[], int]) -> None:
        self.name = name
        self.on_reading: Callable[[HostOffset], object] = lambda reading: None
        self.error = ""
        """Why the last reading failed; empty if it did not."""
        self._resolution_ns, self._boot_ns = resolution_ns, boot_ns
        self._latest: tuple[int, HostOffset | None] = (0, None)
        self._shown = (-1, 0)
        """The last value, and when it was first seen."""
        self._began_ns: int | None = None
        self._took_ns = 0
        self._tried_since_ns: int | None = None
        """When the first reading after the last good one began."""

    def keep_reading(self) -> None:
        """Makes sure that readings are made, also in a forked process."""

    def refresh(self) -> None:
        """Has a reading made now, and waits for it if the device is fast."""

    def latest(self, since_ns: int = 0) -> HostOffset | None:
        """None unless a reading has succeeded that began at `since_ns` or later."""
        began_ns, reading = self._latest
        return reading if began_ns >= since_ns else None

    def lag_ms(self) -> int:
        """How long a pause takes to show, if `refresh` would not wait for that. Otherwise 0."""
        began_ns = self._began_ns
        took_ns = max(self._took_ns, 0 if began_ns is None else self._boot_ns() - began_ns)
        lag_ns = min(SLOW_NS, 2 * took_ns + pauses.READ_EVERY_NS)
        return lag_ns // 1_000_000 if took_ns >= FAST_NS else 0

    def failure(self) -> str:
        """Why pauses go unnoticed; empty unless the device keeps failing."""
        since_ns = self._tried_since_ns
        if since_ns is None or self._boot_ns() - since_ns < FAILING_NS:
            return ""
        return self.error or f"a reading takes more than {SLOW_NS // 1_000_000} ms"

    def begin_reading(self) -> int:
        began_ns = self._began_ns = self._boot_ns()
        if self._tried_since_ns is None:
            self._tried_since_ns = began_ns
        return began_ns

    def finish_reading(self, began_ns: int, read_ns: Callable[[], int]) -> None:
        """`read_ns` rounds down to the resolution. If it fails, the next good reading still shows
        all that was lost."""
        try:
            host_ns, ended_ns = read_ns(), self._boot_ns()
            if host_ns != self._shown[0]:
                self._shown = (host_ns, ended_ns)
            elif began_ns - self._shown[1] > self._resolution_ns + LATE_TICK_NS:
                raise ValueError("it stands still")
        except (OSError, ValueError) as error:
            self.error = str(error)
            return
        finally:
            self._took_ns, self._began_ns = self._boot_ns() - began_ns, None
        if self._took_ns <= SLOW_NS:
            self._tried_since_ns = None
        reading = HostOffset(host_ns - ended_ns, host_ns + self._resolution_ns - began_ns)
        self.error, self._latest = "", (began_ns, reading)
        self.on_reading(reading)


class DeviceClock(HostClock):
    """Reads "rtc" or a PTP device in a thread: regularly, or else only for `refresh`."""

    def __init__(self, name: str, *, regularly: bool) -> None:
        """Raises OSError. The file stays open, so that a process that has run out of descriptors is
        still protected."""
        super().__init__(name, SECOND_NS if name == "rtc" else 1, lambda: steady_ns()[0])
        flags = os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)
        self._open = partial(os.open, RTC_FILE if name == "rtc" else name, flags)
        self._file = self._open()
        self._regularly = regularly
        self._requests: SimpleQueue[threading.Event] = SimpleQueue()
        self._reader = LastingThread(self._run)
        self._reader_pid = 0
        """The process that last tried to start the reader."""
        self._retry_ns = 0
        self._closed = False

    def keep_reading(self) -> None:
        if self._reader.alive or self._closed or self._boot_ns() < self._retry_ns:
            return
        has_died, self._reader_pid = self._reader_pid == os.getpid(), os.getpid()
        self._requests = SimpleQueue()
        if not self._reader.keep_alive() or has_died:
            # Waiting for the device is better than missing a pause.
            self._retry_ns = self._boot_ns() + pauses.READ_EVERY_NS
            self.finish_reading(self.begin_reading(), self._read_ns)

    def refresh(self, timeout_s: float = FAST_NS / SECOND_NS) -> None:
        done, is_fast = threading.Event(), not self.lag_ms()
        self.keep_reading()
        if self._reader.alive and (is_fast or self._requests.empty()):
            self._requests.put(done)
            done.wait(timeout_s if is_fast else 0)
        self.keep_reading()  # A new reader may have died.

    def close(self) -> None:
        self._closed = True
        self._requests.put(threading.Event())
        os.close(self._file)

    def _run(self) -> None:
        if hasattr(signal, "pthread_sigmask"):  # Signals must interrupt the main thread.
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        interval_s = pauses.READ_EVERY_NS / SECOND_NS if self._regularly else None
        while True:
            done = None
            with suppress(Empty):
                done = self._requests.get(timeout=interval_s)
            if self._closed:
                return
            self.finish_reading(self.begin_reading(), self._read_ns)
            if done is not None:
                done.set()

    def _read_ns(self) -> int:
        with suppress(OSError, ValueError):
            return self._read_file(self._file)
        file = self._open()  # Its driver may have been loaded again, or a daemon closed all files.
        try:
            return self._read_file(file)
        finally:
            os.close(file)

    def _read_file(self, file: int) -> int:
        if self.name == "rtc":
            return int(os.pread(file, 32, 0)) * SECOND_NS
        return device_clock_ns(file)


@cache
def _open_on_demand(name: str) -> HostClock:
    return DeviceClock(name, regularly=False)


def read_host_clock(name: str, since_ns: int) -> HostOffset | None:
    """A reading that began at `since_ns` or later, if there is one. That of a slow device is
    returned by a later call."""
    try:
        clock = _open_on_demand(name)
    except OSError:
        return None
    clock.refresh()
    return clock.latest(since_ns)


class PauseMeter:
    """Adds up the time that this machine has lost. May be read in any thread."""

    def __init__(self, clock: HostClock) -> None:
        self.clock = clock
        self.counted: tuple[HostOffset | None, int] = (None, 0)
        """The host clock's offset, and the ns that were lost up to it."""
        self.leases: dict[Callable[[], int], Callable[[], object]] = {}
        """For each member: what returns the ms left on its lease, and what renews it. Both are
        called in the thread that reads."""
        clock.on_reading = self._count

    def lost_ms(self) -> int:
        self.clock.keep_reading()
        return self.counted[1] // 1_000_000

    def _count(self, reading: HostOffset) -> None:
        offset, total_ns = self.counted
        offset, lost_ns = (offset or reading).after(reading, self._least_left_ms)
        self.counted = (offset, total_ns + lost_ns)
        if lost_ns >= RENEW_NS:
            for renew in self.leases.copy().values():
                renew()

    def _least_left_ms(self) -> int:
        return min((left_ms() or UNKNOWN_LEFT_MS for left_ms in self.leases.copy()), default=0)


class MemberClock(SystemClock):
    """A clock whose `member_ms` includes the pauses that a host clock shows. See `member_clock`."""

    def __init__(self, host_clock: str, source: HostClock | None) -> None:
        super().__init__()
        self.host_clock = host_clock
        """As `Open.host_clock` in the API."""
        self.pauses = PauseMeter(source) if source else None

    def working_host_clock(self) -> str:
        return "none" if self.pauses and self.pauses.clock.failure() else self.host_clock

    def member_ms(self) -> MemberMs:
        return super().member_ms() + (self.pauses.lost_ms() if self.pauses else 0)


def member_clock(setting: str = "") -> MemberClock:
    """The clock that all members of this process with this `host_clock` setting share. Raises
    InvalidArgument if the setting names a host clock that cannot be read."""
    return _member_clock(setting or os.environ.get(VARIABLE, ""))


@cache
def _member_clock(name: str) -> MemberClock:
    if name == "off" or (not name and _is_physical()):
        return MemberClock(name or "physical", None)
    if name not in ("", "rtc") and not os.path.isabs(name):
        raise InvalidArgument(
            f'the host clock must be "rtc", "off" or the path of a PTP device such as "/dev/ptp0", '
            f'not "{name}"'
        )
    try:
        source = DeviceClock(name or "rtc", regularly=True)
        clock = MemberClock(source.name, source)
        source.refresh(FIRST_READING_S)
        if source.error:
            source.close()
            raise OSError(source.error)
    except OSError as error:
        if not name:
            return MemberClock("none", None)
        raise InvalidArgument(
            f"the host clock {RTC_FILE if name == 'rtc' else name} cannot be read ({error}): load "
            f'its driver and let this user read it, or choose another one, or "off"'
        ) from error
    return clock


def _is_physical() -> bool:
    """Only x86 processors tell. Any other machine may be a guest."""
    try:
        with open(CPU_FILE) as lines:
            flags = next((line for line in lines if line.startswith("flags")), "hypervisor")
    except OSError:
        return False
    return "hypervisor" not in flags.split()


if hasattr(os, "register_at_fork"):  # Another thread may hold a lock, and a daemon closes files.
    os.register_at_fork(after_in_child=_open_on_demand.cache_clear)
    os.register_at_fork(after_in_child=_member_clock.cache_clear)
