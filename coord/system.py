"""The real ports: this machine's clocks, dice and disk.

The only file that reads a clock, rolls dice or syncs a file. Whatever takes its ports as arguments
can therefore be run by the simulator too.
"""

import os
import random
import secrets
import signal
import socket
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple

from coord.errors import Fatal, StorageError


def _reader(*clocks: str) -> Callable[[], int]:
    """Reads, in ns, the first of these clocks that the platform has."""
    for name in clocks:
        if hasattr(time, name):
            clock: int = getattr(time, name)
            return lambda: time.clock_gettime_ns(clock)
    return time.monotonic_ns


_boot_ns = _reader("CLOCK_BOOTTIME", "CLOCK_MONOTONIC")
"""Goes on while the machine is suspended; its rate follows NTP's corrections."""
_raw_ns = _reader("CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC")
"""The bare oscillator: stands still in suspend, heeds no correction."""

_STEP_NS = 10_000_000
"""The two clocks are not read at the same instant. Were every reading a step of its own, these
microseconds would add up; over 10 ms they stay far below the drift that leases allow for."""


class _Step(NamedTuple):
    """Where the present step began on both clocks, and what had passed by then."""

    boot_ns: int
    raw_ns: int
    passed_ns: int


class _Elapsed:
    """Time since the start, in ms, each step of it judged by two clocks.

    Step by step, because the clocks drift apart: over a week their difference would hide a suspend.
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
        # Readers are in several threads, and a signal handler may read amid a reading: hence a lock
        # that may be taken twice, and a step that is replaced as a whole.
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


class SystemClock:
    """See `ports.Clock`. May be read in any thread."""

    def __init__(
        self, boot_ns: Callable[[], int] = _boot_ns, raw_ns: Callable[[], int] = _raw_ns
    ) -> None:
        self._node = _Elapsed(min, boot_ns, raw_ns)
        self._member = _Elapsed(max, boot_ns, raw_ns)

    def node_ms(self) -> int:
        return self._node.read_ms()

    def member_ms(self) -> int:
        return self._member.read_ms()

    def engine_s(self) -> float:
        return time.monotonic()

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000


def steady_ns() -> tuple[int, int]:
    """CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW as they are. All processes of this machine read the
    same, so one can tell another a deadline; it has passed when either clock shows it."""
    return _boot_ns(), _raw_ns()


def process_start_time(pid: int | str = "self") -> int | None:
    """When a process began, in the kernel's own ticks since boot: with it a pid names one process
    for ever. None if there is no such process (any more), or the system does not tell."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as told:
            # The second field, the program's name, may hold anything, also brackets.
            return int(told.read().rpartition(b")")[2].split()[19])
    except (OSError, IndexError, ValueError):
        return None


def resident_bytes() -> int:
    """Memory that this process has in use; 0 where the system does not tell."""
    try:
        with open("/proc/self/statm") as told:
            return int(told.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, IndexError, ValueError):
        return 0


def monotonic_s() -> float:
    """For timeouts outside the lease logic. Takes no lock, so it is safe after a fork."""
    return time.monotonic()


def sleep(seconds: float) -> None:
    time.sleep(seconds)


class SystemRandomSource:
    """See `ports.RandomSource`."""

    def fraction(self) -> float:
        return random.random()

    def token(self, size: int) -> bytes:
        return secrets.token_bytes(size)


LOCK = "lock"
"""Holds the pid of the process that has the directory, for whoever wonders."""

_fdatasync: Callable[[int], None] = getattr(os, "fdatasync", os.fsync)


class ServiceManager:
    """Tells systemd how this process does; without systemd, nobody. See sd_notify(3)."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "").replace("@", "\0", 1)
        watched_us = environment.get("WATCHDOG_USEC", "")
        self.watchdog_s = int(watched_us) / 2_000_000 if watched_us.isdecimal() else None
        """How often to `notify(WATCHDOG="1")`, at half the time after which systemd kills."""

    def notify(self, **facts: str) -> None:
        """Such as READY="1", STATUS="..."; never fails: that nobody listens harms nobody."""
        if not self._address:
            return
        message = "\n".join(f"{name}={value}" for name, value in facts.items())
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.setblocking(False)
            manager.sendto(message.encode(), self._address)


class SystemDisk:
    """See `ports.Disk`. Makes the directory if need be.

    Threads may work on different files at once. Files are opened once and stay open: opening
    costs as much as writing.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        """StorageError if the directory cannot be made or opened."""
        self.directory = os.path.abspath(os.fspath(directory))
        self._files: dict[str, int] = {}
        self._lock: int | None = None
        try:
            if not os.path.isdir(self.directory):
                os.makedirs(self.directory, mode=0o700, exist_ok=True)
                _sync_directory(os.path.dirname(self.directory))
            self._directory = os.open(self.directory, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            raise StorageError(
                f"the data directory {self.directory} cannot be opened: {error.strerror}. Make it "
                "writable for this user, or set storage.dir to another one",
                directory=self.directory,
            ) from error

    def names(self) -> list[str]:
        return sorted(name for name in os.listdir(self._directory) if name != LOCK)

    def read(self, name: str) -> bytes:
        with open(self._path(name), "rb") as file:
            return file.read()

    def size(self, name: str) -> int:
        return os.stat(self._path(name)).st_size

    def append(self, name: str, data: bytes) -> None:
        file = self._open(name, os.O_CREAT)
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(file, rest) :]

    def truncate(self, name: str, size: int) -> None:
        os.ftruncate(self._open(name), size)

    def sync(self, name: str) -> None:
        _fdatasync(self._open(name))

    def rename(self, old: str, new: str) -> None:
        os.replace(self._path(old), self._path(new))
        self._forget(new)
        if old in self._files:
            self._files[new] = self._files.pop(old)

    def remove(self, name: str) -> None:
        os.unlink(self._path(name))
        self._forget(name)

    def sync_names(self) -> None:
        os.fsync(self._directory)

    def free_bytes(self) -> int:
        room = os.fstatvfs(self._directory)
        return room.f_bavail * room.f_frsize

    def lock(self) -> None:
        import fcntl  # Not on Windows, where clients run too, but no nodes.

        if self._lock is not None:
            return
        lock = os.open(self._path(LOCK), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.read(lock, 32).decode(errors="replace").strip() or "unknown"
            os.close(lock)
            raise StorageError(
                f"the data directory {self.directory} is in use by process {holder}. Stop that one "
                "first, or give this node a directory of its own (storage.dir)",
                directory=self.directory,
                pid=holder,
            ) from None
        os.ftruncate(lock, 0)
        os.pwrite(lock, f"{os.getpid()}\n".encode(), 0)
        self._lock = lock

    def close(self) -> None:
        files = [*self._files.values(), self._directory]
        self._files.clear()
        if self._lock is not None:
            files.append(self._lock)
            self._lock = None
        self._directory = -1
        for file in files:
            with suppress(OSError):
                os.close(file)

    def _path(self, name: str) -> str:
        return os.path.join(self.directory, name)

    def _open(self, name: str, flags: int = 0) -> int:
        file = self._files.get(name)
        if file is None:
            flags |= os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC
            file = self._files[name] = os.open(self._path(name), flags, 0o600)
        return file

    def _forget(self, name: str) -> None:
        file = self._files.pop(name, None)
        if file is not None:
            os.close(file)


THREAD_S = 10
"""A thread begins within milliseconds, also on a busy machine."""


def start_thread_pool(count: int, name: str) -> ThreadPoolExecutor:
    """Threads that run from now on, not from when they are needed: then there may be no room for
    them. Raises Fatal if there is none now.

    Python waits for ever for a thread that the system made and that found no memory to begin. So a
    process whose main thread waits like that is ended, with a word on standard error.
    """
    pool, go = ThreadPoolExecutor(count, name), threading.Event()
    guarded = threading.current_thread() is threading.main_thread() and hasattr(signal, "SIGALRM")
    if guarded:
        before = signal.signal(signal.SIGALRM, _end_without_thread)
        signal.alarm(THREAD_S)
    try:
        for _ in range(count):
            pool.submit(go.wait)
    except (RuntimeError, MemoryError) as error:
        raise Fatal(f"{NO_THREAD} ({error})") from error
    finally:
        go.set()
        if guarded:
            signal.alarm(0)
            signal.signal(signal.SIGALRM, before)
    return pool


NO_THREAD = (
    "this process can start no more threads: is there memory left, and what do ulimit -u, "
    "TasksMax or pids.max allow?"
)


def _end_without_thread(*_: object) -> None:
    os.write(2, f"{NO_THREAD}\n".encode())
    os._exit(1)


def trim_memory() -> None:
    """Gives free memory back to the system: what a large snapshot took for a moment stays with the
    process otherwise."""
    with suppress(Exception):  # Only glibc has it, and a sandbox may forbid what ctypes needs.
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)


def _sync_directory(path: str) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def process_cpu_s() -> float:
    """CPU time of this process so far."""
    return time.process_time()
