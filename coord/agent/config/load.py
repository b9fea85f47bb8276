"""agent.toml as a whole: one member, or several, and what they share.

`load` finds everything that is wrong at once, each with its line, before anything is started.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Final

from coord.agent.config.member import MemberConfig, read_connection, read_member
from coord.config.load import config_error, parse_tables, read_text
from coord.config.tables import Table

if TYPE_CHECKING:
    from coord.client.channel import Tls

SOCKET_PATH_MAX: Final = 107
"""Bytes that the kernel has for a socket's path."""
STATE_VARIABLE: Final = "STATE_DIRECTORY"
"""Set by systemd for units with StateDirectory=."""


class WatchdogMode(IntEnum):
    OFF = 0
    AUTOMATIC = 1
    """Used where there is one."""
    REQUIRED = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentConfig:
    """All that an agent does."""

    members: tuple[MemberConfig, ...]
    """Those with a program. Without any, it is only the witness of others."""
    endpoints: tuple[str, ...]
    tls: "Tls | None"
    token: str
    state: Path
    """A folder that only this agent uses."""
    socket: Path
    """Where processes register with their witness, and `coord-agent status` asks."""
    watchdog: WatchdogMode
    watchdog_device: str
    warnings: tuple[str, ...]


def load(path: str | Path, command: Sequence[str] = ()) -> AgentConfig:
    """Reads and checks a file. `command`: the program of its only member, from the command line.

    Raises ConfigError with every finding.
    """
    path = Path(path)
    top, notes = parse_tables(read_text(path), path)
    folder = path.absolute().parent
    several = top.has_tables("member")
    tables = top.tables("member") if several else [top.table("member")]
    agent, witness, watchdog = (top.table(name) for name in ("agent", "witness", "watchdog"))
    state, socket = _places(agent, witness, folder, "" if several else _name(tables[0]))
    connection = read_connection(agent if several else tables[0], folder)
    found = []
    for table in tables:
        home = state / _name(table) if several else state
        sections = table if several else top
        found.append(
            read_member(table, sections, folder, tuple(command), connection, (home, socket))
        )
    if several:
        if command:
            top.error("member", "each [[member]] has its own command: leave out the one after '--'")
        _compare(tables, found)
    plan = AgentConfig(
        members=tuple(one for one in found if one.program.command),
        **connection,
        state=state,
        socket=socket,
        watchdog=watchdog.choice("mode", WatchdogMode.OFF),
        watchdog_device=watchdog.text("device", "/dev/watchdog"),
        warnings=tuple(f"line {note.line}: {note.message}" for note in notes.warnings),
    )
    for table in (*tables, agent, witness, watchdog, top):
        table.finish()
    if notes.errors:
        raise config_error(path, notes.errors)
    return plan


def socket_of(path: str | Path) -> Path:
    """Where the agent of this file listens. Raises ConfigError if the file cannot be read."""
    top, _ = parse_tables(read_text(Path(path)), Path(path))
    name = "" if top.has_tables("member") else _name(top.table("member"))
    folder = Path(path).absolute().parent
    return _places(top.table("agent"), top.table("witness"), folder, name)[1]


def _name(member: Table) -> str:
    """For its folder."""
    return f"{member.text('group') or 'witness'}-{member.text('id') or 'agent'}"


def _places(agent: Table, witness: Table, folder: Path, name: str) -> tuple[Path, Path]:
    """The agent's own folder, and its socket. `name`: of its only member."""
    default = os.environ.get(STATE_VARIABLE) or f"{name or 'agent'}.state"
    state = folder / (agent.text("state") or default)
    socket = folder / (witness.text("socket") or state / "agent.sock")
    if len(os.fsencode(socket)) > SOCKET_PATH_MAX:
        witness.error(
            "socket",
            f"{socket} has more than {SOCKET_PATH_MAX} bytes, the longest path of a socket",
            'name a shorter one, such as "/run/coord/agent.sock"',
        )
    return state, socket


def _compare(tables: Sequence[Table], found: Sequence[MemberConfig]) -> None:
    """What members of one agent must not share."""
    names: set[str] = set()
    addresses: dict[str, str] = {}
    data: dict[Path, str] = {}
    groups: dict[str, str] = {}
    ports: dict[tuple[str, int], str] = {}
    for table, one in zip(tables, found, strict=True):
        identity = one.member
        if not one.program.command:
            table.error("process", "is missing: a member of several needs [member.process] command")
        if one.name in names:
            table.error("id", f"there are two members {one.name}; give each an id of its own")
        elif identity.group in groups:
            table.warn(
                "group",
                f"{groups[identity.group]} and {one.name} are on one host, and are lost with it",
            )
        if identity.address and identity.address in addresses:
            other = addresses[identity.address]
            table.error("address", f"{identity.address} is the address of {other}, too")
        if one.database is not None and one.database.data in data:
            other = data[one.database.data]
            table.error("address", f"{one.database.data} is the data folder of {other}, too")
        if one.http and (other := ports.setdefault(one.http, one.name)) != one.name:
            table.error("http", f"{other} listens there, too; give each member its own port")
        names.add(one.name)
        groups.setdefault(identity.group, one.name)
        addresses.setdefault(identity.address, one.name)
        if one.database is not None:
            data.setdefault(one.database.data, one.name)
