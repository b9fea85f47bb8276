"""What [postgres], [mariadb] and [mysql] in agent.toml have in common."""

import os
import pwd
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

from coord.config.tables import Table

KEEP_REPLACED: Final = 3


class SynchronousMode(IntEnum):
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
    synchronous_mode: SynchronousMode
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

    def chown(self, path: Path) -> None:
        """Makes it the servers' user's."""
        if self.account:
            owner = pwd.getpwnam(self.account)
            os.chown(path, owner.pw_uid, owner.pw_gid, follow_symlinks=False)


def read_database(table: Table, address: str, folder: Path, account: str) -> dict[str, Any]:
    """All but the programs, as arguments for a `Database`. Notes what is wrong. `address`: the
    member's; `folder`: paths are relative to it; `account`: the usual one."""
    data = table.text("data")
    if not data:
        table.error("data", "is missing", 'such as "/var/lib/orders"')
    host, _, port = address.rpartition(":")
    if not host or not port.isdigit():
        table.error("data", "[member] address must say where the server is reached (host:port)")
        port = "0"
    account = table.text("account", account if os.geteuid() == 0 else "")
    if account:
        _check_account(table, account)
    first = table.text("first_sql")
    if first and not (folder / first).is_file():
        table.error("first_sql", f"there is no file {folder / first}")
    options = table.texts("options")
    for option in options:
        if "=" not in option:
            table.error("options", f"'{option}' is not NAME=VALUE")
    return {
        "data": folder / data,
        "account": account,
        "role": table.text("role", "coord"),
        "password": _password(table, folder),
        "host": host.strip("[]"),
        "port": int(port),
        "listen": table.text("listen", "*"),
        "synchronous_mode": table.choice("synchronous", SynchronousMode.OFF),
        "options": options,
        "first_sql": folder / first if first else None,
        "nosync": table.flag("nosync", False),
        "clone_command": table.command("clone_command"),
        "keep_replaced": table.integer("keep_replaced", KEEP_REPLACED, least=1),
    }


def _check_account(table: Table, account: str) -> None:
    try:
        number = pwd.getpwnam(account).pw_uid
    except KeyError:
        table.error("account", f"this system has no user '{account}'")
        return
    if number == 0:
        table.error("account", "database servers refuse to run as root")
    elif os.geteuid() not in (0, number):
        table.error("account", f"only root can start servers as '{account}'", "leave it out")


def _password(table: Table, folder: Path) -> str:
    """In a file of its own: agent.toml may be readable by many."""
    name = table.text("password_file")
    if not name:
        table.error(
            "password_file", "is missing: a file with one password, the same on all members"
        )
        return ""
    try:
        password = (folder / name).read_text().strip()
    except OSError as error:
        table.error("password_file", f"{folder / name} cannot be read: {error.strerror}")
        return ""
    if not password or not password.isprintable():
        table.error("password_file", f"{folder / name} must hold one line, the password")
    return password
