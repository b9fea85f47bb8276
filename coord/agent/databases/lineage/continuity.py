"""Evidence that a data directory is the one that the previous agent on this host left.

The agent keeps rewriting a file with the boot id, the file's inode and the time. A reboot changes
the boot id, and restoring files changes the inode or its change time. A file system that is rolled
back in place without a reboot goes unnoticed here; only the lineage record reveals that.
"""

import hashlib
import os
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.databases.storage.flags import Flag
from coord.system.process import boot_id
from coord.system.thread_pool import ThreadPool

TOLERANCE_NS: Final = 50_000_000
"""The allowed difference between the file's change time and the time stored in it."""
ATTEMPTS: Final = 3
"""On a busy host, more than that tolerance can pass between reading the time and writing it."""


def _identity(status: os.stat_result) -> str:
    # The digest that every release has stored in the file includes the newline.
    text = f"{boot_id()}\n {status.st_dev} {status.st_ino}"
    return hashlib.sha256(text.encode()).hexdigest()


def mark(data: Path) -> None:
    """Rewrites the file. After a failure, the next agent treats the data as unverified."""
    with suppress(OSError):
        access = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
        file = os.open(data / Flag.VERIFIED, access, 0o600)
        try:
            if os.fstat(file).st_nlink != 1:
                return
            # Backup tools that run as the server's user must be able to read it.
            os.fchown(file, data.stat().st_uid, -1)
            for _ in range(ATTEMPTS):
                status = os.fstat(file)
                os.pwrite(file, f"{_identity(status)} {status.st_ctime_ns:020}\n".encode(), 0)
                if os.fstat(file).st_ctime_ns - status.st_ctime_ns < TOLERANCE_NS:
                    return
        finally:
            os.close(file)


def clear(data: Path) -> None:
    with suppress(OSError):
        (data / Flag.VERIFIED).unlink()


def unchanged(data: Path) -> bool:
    try:
        identity, written = (data / Flag.VERIFIED).read_text().split()
        status = (data / Flag.VERIFIED).stat()
        recent = abs(status.st_ctime_ns - int(written)) < TOLERANCE_NS
        return recent and identity == _identity(status)
    except (OSError, ValueError):
        return False


class Marker:
    """Rewrites the file in the background, so that a busy disk does not delay the monitors."""

    def __init__(self, data: Path) -> None:
        self._data = data
        self._thread = ThreadPool(1, "continuity").started()
        self._writing: Future[None] | None = None
        """The last write. There is at most one at a time, and none is queued."""

    def mark(self) -> None:
        if self._writing is None or self._writing.done():
            self._writing = self._thread.submit(mark, self._data)

    def wait(self) -> None:
        """Blocks until no write is pending."""
        if self._writing is not None:
            self._writing.result()

    def clear(self) -> None:
        """Removes the marker after pending writes. Blocks."""
        self.wait()
        clear(self._data)
