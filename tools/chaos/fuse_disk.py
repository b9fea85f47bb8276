"""The simulator's MemoryDisk as a FUSE file system, for disk faults in real processes.

It can lose unsynced writes, be slow, hang, be full or fail. This module implements the protocol in
include/uapi/linux/fuse.h directly. It supports only what a node or an agent needs: one flat
directory without links or permissions, whose files are appended to, overwritten from their start,
truncated, renamed and removed.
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

from coord.interfaces import RandomSource
from tools.sim.env.disk import MemoryDisk

REQUEST = Struct("<IIQQ16x")
"""fuse_in_header: length, opcode, request ID, inode."""
REPLY = Struct("<IiQ")
"""fuse_out_header: length, error, request ID."""
ATTRIBUTES = Struct("<QQQ24x12xIIIII4x4x")
"""fuse_attr: inode, size, blocks, mode, links, user, group, device."""
ENTRY = Struct("<QQ24x")
"""fuse_entry_out: inode, generation. The cache timeouts are 0, because a file may be lost."""
OPEN_REPLY = Struct("<QI4x")
READ = Struct("<QQI")
SET_ATTRIBUTES = Struct("<I12xQ")
INIT_REPLY = Struct("<IIIIHHIIHH32x")
STATFS_REPLY = Struct("<QQQQQIII28x")
DIRECT_IO = 1
"""Bypass the page cache, so that reads return what the disk has."""
FUSE_MAX_PAGES, FATTR_SIZE = 1 << 22, 1 << 3
WRITE_BYTES_MAX = 1 << 20
BLOCK = 4096
ROOT_INODE = 1


class FuseDisk:
    """One host's disk. Faults may be set at any time."""

    def __init__(self, path: Path, capacity_bytes: int) -> None:
        """Mount the disk. Raises OSError if the kernel or this user's permissions prevent it."""
        self.memory = MemoryDisk(capacity_bytes)
        self.rename_ms = 0
        self._capacity_bytes = capacity_bytes
        self._names = {ROOT_INODE: ""}
        self._lock = threading.Lock()
        self._syncs_return = threading.Event()
        self._syncs_return.set()
        self._device = os.open("/dev/fuse", os.O_RDWR)
        user = f"user_id={os.getuid()},group_id={os.getgid()}"
        options = f"fd={self._device},rootmode=40000,{user}"
        mount = ("mount", "-i", "-t", "fuse", "-o", options, "drive", str(path))
        done = subprocess.run(mount, pass_fds=[self._device], capture_output=True, text=True)
        if done.returncode:
            raise OSError(done.stderr.strip())
        threading.Thread(target=self._serve, daemon=True).start()

    # ---- faults ----

    def lose_power(self, rng: RandomSource) -> None:
        """Lose a random part of what was not synced. No process may have a file open."""
        with self._lock:
            self.memory.crash(rng)

    def fill(self, leave_bytes: int = 0) -> None:
        with self._lock:
            self.memory.capacity_bytes -= self.memory.free_bytes() - leave_bytes

    def hang(self) -> None:
        """The next fsync, and every request after it, waits for `repair`."""
        self._syncs_return.clear()

    def repair(self) -> None:
        """Remove all faults."""
        self.memory.capacity_bytes, self.memory.sync_ms = self._capacity_bytes, 0
        self.rename_ms = 0
        self.memory.failing.clear()
        self._syncs_return.set()

    # ---- the kernel's requests ----

    def _serve(self) -> None:
        while True:
            try:
                request = os.read(self._device, WRITE_BYTES_MAX + BLOCK)
            except InterruptedError:
                continue
            except OSError:
                return  # Unmounted.
            _, operation, number, inode = REQUEST.unpack_from(request)
            reply, error = b"", 0
            handler = OPERATIONS.get(operation)
            try:
                with self._lock:
                    if handler is None:
                        raise OSError(errno.ENOSYS, "")
                    reply = handler(self, inode, request[REQUEST.size :])
            except OSError as failure:
                error = failure.errno or errno.EIO
            except KeyError:  # The file was removed or replaced while it was open.
                error = errno.ENOENT
            if operation in WITHOUT_REPLY:
                continue
            if operation == FSYNC:
                time.sleep(self.memory.sync_ms / 1000)
                self._syncs_return.wait()
            elif operation in (RENAME, RENAME_2):
                time.sleep(self.rename_ms / 1000)
            with suppress(FileNotFoundError):  # The calling process was killed meanwhile.
                head = REPLY.pack(REPLY.size + len(reply), -error, number)
                os.write(self._device, head + reply)

    def _get_inode(self, name: str) -> int:
        for number, other in self._names.items():
            if other == name:
                return number
        number = max(self._names) + 1
        self._names[number] = name
        return number

    def _attributes(self, inode: int) -> bytes:
        if inode == ROOT_INODE:
            mode, size = stat.S_IFDIR | 0o700, 0
        else:
            mode, size = stat.S_IFREG | 0o600, self.memory.size(self._names[inode])
        blocks = -(-size // 512)
        return ATTRIBUTES.pack(inode, size, blocks, mode, 1, os.getuid(), os.getgid(), 0)

    def _init(self, inode: int, data: bytes) -> bytes:
        major, minor, readahead, _ = Struct("<IIII").unpack_from(data)
        pages = WRITE_BYTES_MAX // BLOCK
        return INIT_REPLY.pack(
            major, min(minor, 31), readahead, FUSE_MAX_PAGES, 8, 8, WRITE_BYTES_MAX, 1, pages, 0
        )

    def _lookup(self, inode: int, data: bytes) -> bytes:
        name = decode_name(data)
        self.memory.size(name)
        found = self._get_inode(name)
        return ENTRY.pack(found, 0) + self._attributes(found)

    def _getattr(self, inode: int, data: bytes) -> bytes:
        return bytes(16) + self._attributes(inode)

    def _setattr(self, inode: int, data: bytes) -> bytes:
        valid, size = SET_ATTRIBUTES.unpack_from(data)
        if valid & FATTR_SIZE:
            self.memory.truncate(self._names[inode], size)
        return self._getattr(inode, data)

    def _open(self, inode: int, data: bytes) -> bytes:
        return OPEN_REPLY.pack(0, DIRECT_IO)

    def _create(self, inode: int, data: bytes) -> bytes:
        self.memory.append(decode_name(data[16:]), b"")
        return self._lookup(inode, data[16:]) + OPEN_REPLY.pack(0, DIRECT_IO)

    def _read(self, inode: int, data: bytes) -> bytes:
        _, offset, size = READ.unpack_from(data)
        return self.memory.read(self._names[inode])[offset : offset + size]

    def _write(self, inode: int, data: bytes) -> bytes:
        _, offset, size = READ.unpack_from(data)
        write = self.memory.append if offset else self.memory.overwrite
        write(self._names[inode], data[40 : 40 + size])
        return Struct("<I4x").pack(size)

    def _fsync(self, inode: int, data: bytes) -> bytes:
        if inode in self._names:
            self.memory.sync(self._names[inode])
        return b""

    def _fsyncdir(self, inode: int, data: bytes) -> bytes:
        self.memory.sync_names()
        return b""

    def _rename(self, inode: int, data: bytes) -> bytes:
        old, new = map(bytes.decode, data[8:].split(b"\0")[:2])
        self.memory.rename(old, new)
        moved = self._get_inode(old)
        self._names = {number: name for number, name in self._names.items() if name != new}
        self._names[moved] = new
        return b""

    def _rename_2(self, inode: int, data: bytes) -> bytes:
        return self._rename(inode, data[8:])

    def _unlink(self, inode: int, data: bytes) -> bytes:
        name = decode_name(data)
        self.memory.remove(name)
        self._names = {number: other for number, other in self._names.items() if other != name}
        return b""

    def _readdir(self, inode: int, data: bytes) -> bytes:
        _, offset, size = READ.unpack_from(data)
        entries = b""
        for position, name in enumerate(self.memory.names()[offset:], offset + 1):
            entry = (
                Struct("<QQII").pack(self._get_inode(name), position, len(name), 8) + name.encode()
            )
            entry += bytes(-len(entry) % 8)
            if len(entries) + len(entry) > size:
                break
            entries += entry
        return entries

    def _statfs(self, inode: int, data: bytes) -> bytes:
        free = self.memory.free_bytes() // BLOCK
        return STATFS_REPLY.pack(
            self.memory.capacity_bytes // BLOCK, free, free, 0, 0, BLOCK, 255, BLOCK
        )

    def _ignore(self, inode: int, data: bytes) -> bytes:
        return b""


def decode_name(data: bytes) -> str:
    return data.partition(b"\0")[0].decode()


RENAME, FSYNC, RENAME_2 = 12, 20, 45
WITHOUT_REPLY = (2, 36, 42)
"""FORGET, INTERRUPT and BATCH_FORGET get no reply."""
OPERATIONS: dict[int, Callable[[FuseDisk, int, bytes], bytes]] = {
    1: FuseDisk._lookup,
    2: FuseDisk._ignore,
    3: FuseDisk._getattr,
    4: FuseDisk._setattr,
    10: FuseDisk._unlink,
    RENAME: FuseDisk._rename,
    14: FuseDisk._open,
    15: FuseDisk._read,
    16: FuseDisk._write,
    17: FuseDisk._statfs,
    18: FuseDisk._ignore,
    FSYNC: FuseDisk._fsync,
    25: FuseDisk._ignore,
    26: FuseDisk._init,
    27: FuseDisk._open,
    28: FuseDisk._readdir,
    29: FuseDisk._ignore,
    30: FuseDisk._fsyncdir,
    35: FuseDisk._create,
    36: FuseDisk._ignore,
    42: FuseDisk._ignore,
    RENAME_2: FuseDisk._rename_2,
}
