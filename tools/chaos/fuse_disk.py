"""The simulator's disk behind a mount point: real programs write to it, and it forgets what they
did not sync, is slow or full or broken, as it is told to.

It speaks the kernel's own protocol for file systems in programs (FUSE; the messages are those of
include/uapi/linux/fuse.h). One flat directory, no links, no rights; files only grow, are cut,
renamed and removed: that is all that a node or an agent does with its disk.
"""

import errno
import os
import stat
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from struct import Struct

from coord.ports import RandomSource
from coord.sim.env.disk import MemoryDisk

REQUEST = Struct("<IIQQ16x")
"""Length, operation, number, file."""
ANSWER = Struct("<IiQ")
"""Length, error, the request's number."""
ATTRIBUTES = Struct("<QQQ24x12xIIIII4x4x")
"""File, size, blocks, mode, links, user, group, device."""
ENTRY = Struct("<QQ24x")
"""File, generation. Nothing is to be remembered: the disk may forget it."""
OPENED = Struct("<QI4x")
READ = Struct("<QQI")
SET_ATTRIBUTES = Struct("<I12xQ")
STARTED = Struct("<IIIIHHIIHH32x")
ROOM = Struct("<QQQQQIII28x")
DIRECT_IO = 1
"""Programs read what is there, not what the kernel has kept."""
MANY_PAGES, SIZE_GIVEN = 1 << 22, 1 << 3
MOST_BYTES = 1 << 20
BLOCK = 4096
ROOT = 1


class Drive:
    """One host's disk. Its faults may be set at any time."""

    def __init__(self, place: Path, capacity_bytes: int) -> None:
        """Raises OSError where the kernel, or this user's rights, do not allow it."""
        self.disk = MemoryDisk(capacity_bytes)
        self.rename_ms = 0
        self._capacity_bytes = capacity_bytes
        self._names = {ROOT: ""}
        self._turn = threading.Lock()
        self._kernel = os.open("/dev/fuse", os.O_RDWR)
        user = f"user_id={os.getuid()},group_id={os.getgid()}"
        options = f"fd={self._kernel},rootmode=40000,{user}"
        mount = ("mount", "-i", "-t", "fuse", "-o", options, "drive", str(place))
        done = subprocess.run(mount, pass_fds=[self._kernel], capture_output=True, text=True)
        if done.returncode:
            raise OSError(done.stderr.strip())
        threading.Thread(target=self._serve, daemon=True).start()

    # ---- faults ----

    def lose_power(self, rng: RandomSource) -> None:
        """What was not synced is as chance wants it. Nobody may have a file open."""
        with self._turn:
            self.disk.crash(rng)

    def fill(self) -> None:
        with self._turn:
            self.disk.capacity_bytes -= self.disk.free_bytes()

    def mend(self) -> None:
        """No fault any more."""
        self.disk.capacity_bytes, self.disk.sync_ms = self._capacity_bytes, 0
        self.rename_ms = 0
        self.disk.failing.clear()

    # ---- the kernel's requests ----

    def _serve(self) -> None:
        while True:
            try:
                request = os.read(self._kernel, MOST_BYTES + BLOCK)
            except InterruptedError:
                continue
            except OSError:
                return  # Unmounted.
            _, operation, number, file = REQUEST.unpack_from(request)
            answer, error = b"", 0
            work = OPERATIONS.get(operation)
            try:
                with self._turn:
                    if work is None:
                        raise OSError(errno.ENOSYS, "")
                    answer = work(self, file, request[REQUEST.size :])
            except OSError as failure:
                error = failure.errno or errno.EIO
            except KeyError:  # The file was removed or replaced while it was open.
                error = errno.ENOENT
            if operation in UNANSWERED:
                continue
            if operation == FSYNC:
                time.sleep(self.disk.sync_ms / 1000)
            elif operation in (RENAME, RENAME_2):
                time.sleep(self.rename_ms / 1000)
            with suppress(FileNotFoundError):  # Whoever asked was killed meanwhile.
                head = ANSWER.pack(ANSWER.size + len(answer), -error, number)
                os.write(self._kernel, head + answer)

    def _number(self, name: str) -> int:
        for number, known in self._names.items():
            if known == name:
                return number
        number = max(self._names) + 1
        self._names[number] = name
        return number

    def _attributes(self, file: int) -> bytes:
        if file == ROOT:
            mode, size = stat.S_IFDIR | 0o700, 0
        else:
            mode, size = stat.S_IFREG | 0o600, self.disk.size(self._names[file])
        blocks = -(-size // 512)
        return ATTRIBUTES.pack(file, size, blocks, mode, 1, os.getuid(), os.getgid(), 0)

    def _start(self, file: int, data: bytes) -> bytes:
        major, minor, ahead, _ = Struct("<IIII").unpack_from(data)
        pages = MOST_BYTES // BLOCK
        return STARTED.pack(major, min(minor, 31), ahead, MANY_PAGES, 8, 8, MOST_BYTES, 1, pages, 0)

    def _look_up(self, file: int, data: bytes) -> bytes:
        name = text(data)
        self.disk.size(name)
        found = self._number(name)
        return ENTRY.pack(found, 0) + self._attributes(found)

    def _tell(self, file: int, data: bytes) -> bytes:
        return bytes(16) + self._attributes(file)

    def _set(self, file: int, data: bytes) -> bytes:
        valid, size = SET_ATTRIBUTES.unpack_from(data)
        if valid & SIZE_GIVEN:
            self.disk.truncate(self._names[file], size)
        return self._tell(file, data)

    def _open(self, file: int, data: bytes) -> bytes:
        return OPENED.pack(0, DIRECT_IO)

    def _create(self, file: int, data: bytes) -> bytes:
        self.disk.append(text(data[16:]), b"")
        return self._look_up(file, data[16:]) + OPENED.pack(0, DIRECT_IO)

    def _read(self, file: int, data: bytes) -> bytes:
        _, offset, size = READ.unpack_from(data)
        return self.disk.read(self._names[file])[offset : offset + size]

    def _write(self, file: int, data: bytes) -> bytes:
        _, _, size = READ.unpack_from(data)
        self.disk.append(self._names[file], data[40 : 40 + size])
        return Struct("<I4x").pack(size)

    def _sync(self, file: int, data: bytes) -> bytes:
        if file in self._names:
            self.disk.sync(self._names[file])
        return b""

    def _sync_names(self, file: int, data: bytes) -> bytes:
        self.disk.sync_names()
        return b""

    def _rename(self, file: int, data: bytes) -> bytes:
        old, new = map(bytes.decode, data[8:].split(b"\0")[:2])
        self.disk.rename(old, new)
        moved = self._number(old)
        self._names = {number: name for number, name in self._names.items() if name != new}
        self._names[moved] = new
        return b""

    def _rename_2(self, file: int, data: bytes) -> bytes:
        return self._rename(file, data[8:])

    def _remove(self, file: int, data: bytes) -> bytes:
        name = text(data)
        self.disk.remove(name)
        self._names = {number: known for number, known in self._names.items() if known != name}
        return b""

    def _list(self, file: int, data: bytes) -> bytes:
        _, offset, size = READ.unpack_from(data)
        entries = b""
        for place, name in enumerate(self.disk.names()[offset:], offset + 1):
            entry = Struct("<QQII").pack(self._number(name), place, len(name), 8) + name.encode()
            entry += bytes(-len(entry) % 8)
            if len(entries) + len(entry) > size:
                break
            entries += entry
        return entries

    def _room(self, file: int, data: bytes) -> bytes:
        free = self.disk.free_bytes() // BLOCK
        return ROOM.pack(self.disk.capacity_bytes // BLOCK, free, free, 0, 0, BLOCK, 255, BLOCK)

    def _nothing(self, file: int, data: bytes) -> bytes:
        return b""


def text(data: bytes) -> str:
    return data.partition(b"\0")[0].decode()


RENAME, FSYNC, RENAME_2 = 12, 20, 45
UNANSWERED = (2, 36, 42)
"""The kernel forgets files, or gives a request up."""
OPERATIONS: dict[int, Callable[[Drive, int, bytes], bytes]] = {
    1: Drive._look_up,
    2: Drive._nothing,
    3: Drive._tell,
    4: Drive._set,
    10: Drive._remove,
    RENAME: Drive._rename,
    14: Drive._open,
    15: Drive._read,
    16: Drive._write,
    17: Drive._room,
    18: Drive._nothing,
    FSYNC: Drive._sync,
    25: Drive._nothing,
    26: Drive._start,
    27: Drive._open,
    28: Drive._list,
    29: Drive._nothing,
    30: Drive._sync_names,
    35: Drive._create,
    36: Drive._nothing,
    42: Drive._nothing,
    RENAME_2: Drive._rename_2,
}
