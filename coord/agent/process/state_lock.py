"""The lock that gives one agent exclusive use of a state directory."""

import asyncio
import fcntl
import os
from contextlib import suppress
from pathlib import Path

from coord.errors import StorageError
from coord.system import process_start_time

LOCK_FILE = "lock"
POLL_S = 0.02


async def lock_state_directory(directory: Path, timeout_ms: int, owner: int) -> int:
    """Acquires the lock and returns its descriptor, which must stay open.

    `owner` is the pid of the parent, which outlives individual agents. A previous guardian holds
    the lock until its program has exited, so this waits for up to `timeout_ms`. Raises StorageError
    if the directory is unusable, another agent is running, or the wait times out.
    """
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        lock = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise StorageError(
            f"cannot use the state directory {directory}: {error.strerror}. Make it writable "
            f"for this user, or change [agent] state",
            directory=directory,
        ) from None
    for _ in range(int(timeout_ms / 1000 / POLL_S) + 1):
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            with suppress(OSError):  # Only for the message below; the disk may be full.
                os.ftruncate(lock, 0)
                os.pwrite(lock, f"{owner} {process_start_time(owner) or 0}".encode(), 0)
            return lock
        holder = os.pread(lock, 64, 0).decode(errors="replace").split()
        if len(holder) == 2 and str(process_start_time(holder[0])) == holder[1]:
            os.close(lock)
            raise StorageError(
                f"another agent (process {holder[0]}) uses the state directory {directory}. Two "
                f"agents cannot run the same member: stop that one, or give this one another id",
                directory=directory,
                pid=holder[0],
            )
        await asyncio.sleep(POLL_S)
    os.close(lock)
    raise StorageError(
        f"the previous agent's program in {directory} has not exited within {timeout_ms} ms, so "
        f"nothing was started. Stop it, then start the agent again",
        directory=directory,
    )
