"""The real disk: a node's data directory."""

import errno
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from coord.errors import StorageError
from coord.system.clock import monotonic_s
from coord.system.files import sync_path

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

CHECK_ALL_S = 0.25
"""Each sync checks that its own file is still in place. This often, it checks all files in use."""

_fdatasync: Callable[[int], None] = getattr(os, "fdatasync", os.fsync)


class _Expected(NamedTuple):
    size: int
    inode: tuple[int, int] | None = None
    """With its device. Only for an open file, whose writes would miss a copy in its place."""


class SystemDisk:
    """See `interfaces.Disk`. Creates the directory if needed.

    Threads may work on different files concurrently. Files stay open, because opening one costs as
    much as a write. Writes to a deleted or replaced file would then succeed, so `sync` fails if
    another program has done that to a file which this object has read or written.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        """Raises StorageError if the directory cannot be created or opened."""
        self.directory = os.path.abspath(os.fspath(directory))
        self._files: dict[str, int] = {}
        self._expected: dict[str, _Expected | None] = {}
        """None while a thread changes the file."""
        self._check_all_s = 0.0
        self._lock: int | None = None
        self._reserve: int | None = None
        self._reserved_bytes = 0
        self._reserve_lock = threading.Lock()
        self._measured: tuple[int, os.statvfs_result] | None = None
        """The thread and the result of the last `measure_space_for`."""
        try:
            if not os.path.isdir(self.directory):
                os.makedirs(self.directory, mode=0o700, exist_ok=True)
                sync_path(os.path.dirname(self.directory))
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
            data = file.read()
        self._expected.setdefault(name, _Expected(len(data)))
        return data

    def size(self, name: str) -> int:
        return os.stat(self._path(name)).st_size

    def append(self, name: str, data: bytes) -> None:
        file = self._create(name)
        before = self._begin_change(name)
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[os.write(file, rest) :]
            except OSError as error:
                # Unlike a failed sync, a write without space leaves the file in a known state.
                full = error.errno in (errno.ENOSPC, errno.EDQUOT)
                if not full or not self._release_reserve(len(rest)):
                    raise
        self._expected[name] = before and _Expected(before.size + len(data), before.inode)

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
        before = self._begin_change(name)
        while done < len(data):
            done += os.pwrite(file, data[done:], done)
        self._expected[name] = before and _Expected(max(before.size, done), before.inode)

    def truncate(self, name: str, size: int) -> None:
        file, before = self._open(name), self._begin_change(name)
        os.ftruncate(file, size)
        self._expected[name] = before and _Expected(size, before.inode)

    def sync(self, name: str) -> None:
        _fdatasync(self._open(name))
        if (now_s := monotonic_s()) < self._check_all_s:
            self._check(name)
        else:
            for other in self._expected.copy():
                self._check(other)
            self._check_all_s = now_s + CHECK_ALL_S
        self._fill_reserve()

    def _begin_change(self, name: str) -> _Expected | None:
        """If the change fails, the file is not checked any more."""
        before, self._expected[name] = self._expected.get(name), None
        return before

    def _check(self, name: str) -> None:
        if (expected := self._expected.get(name)) is None:
            return
        try:
            found = os.stat(self._path(name))
        except FileNotFoundError:
            what = "deleted or moved"
        else:
            same_file = expected.inode in (None, (found.st_dev, found.st_ino))
            if same_file and found.st_size == expected.size:
                return
            what = "replaced"
        if self._expected.get(name) is expected:
            raise OSError(f"{self._path(name)} was {what} while the node was running")

    def rename(self, old: str, new: str) -> None:
        moved, _ = self._begin_change(old), self._begin_change(new)
        os.replace(self._path(old), self._path(new))
        self._close_file(new)
        self._expected[new] = moved
        del self._expected[old]
        if old in self._files:
            self._files[new] = self._files.pop(old)

    def remove(self, name: str) -> None:
        self._expected.pop(name, None)
        os.unlink(self._path(name))
        self._close_file(name)

    def sync_names(self) -> None:
        os.fsync(self._directory)

    def measure_space_for(self, thread_id: int) -> None:
        """Measures the free space for that thread, which then never waits for it."""
        self._measured = (thread_id, os.fstatvfs(self._directory))

    def _space(self) -> "os.statvfs_result":
        if (measured := self._measured) and measured[0] == threading.get_ident():
            return measured[1]
        return os.fstatvfs(self._directory)

    def free_bytes(self) -> int:
        stats = self._space()
        return stats.f_bavail * stats.f_frsize

    def free_inodes(self) -> int | None:
        stats = self._space()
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
        return self.directory + os.sep + name

    def _open(self, name: str, flags: int = 0, *, append: bool = True) -> int:
        file = self._files.get(name)
        if file is None:
            flags |= os.O_WRONLY | os.O_CLOEXEC | (os.O_APPEND if append else 0)
            file = self._files[name] = os.open(self._path(name), flags, 0o600)
            found, read = os.fstat(file), self._expected.get(name)
            size = read.size if read else found.st_size
            self._expected[name] = _Expected(size, (found.st_dev, found.st_ino))
        return file

    def _close_file(self, name: str) -> None:
        file = self._files.pop(name, None)
        if file is not None:
            os.close(file)
