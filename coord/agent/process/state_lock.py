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


async def lock_state_directory(folder: Path, timeout_ms: int, owner: int) -> int:
    """Makes the folder this agent's alone; returns the lock, a file to be kept open. `owner`: the
    process that lives as long as agents go on here.

    The last agent's guardian holds it until its program has ended, and is waited for. Raises
    StorageError if the folder cannot be used, or another agent lives.
    """
    try:
        os.makedirs(folder, mode=0o700, exist_ok=True)
        lock = os.open(folder / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise StorageError(
            f"the agent's state folder {folder} cannot be used: {error.strerror}. Make it writable "
            f"for this user, or name another one: [agent] state = ...",
            directory=folder,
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
                f"another agent (process {holder[0]}) runs with the state folder {folder}. Two "
                f"agents must not be one member: stop that one, or give this one an id of its own",
                directory=folder,
                pid=holder[0],
            )
        await asyncio.sleep(POLL_S)
    os.close(lock)
    raise StorageError(
        f"the program of the last agent in {folder} has not ended within {timeout_ms} ms; nothing "
        f"is started beside it",
        directory=folder,
    )
