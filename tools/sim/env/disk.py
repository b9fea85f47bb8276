"""An in-memory disk with power loss, torn writes, I/O errors and bit flips.

It gives the guarantees of `coord.interfaces.Disk` and no more. After a power loss, unsynced changes
survive at random: appended bytes may be missing, truncated or have holes, overwritten bytes may be
old, new or neither, and each creation, rename or removal is kept or lost independently of the
others.
"""

import errno
from collections.abc import Callable
from dataclasses import dataclass, field

from coord.errors import StorageError
from coord.interfaces import RandomSource

SECTOR_BYTES = 512
"""Disks write whole sectors in any order, so the holes in a torn write have this size."""


class PowerLoss(BaseException):
    """Power failed during a disk operation (see `cut_power_after`). Call `crash` next.

    Not an `Exception`, so that the code under test cannot handle it.
    """


@dataclass(slots=True, eq=False)
class _File:
    data: bytearray = field(default_factory=bytearray)
    synced: int = 0
    """The length of the prefix that survives a power loss."""
    cut: bytes = b""
    """Synced bytes removed by a truncation that is not synced yet. They may reappear."""
    overwritten: bytes = b""
    """The synced start of the file, if it was overwritten since."""


@dataclass(frozen=True, slots=True)
class _NameChange:
    """A directory change: `new` points to `file` (None: deleted), and `old` is unlinked."""

    new: str
    file: _File | None
    old: str = ""


class MemoryDisk:
    """Implements `coord.interfaces.Disk`. Faults are attributes that may be set at any time."""

    def __init__(self, capacity_bytes: int = 1 << 40) -> None:
        self.capacity_bytes = capacity_bytes
        """Appends beyond it write what still fits and fail with ENOSPC."""
        self.failing: set[str] = set()
        """Names of operations ("append", "sync", "read", ...) that fail with EIO."""
        self.sync_ms = 0
        """How long a sync takes. The disk has no clock: the caller has to apply the delay."""
        self.before: Callable[[str, str], None] | None = None
        """Called with (operation, file name) before each operation that changes something or makes
        it durable. May raise."""
        self.in_use = False
        """Another process holds the directory lock."""
        self._names: dict[str, _File] = {}
        self._durable_names: dict[str, _File] = {}
        self._changes: list[_NameChange] = []
        self._operations_left: int | None = None

    def names(self) -> list[str]:
        return sorted(self._names)

    def read(self, name: str) -> bytes:
        if "read" in self.failing:
            raise OSError(errno.EIO, "Input/output error", name)
        return bytes(self._file(name).data)

    def size(self, name: str) -> int:
        return len(self._file(name).data)

    def append(self, name: str, data: bytes) -> None:
        self._enter("append", name)
        self._write(name, data, len(self._create(name).data))

    def overwrite(self, name: str, data: bytes) -> None:
        self._enter("overwrite", name)
        file = self._create(name)
        file.overwritten += file.data[len(file.overwritten) : min(len(data), file.synced)]
        self._write(name, data, 0)

    def _create(self, name: str) -> _File:
        if name not in self._names:
            self._change(_NameChange(name, _File()))
        return self._names[name]

    def _write(self, name: str, data: bytes, offset: int) -> None:
        file = self._names[name]
        fitting = data[: len(file.data) - offset + self.free_bytes()]
        file.data[offset : offset + len(fitting)] = fitting
        if len(fitting) < len(data):
            raise OSError(errno.ENOSPC, "No space left on device", name)

    def truncate(self, name: str, size: int) -> None:
        self._enter("truncate", name)
        file = self._file(name)
        if size < file.synced:
            file.cut = bytes(file.data[size : file.synced]) + file.cut
            file.synced = size
        del file.data[size:]

    def sync(self, name: str) -> None:
        self._enter("sync", name)
        file = self._file(name)
        file.synced = len(file.data)
        file.cut = file.overwritten = b""

    def rename(self, old: str, new: str) -> None:
        self._enter("rename", old)
        self._change(_NameChange(new, self._file(old), old))

    def remove(self, name: str) -> None:
        self._enter("remove", name)
        self._file(name)
        self._change(_NameChange(name, None))

    def sync_names(self) -> None:
        self._enter("sync_names", "")
        self._durable_names = dict(self._names)
        self._changes.clear()

    def free_bytes(self) -> int:
        return max(0, self.capacity_bytes - sum(len(file.data) for file in self._names.values()))

    def free_inodes(self) -> int | None:
        return None

    def lock(self) -> None:
        if self.in_use:
            raise StorageError("the data directory is in use by another process")

    def close(self) -> None:
        """Also models a killed process: everything that was written is still there."""
        self._operations_left = None

    def cut_power_after(self, operations: int | None) -> None:
        """Allows this many more modifying operations; the next raises PowerLoss. None cancels."""
        self._operations_left = operations

    def crash(self, rng: RandomSource) -> None:
        """Power loss and reboot. `rng` decides which unsynced changes survive."""
        names = dict(self._durable_names)
        for change in self._changes:
            if rng.fraction() < 0.5:
                _apply(change, names)
        for file in dict.fromkeys(names[name] for name in sorted(names)):
            _tear(file, rng)
        self._names = names
        self._durable_names = dict(names)
        self._changes.clear()
        self._operations_left = None

    def copy(self) -> "MemoryDisk":
        """Returns a fully synced copy, like a virtual machine snapshot."""
        copied = MemoryDisk(self.capacity_bytes)
        copied._names = {
            name: _File(bytearray(file.data), len(file.data)) for name, file in self._names.items()
        }
        copied._durable_names = dict(copied._names)
        return copied

    def flip(self, name: str, offset: int, mask: int = 1) -> None:
        """Corrupts one byte (bit rot)."""
        self._file(name).data[offset] ^= mask

    def replace(self, name: str, data: bytes) -> None:
        """Damages a file: it durably has this content."""
        file = self._file(name)
        file.data, file.synced = bytearray(data), len(data)
        file.cut = file.overwritten = b""

    def _enter(self, operation: str, name: str) -> None:
        if self.before is not None:
            self.before(operation, name)
        if self._operations_left is not None:
            self._operations_left -= 1
            if self._operations_left < 0:
                raise PowerLoss
        if operation in self.failing:
            raise OSError(errno.EIO, "Input/output error", name)

    def _file(self, name: str) -> _File:
        try:
            return self._names[name]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "No such file", name) from None

    def _change(self, change: _NameChange) -> None:
        self._changes.append(change)
        _apply(change, self._names)


def _apply(change: _NameChange, names: dict[str, _File]) -> None:
    if change.old:
        if names.get(change.old) is not change.file:
            return  # The creation that this rename builds on was itself lost.
        del names[change.old]
    if change.file is None:
        names.pop(change.new, None)
    else:
        names[change.new] = change.file


def _tear(file: _File, rng: RandomSource) -> None:
    if old := file.overwritten:
        new = bytes(file.data[: len(old)])
        file.data[: len(old)] = (old, new, bytes(len(old)))[int(rng.fraction() * 3)]
    if file.cut and rng.fraction() < 0.5:
        file.data[file.synced :] = file.cut
        file.synced = len(file.data)
    unsynced = len(file.data) - file.synced
    if unsynced:
        outcome = rng.fraction()
        if outcome < 0.5:  # A prefix, often none of it.
            del file.data[file.synced + int(unsynced * max(0.0, outcome * 3 - 0.5)) :]
        elif outcome < 0.8:  # The length is right, but some sectors never arrived.
            start = file.synced
            while start < len(file.data):
                end = min(len(file.data), (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
                if rng.fraction() < 0.5:
                    file.data[start:end] = bytes(end - start)
                start = end
    file.synced = len(file.data)
    file.cut = file.overwritten = b""
