"""Finds and reads the clock that a virtual machine's host keeps, which runs on during a pause."""

import os
import threading
from collections.abc import Callable
from functools import cache

from coord.core.pauses import HostOffset
from coord.errors import InvalidArgument
from coord.interfaces import MemberMs
from coord.system import SystemClock, device_clock_ns, steady_ns

VARIABLE = "COORD_HOST_CLOCK"
RTC_FILE = "/sys/class/rtc/rtc0/since_epoch"
"""Unlike /dev/rtc0, every user can read it, and any number of processes at once."""
CPU_FILE = "/proc/cpuinfo"
SECOND_NS = 1_000_000_000
READ_EVERY_NS = 50_000_000
"""A reading leaves the guest, so it is too slow for every call of `is_primary`."""


class HostClock:
    """One source. `read_ns` rounds down to `resolution_ns`, and may raise OSError or ValueError."""

    def __init__(
        self,
        name: str,
        read_ns: Callable[[], int],
        resolution_ns: int,
        boot_ns: Callable[[], int] = lambda: steady_ns()[0],
    ) -> None:
        self.name, self.boot_ns = name, boot_ns
        self._read_ns, self._resolution_ns = read_ns, resolution_ns

    def read(self) -> HostOffset | None:
        """None if it fails. The next good reading still shows all that was lost."""
        try:
            before_ns, host_ns, after_ns = self.boot_ns(), self._read_ns(), self.boot_ns()
        except (OSError, ValueError):
            return None
        return HostOffset(host_ns - after_ns, host_ns + self._resolution_ns - before_ns)


@cache
def open_host_clock(name: str) -> HostClock:
    """`name` is "rtc" or the path of a PTP device. Raises OSError or ValueError.

    The file stays open, so that a process that has run out of descriptors is still protected.
    """
    file = os.open(RTC_FILE if name == "rtc" else name, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0))

    def read_ns() -> int:
        return int(os.pread(file, 32, 0)) * SECOND_NS if name == "rtc" else device_clock_ns(file)

    try:
        read_ns()
    except (OSError, ValueError):
        os.close(file)
        raise
    return HostClock(name, read_ns, SECOND_NS if name == "rtc" else 1)


def read_host_clock(name: str) -> HostOffset | None:
    """None if it cannot be opened or read."""
    try:
        return open_host_clock(name).read()
    except (OSError, ValueError):
        return None


class PauseMeter:
    """Adds up the time that this machine has lost. May be read in any thread."""

    def __init__(self, clock: HostClock) -> None:
        self.clock = clock
        self.offset = clock.read()
        self._lost_ns = 0
        self._read_at_ns = clock.boot_ns()
        self._lock = threading.RLock()  # A signal handler may interrupt a reading.

    def lost_ms(self) -> int:
        if self.clock.boot_ns() - self._read_at_ns >= READ_EVERY_NS:
            self.update()
        return self._lost_ns // 1_000_000

    def update(self) -> None:
        """Reads the host clock now."""
        with self._lock:
            now_ns = self.clock.boot_ns()
            if reading := self.clock.read():
                offset, lost_ns = (self.offset or reading).after(reading)
                self._lost_ns += lost_ns
                self.offset = offset  # After the loss, for threads that take no lock.
            self._read_at_ns = now_ns


class MemberClock(SystemClock):
    """A clock whose `member_ms` includes the pauses that a host clock shows. See `member_clock`."""

    def __init__(self, host_clock: str, source: HostClock | None) -> None:
        super().__init__()
        self.host_clock = host_clock
        """As `Open.host_clock` in the API."""
        self.pauses = PauseMeter(source) if source else None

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
        return MemberClock(name or "rtc", open_host_clock(name or "rtc"))
    except (OSError, ValueError) as error:
        if not name:
            return MemberClock("none", None)
        raise InvalidArgument(
            f"the host clock {RTC_FILE if name == 'rtc' else name} cannot be read ({error}): load "
            f'its driver and let this user read it, or choose another one, or "off"'
        ) from error


def _is_physical() -> bool:
    """Only x86 processors tell. Any other machine may be a guest."""
    try:
        with open(CPU_FILE) as lines:
            flags = next((line for line in lines if line.startswith("flags")), "hypervisor")
    except OSError:
        return False
    return "hypervisor" not in flags.split()


if hasattr(os, "register_at_fork"):  # Another thread may hold a lock, and a daemon closes files.
    os.register_at_fork(after_in_child=open_host_clock.cache_clear)
    os.register_at_fork(after_in_child=_member_clock.cache_clear)
