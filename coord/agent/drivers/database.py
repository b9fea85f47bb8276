"""What [postgres], [mariadb] and [mysql] in agent.toml have in common."""

import fcntl
import os
import pwd
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

from coord.agent.process.procfs import may_work_in
from coord.config.tables import Table
from coord.errors import StorageError

ROOM: Final = 48 << 20
"""Bytes that a server's disk should have left: three segments of PostgreSQL's log."""
KEEP_REPLACED: Final = 3
FULL: Final = "its disk is full"


class Copies(IntEnum):
    """What a commit waits for (`synchronous` in agent.toml)."""

    OFF = 0
    """This server's disk. A failover may lose the last moments."""
    ON = 1
    """The disks of all standbys that may follow. Where none is left, the primary goes on alone, and
    nobody may follow it meanwhile."""
    STRICT = 2
    """As ON, but never alone: commits wait until a standby is there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """A member's server, and how it is copied."""

    data: Path
    programs: Path
    """The folder with the server's programs."""
    account: str
    """The system user that servers run as; empty: whoever runs the agent."""
    role: str
    """A database superuser, with which agents manage their servers and copy from each other's."""
    password: str
    host: str
    port: int
    """Where all members, and this agent, reach the server."""
    listen: str
    copies: Copies
    options: tuple[str, ...] = ()
    """Settings of the server: "shared_buffers=1GB". They win over its own files."""
    first_sql: Path | None = None
    """Run once in a new database."""
    nosync: bool = False
    """Commits never wait for this standby."""
    clone_command: tuple[str, ...] = ()
    """Fills an empty directory with a copy of the database, in place of the built-in method."""
    keep_replaced: int = KEEP_REPLACED
    """How many replaced copies may be set aside; see set_aside.py."""

    def as_account(self, argv: tuple[str, ...]) -> tuple[str, ...]:
        """The command, run as the servers' user."""
        if not self.account or os.geteuid() != 0:
            return argv
        group = str(pwd.getpwnam(self.account).pw_gid)
        # Changing the user would make it forget that it ends with its parent.
        drop = ("--reuid", self.account, "--regid", group, "--init-groups")
        return ("setpriv", *drop, "--pdeathsig", "KILL", "--", *argv)

    def give(self, path: Path) -> None:
        """Makes it the servers' user's."""
        if self.account:
            owner = pwd.getpwnam(self.account)
            os.chown(path, owner.pw_uid, owner.pw_gid, follow_symlinks=False)


class Sole:
    """A data folder is one agent's alone: two would rewind, clone and delete under each other's
    servers. Whoever copies or changes files there has taken it before."""

    def __init__(self, data: Path, pid_file: str) -> None:
        """`pid_file`: in the folder, where a running server leaves its pid."""
        self._data = data
        self._pid_file = data / pid_file
        self._locks: list[int] = []

    def begin(self) -> None:
        """Before anything is done to a folder without a server. Raises StorageError if there is
        one, or if another agent keeps these data."""
        if pid := self._server():
            raise StorageError(
                f"a server that this agent has not started (process {pid}) runs on {self._data}: "
                f"stop it, and see to it that nothing but the agent starts it again",
                directory=self._data,
                pid=str(pid),
            )
        try:
            self._take()
        except BlockingIOError:
            raise StorageError(
                f"another agent keeps {self._data}: stop it, or name another folder: data = ...",
                directory=self._data,
            ) from None
        except OSError as error:
            raise StorageError(
                f"the folder of {self._data} cannot be used: {error.strerror}. Make it "
                f"writable for the agent",
                directory=self._data,
            ) from None

    def resume(self) -> None:
        """The server there is this agent's, though the last one has started it. Whoever else wants
        the folder finds the server, so it does not matter if this fails."""
        with suppress(OSError):
            self._take()

    def server_runs(self) -> bool:
        """False if that is unknown; `begin` then reports why."""
        with suppress(StorageError):
            return bool(self._server())
        return False

    def _take(self) -> None:
        """Until this process is gone."""
        if self._locks:
            return
        path = Path(f"{os.path.realpath(self._data)}.lock")
        if not self._data.is_symlink():  # Else its disk may not be mounted.
            path.parent.mkdir(parents=True, exist_ok=True)
        locks = []
        try:
            # Earlier releases lock only the file, which cannot be made in an unwritable parent.
            if self._data.exists():
                locks.append(os.open(self._data, os.O_RDONLY))
            if not locks or path.exists() or os.access(path.parent, os.W_OK):
                locks.append(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
            for lock in locks:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            for lock in locks:
                os.close(lock)
            raise
        self._locks = locks

    def _server(self) -> int:
        """Both kinds of server work in their data folder: the pid alone may be anybody's by now."""
        try:
            pid, owner = int(self._pid_file.read_text().split()[0]), self._pid_file.stat().st_uid
        except (FileNotFoundError, NotADirectoryError, ValueError, IndexError):
            return 0
        except OSError as error:
            raise StorageError(
                f"cannot find out whether a server is running: {self._pid_file}: "
                f"{error.strerror}. Make it readable for the agent",
                directory=self._data,
            ) from None
        pid = abs(pid)  # PostgreSQL negates it in single-user mode.
        return pid if may_work_in(pid, owner, self._data) else 0


def mind_the_disk(data: Path, trouble: str) -> str:
    """The member's trouble, with or without that of a full disk: a server that can write no more
    still answers, so no check would notice."""
    try:
        disk = os.statvfs(data)
    except OSError:
        return trouble
    if disk.f_bavail * disk.f_frsize < ROOM:
        return trouble or f"{FULL}: less than {ROOM >> 20} MiB are left for {data}"
    return "" if trouble.startswith(FULL) else trouble


def read_database(table: Table, address: str, folder: Path, account: str) -> dict[str, Any]:
    """All but the programs, as arguments for a `Database`. Notes what is wrong. `address`: the
    member's; `folder`: paths are relative to it; `account`: the usual one."""
    data = table.text("data")
    if not data:
        table.wrong("data", "is missing", 'such as "/var/lib/orders"')
    host, _, port = address.rpartition(":")
    if not host or not port.isdigit():
        table.wrong("data", "[member] address must say where the server is reached (host:port)")
        port = "0"
    account = table.text("account", account if os.geteuid() == 0 else "")
    if account:
        _check_account(table, account)
    first = table.text("first_sql")
    if first and not (folder / first).is_file():
        table.wrong("first_sql", f"there is no file {folder / first}")
    options = table.texts("options")
    for option in options:
        if "=" not in option:
            table.wrong("options", f"'{option}' is not NAME=VALUE")
    return {
        "data": folder / data,
        "account": account,
        "role": table.text("role", "coord"),
        "password": _password(table, folder),
        "host": host.strip("[]"),
        "port": int(port),
        "listen": table.text("listen", "*"),
        "copies": table.choice("synchronous", Copies.OFF),
        "options": options,
        "first_sql": folder / first if first else None,
        "nosync": table.flag("nosync", False),
        "clone_command": table.command("clone_command"),
        "keep_replaced": table.whole("keep_replaced", KEEP_REPLACED, least=1),
    }


def _check_account(table: Table, account: str) -> None:
    try:
        number = pwd.getpwnam(account).pw_uid
    except KeyError:
        table.wrong("account", f"this system has no user '{account}'")
        return
    if number == 0:
        table.wrong("account", "database servers refuse to run as root")
    elif os.geteuid() not in (0, number):
        table.wrong("account", f"only root can start servers as '{account}'", "leave it out")


def _password(table: Table, folder: Path) -> str:
    """In a file of its own: agent.toml may be readable by many."""
    name = table.text("password_file")
    if not name:
        table.wrong(
            "password_file", "is missing: a file with one password, the same on all members"
        )
        return ""
    try:
        password = (folder / name).read_text().strip()
    except OSError as error:
        table.wrong("password_file", f"{folder / name} cannot be read: {error.strerror}")
        return ""
    if not password or not password.isprintable():
        table.wrong("password_file", f"{folder / name} must hold one line, the password")
    return password
