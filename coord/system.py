"""The real clock, random source and disk (see `coord.ports`), and other operating system services.

Only this module reads clocks or system randomness. Code that takes its ports as arguments can
therefore also run in the simulator.
"""

import errno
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
from coord.ports import MemberMs, NodeMs


def _clock_reader(*clocks: str) -> Callable[[], int]:
    """Returns a function that reads, in ns, the first of these clocks that the platform has."""
    for name in clocks:
        if hasattr(time, name):
            clock: int = getattr(time, name)
            return lambda: time.clock_gettime_ns(clock)
    return time.monotonic_ns


_boot_ns = _clock_reader("CLOCK_BOOTTIME", "CLOCK_MONOTONIC")
"""Keeps running during a suspend. NTP adjusts its rate."""
_raw_ns = _clock_reader("CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC")
"""Stops during a suspend. NTP does not adjust it."""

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


class SystemClock:
    """See `ports.Clock`. May be read in any thread."""

    def __init__(
        self, boot_ns: Callable[[], int] = _boot_ns, raw_ns: Callable[[], int] = _raw_ns
    ) -> None:
        self._node = _Elapsed(min, boot_ns, raw_ns)
        self._member = _Elapsed(max, boot_ns, raw_ns)

    def node_ms(self) -> NodeMs:
        return NodeMs(self._node.read_ms())

    def member_ms(self) -> MemberMs:
        return MemberMs(self._member.read_ms())

    def engine_s(self) -> float:
        return time.monotonic()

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


def process_start_time(pid: int | str = "self") -> int | None:
    """A process's start time in clock ticks since boot, which identifies it even if its PID is
    reused. None if the process does not exist or /proc is unavailable."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            # The second field, the program's name, may contain any character, including
            # parentheses.
            return int(file.read().rpartition(b")")[2].split()[19])
    except (OSError, IndexError, ValueError):
        return None


def resident_bytes() -> int:
    """The resident memory of this process, or 0 if /proc is unavailable."""
    try:
        with open("/proc/self/statm") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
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
"""The lock file. It contains the PID of the process that holds it, for error messages."""

RESERVE_BYTES = 16 << 20
"""Space that a node holds back for the time when its file system is full."""
RESERVE_FREE_MIN = 6 * RESERVE_BYTES
"""The reserve is taken only from this much free space, so that it does not make a disk low."""
RESERVE_STEP_BYTES = 64 << 10
"""The reserve is released in small steps, because another program may take what is left over."""
CREATE_BYTES = 2 << 20
"""More than a file system needs to create a file."""

_fdatasync: Callable[[int], None] = getattr(os, "fdatasync", os.fsync)


class ServiceManager:
    """Reports this process's state to systemd, if it runs under systemd. See sd_notify(3)."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "").replace("@", "\0", 1)
        timeout_us = environment.get("WATCHDOG_USEC", "")
        self.watchdog_s = int(timeout_us) / 2_000_000 if timeout_us.isdecimal() else None
        """How often to call `notify(WATCHDOG="1")`: half of systemd's watchdog timeout."""

    def notify(self, **fields: str) -> None:
        """Sends fields such as READY="1" or STATUS="...". Errors are ignored."""
        if not self._address:
            return
        message = "\n".join(f"{name}={value}" for name, value in fields.items())
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.setblocking(False)
            manager.sendto(message.encode(), self._address)


class SystemDisk:
    """See `ports.Disk`. Creates the directory if needed.

    Threads may work on different files concurrently. Files stay open, because opening one costs as
    much as a write.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        """Raises StorageError if the directory cannot be created or opened."""
        self.directory = os.path.abspath(os.fspath(directory))
        self._files: dict[str, int] = {}
        self._lock: int | None = None
        self._reserve: int | None = None
        self._reserved_bytes = 0
        self._reserve_lock = threading.Lock()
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
        file = self._create(name)
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[os.write(file, rest) :]
            except OSError as error:
                # Unlike a failed sync, a write without space leaves the file in a known state.
                full = error.errno in (errno.ENOSPC, errno.EDQUOT)
                if not full or not self._release_reserve(len(rest)):
                    raise

    def _create(self, name: str) -> int:
        """XFS needs space for a new file. A lack of inodes is the same error, and leaves space."""
        while True:
            try:
                return self._open(name, os.O_CREAT)
            except OSError as error:
                full = error.errno == errno.ENOSPC and self.free_bytes() < CREATE_BYTES
                if not full or not self._release_reserve(RESERVE_STEP_BYTES):
                    raise

    def keep_reserve(self) -> None:
        """From now on holds back RESERVE_BYTES for appends that find the file system full.

        The space belongs to a file without a name, which ends with the process. There is no reserve
        on a file system that cannot create one.
        """
        with suppress(OSError, AttributeError):
            flags = os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC
            self._reserve = os.open(self.directory, flags, 0o600)
        self._fill_reserve()

    def _fill_reserve(self) -> None:
        with self._reserve_lock:
            if self._reserve is None or self._reserved_bytes == RESERVE_BYTES:
                return
            if self.free_bytes() + self._reserved_bytes < RESERVE_FREE_MIN:
                return
            try:
                os.posix_fallocate(self._reserve, 0, RESERVE_BYTES)
            except OSError:  # A quota, for example. Do not try again at every sync.
                os.close(self._reserve)
                self._reserve = None
            else:
                self._reserved_bytes = RESERVE_BYTES

    def _release_reserve(self, needed_bytes: int) -> bool:
        """False if the write needs more than half of what is left: a large snapshot must not take
        the space of the journal."""
        with self._reserve_lock:
            if self._reserve is None or 2 * needed_bytes > self._reserved_bytes:
                return False
            self._reserved_bytes = max(0, self._reserved_bytes - needed_bytes - RESERVE_STEP_BYTES)
            os.ftruncate(self._reserve, self._reserved_bytes)
            return True

    def overwrite(self, name: str, data: bytes) -> None:
        file, done = self._open(name, os.O_CREAT, append=False), 0
        while done < len(data):
            done += os.pwrite(file, data[done:], done)

    def truncate(self, name: str, size: int) -> None:
        os.ftruncate(self._open(name), size)

    def sync(self, name: str) -> None:
        _fdatasync(self._open(name))
        self._fill_reserve()

    def rename(self, old: str, new: str) -> None:
        os.replace(self._path(old), self._path(new))
        self._close_file(new)
        if old in self._files:
            self._files[new] = self._files.pop(old)

    def remove(self, name: str) -> None:
        os.unlink(self._path(name))
        self._close_file(name)

    def sync_names(self) -> None:
        os.fsync(self._directory)

    def free_bytes(self) -> int:
        stats = os.fstatvfs(self._directory)
        return stats.f_bavail * stats.f_frsize

    def free_inodes(self) -> int | None:
        stats = os.fstatvfs(self._directory)
        return stats.f_favail if stats.f_files else None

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
        files += [file for file in (self._lock, self._reserve) if file is not None]
        self._lock = self._reserve = None
        self._directory = -1
        for file in files:
            with suppress(OSError):
                os.close(file)

    def _path(self, name: str) -> str:
        return os.path.join(self.directory, name)

    def _open(self, name: str, flags: int = 0, *, append: bool = True) -> int:
        file = self._files.get(name)
        if file is None:
            flags |= os.O_WRONLY | os.O_CLOEXEC | (os.O_APPEND if append else 0)
            file = self._files[name] = os.open(self._path(name), flags, 0o600)
        return file

    def _close_file(self, name: str) -> None:
        file = self._files.pop(name, None)
        if file is not None:
            os.close(file)


THREAD_START_TIMEOUT_S = 10
"""How long to wait for threads to start. It takes milliseconds, even on a busy machine."""


def start_thread_pool(count: int, name: str) -> ThreadPoolExecutor:
    """Returns a pool whose threads are all running, because starting them on demand could fail
    later. Raises Fatal if they cannot be started now.

    Python waits forever for a thread that the kernel created but that has no memory to run. If the
    main thread hangs like that, the process exits with a message on standard error.
    """
    pool, release = ThreadPoolExecutor(count, name), threading.Event()
    guarded = threading.current_thread() is threading.main_thread() and hasattr(signal, "SIGALRM")
    if guarded:
        before = signal.signal(signal.SIGALRM, _exit_without_thread)
        signal.alarm(THREAD_START_TIMEOUT_S)
    try:
        for _ in range(count):
            pool.submit(release.wait)
    except (RuntimeError, MemoryError) as error:
        raise Fatal(f"{NO_THREAD} ({error})") from error
    finally:
        release.set()
        if guarded:
            signal.alarm(0)
            signal.signal(signal.SIGALRM, before)
    return pool


NO_THREAD = (
    "this process can start no more threads: is there memory left, and what do ulimit -u, "
    "TasksMax or pids.max allow?"
)


def _exit_without_thread(*_: object) -> None:
    os.write(2, f"{NO_THREAD}\n".encode())
    os._exit(1)


def trim_memory() -> None:
    """Returns free heap memory to the system. The process would otherwise keep the peak of a large
    snapshot."""
    with suppress(Exception):  # Only glibc has it, and a sandbox may forbid what ctypes needs.
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)


def _sync_directory(path: str) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def thread_cpu_s() -> float:
    return time.thread_time()


def process_cpu_s() -> float:
    """CPU time of this process so far."""
    return time.process_time()
