"""Lets a server start although the pid in a leftover lock file now belongs to another process.

PostgreSQL takes any process or thread of its user for the owner, and after a boot the agent and the
router often have that number. The file stays, because it shows that the server has crashed, and
names the shared memory by which PostgreSQL finds surviving backends.
"""

import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.server.local import PID_FILE, Server
from coord.agent.process.procfs import may_work_in
from coord.errors import StorageError

log = logging.getLogger("coord.agent")

UNUSED_PID: Final = b"99999999"
"""Above the limit of Linux, and no shorter than any number that it overwrites."""
DEFAULT_SOCKETS: Final = "/var/run/postgresql,/tmp"
"""Distributions build the server with the first, and its source has the second."""


def clear_reused_pids(server: Server) -> None:
    """Call it with the data directory locked. The server reports a file that cannot be changed."""
    clear_reused_pid(server.data / PID_FILE, server.data)
    with suppress(OSError, StorageError):
        options = server.configuration.configured()
        for directory in options.get("unix_socket_directories", DEFAULT_SOCKETS).split(","):
            for file in (server.data / directory.strip(' "')).glob(".s.PGSQL.*.lock"):
                clear_reused_pid(file, server.data)


def clear_reused_pid(path: Path, data: Path) -> None:
    """It writes in place, so it cannot affect the new file of a server that starts meanwhile."""
    with (
        suppress(OSError, ValueError),
        open(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "r+b") as file,
    ):
        number, directory, rest = file.read().split(b"\n", 2)
        pid, user = abs(int(number)), os.fstat(file.fileno()).st_uid
        is_own = path == data / PID_FILE or os.path.samefile(directory, data)
        if is_own and os.stat(f"/proc/{pid}").st_uid == user and not may_work_in(pid, user, data):
            log.info("%s is left over: process %d is not a server on these data", path, pid)
            file.seek(0)
            file.write(b"\n".join((UNUSED_PID, directory, rest)))
