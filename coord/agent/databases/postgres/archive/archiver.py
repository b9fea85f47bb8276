"""Signals the server's archiver process, for which PostgreSQL has no SQL function."""

import asyncio
import logging
import os
import signal
from contextlib import suppress
from typing import Final

from coord.agent.databases.postgres.server.local import Server, postmaster_pid
from coord.agent.databases.postgres.server.processes import ARCHIVER, WAL_SENDER, children
from coord.errors import StorageError

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.1
FINISH_S: Final = 1.0
"""For this long after the shutdown checkpoint, the archiver may begin further files."""
ABORT_S: Final = 4.0
"""How much longer it may take for the last. An aborted command may leave half a file."""


def wake(server: Server) -> None:
    """Otherwise it looks for new marks only once a minute."""
    _signal(server, signal.SIGUSR1)


async def limit_shutdown(server: Server, *, failing: bool) -> None:
    """A shutdown waits until all WAL is archived, and the successor waits for the shutdown. This
    leaves to the successor what cannot be archived at once. Returns when the server has exited."""
    postmaster = postmaster_pid(server.data)
    if failing:  # It would try the same file for some seconds.
        _signal(server, signal.SIGTERM)
    with suppress(StorageError):
        while postmaster_pid(server.data) == postmaster != 0:
            await asyncio.sleep(POLL_S)
            if (control := server.control()) and control.clean:
                break
    await asyncio.sleep(FINISH_S)
    if postmaster_pid(server.data) == postmaster:
        _signal(server, signal.SIGTERM)  # It finishes the current file.
        await asyncio.sleep(ABORT_S)
    while postmaster_pid(server.data) == postmaster and children(postmaster, ARCHIVER):
        if not children(postmaster, WAL_SENDER):  # The standbys have all WAL.
            log.warning("archiving delays the shutdown; leaving it to the next primary")
            server.signal(signal.SIGQUIT)
            return
        await asyncio.sleep(POLL_S)


def _signal(server: Server, number: signal.Signals) -> None:
    for pid in children(postmaster_pid(server.data), ARCHIVER):
        with suppress(OSError):
            os.kill(pid, number)
