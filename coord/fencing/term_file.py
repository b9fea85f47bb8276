"""The highest term of each slot, shared by the worker processes of one service through a file.

A slot's record holds two terms: the highest seen, and the one whose requests may run. Two POSIX
record locks go with it. One protects the record. The other is held in shared mode by each process
that runs a request, so the running term changes only when that lock is free. The kernel releases
the locks of a worker that dies, and a forked child inherits none.
"""

import fcntl
import multiprocessing
import os
import stat
import struct
import tempfile
import threading
import weakref
from collections import Counter
from pathlib import Path
from typing import Final
from urllib.parse import quote

from coord.errors import StorageError
from coord.system.files import sync_path
from coord.system.process import process_stat

RECORD: Final = struct.Struct(">QQ")
RECORD_LOCK: Final = 0
RUNNING_LOCK: Final = 1
PF_FORKNOEXEC: Final = 0x40
"""Flag in /proc/PID/stat: the process was forked and has not called exec."""

MUTEX: Final = threading.RLock()
"""Record locks do not exclude threads. Reentrant, because a finalizer may end a request."""
os.register_at_fork(
    before=MUTEX.acquire, after_in_parent=MUTEX.release, after_in_child=MUTEX.release
)


class TermFile:
    """No method waits for another process."""

    def __init__(self, descriptor: int, private_to: int | None = None) -> None:
        self.private_to = private_to
        """For a file without a name: the process that created it. Only its forks share it."""
        self._descriptor = descriptor
        self._running: Counter[tuple[int, int]] = Counter()  # Requests by (process id, slot).
        weakref.finalize(self, os.close, descriptor).atexit = False

    def newest(self, slot: int) -> int:
        return self._read(slot)[0]

    def try_enter(self, slot: int, term: int) -> bool:
        """Records the term. Starts a request unless the term is stale or has to wait."""
        with MUTEX:
            if not self._lock(slot, RECORD_LOCK, fcntl.LOCK_EX):
                return False
            try:
                return self._enter(slot, term)
            finally:
                self._lock(slot, RECORD_LOCK, fcntl.LOCK_UN)

    def leave(self, slot: int) -> None:
        with MUTEX:
            key = os.getpid(), slot
            self._running[key] -= 1
            if self._running[key] <= 0:
                del self._running[key]
                self._lock(slot, RUNNING_LOCK, fcntl.LOCK_UN)

    def _enter(self, slot: int, term: int) -> bool:
        key = os.getpid(), slot
        newest, running = self._read(slot)
        if term < newest:
            return False
        if term > newest:
            self._write(slot, term, running)
        if term != running:
            if self._running[key] or not self._lock(slot, RUNNING_LOCK, fcntl.LOCK_EX):
                return False
            self._lock(slot, RUNNING_LOCK, fcntl.LOCK_UN)
            os.fsync(self._descriptor)
            self._write(slot, term, term)
        if not self._lock(slot, RUNNING_LOCK, fcntl.LOCK_SH):
            return False
        self._running[key] += 1
        return True

    def _read(self, slot: int) -> tuple[int, int]:
        record = os.pread(self._descriptor, RECORD.size, slot * RECORD.size)
        return RECORD.unpack(record.ljust(RECORD.size, b"\0"))

    def _write(self, slot: int, newest: int, running: int) -> None:
        os.pwrite(self._descriptor, RECORD.pack(newest, running), slot * RECORD.size)

    def _lock(self, slot: int, which: int, mode: int) -> bool:
        flags = mode if mode == fcntl.LOCK_UN else mode | fcntl.LOCK_NB
        try:
            fcntl.lockf(self._descriptor, flags, 1, slot * RECORD.size + which)
        except (BlockingIOError, PermissionError):
            return False
        return True


# Closing any descriptor of a file releases the process's locks on it, so each is opened once.
_opened: Final[dict[Path, TermFile]] = {}


def open_terms(group: str, directory: str | Path | None) -> TermFile:
    """The file in `directory`; without one, a file for the lifetime of this server."""
    name = f"{quote(group, safe='')}.terms"
    try:
        if directory is not None:
            return _open(Path(directory).resolve() / name)
        if (server := _server_id()) is not None:
            return _open(_runtime_directory() / f"{server}-{name}")
        with tempfile.TemporaryFile(dir=_volatile_directory()) as file:
            return TermFile(os.dup(file.fileno()), private_to=os.getpid())
    except OSError as error:
        raise StorageError(
            f"cannot store the terms of {group}: {error}; pass a writable `directory` to Fences"
        ) from error


def _open(path: Path) -> TermFile:
    with MUTEX:
        if path not in _opened or not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            _opened[path] = TermFile(os.open(path, os.O_RDWR | os.O_CREAT, 0o666))
            sync_path(path.parent)
        return _opened[path]


def _server_id() -> str | None:
    """Identifies the parent if this is a worker: forked, or started by `multiprocessing`."""
    # A spawned worker has its name while it imports the main module, but no parent_process() yet.
    worker = multiprocessing.current_process().name != "MainProcess"
    parent, started = os.getppid(), 0
    try:
        worker = worker or bool(process_stat().flags & PF_FORKNOEXEC)
        started = process_stat(parent).start_time
    except (FileNotFoundError, PermissionError):
        pass  # There is no /proc, or it hides other users' processes.
    return f"{parent}-{started}" if worker else None


def _volatile_directory() -> Path:
    # /dev/shm is writable in read-only containers, and files in it are not removed by age.
    return Path("/dev/shm" if os.access("/dev/shm", os.W_OK) else tempfile.gettempdir())


def _runtime_directory() -> Path:
    path = _volatile_directory() / f"coord-fences-{os.geteuid()}"
    path.mkdir(mode=0o700, exist_ok=True)
    found = path.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid() or found.st_mode & 0o022:
        raise PermissionError(f"{path} is not a private directory of this user")
    return path
