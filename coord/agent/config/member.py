"""One member in agent.toml: who it is, how its program is kept, and what tells it its role.

The whole file, which may have several members, is read by `plan.py`.
"""

import shutil
import signal
from collections.abc import Mapping
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from coord.agent.config.databases import DATABASES, DatabaseSettings
from coord.config.tables import Table
from coord.errors import InvalidArgument

if TYPE_CHECKING:
    from coord.client.channel import Tls


class Run(IntEnum):
    """When the program runs."""

    ALWAYS = 0
    """On primary and standbys; hooks tell it its role."""
    PRIMARY = 1
    """Only where the member is primary."""


class CheckKind(IntEnum):
    PROCESS = 0
    """The program's process is there and not stopped."""
    TCP = 1
    HTTP = 2
    GRPC = 3
    COMMAND = 4
    PING = 5


class About(IntEnum):
    """What a check tells of."""

    PROGRAM = 0
    """Failed, it is started again."""
    HOST = 1
    """Failed, the role goes to another host: a new process would mend nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The member, as `coord.Member` takes it."""

    group: str = ""
    id: str = ""
    address: str = ""
    zone: str = ""
    region: str = ""
    priority: int = 0
    nofailover: bool = False
    drillable: bool = False
    """An operator's drill may kill or freeze this agent, and with it the program: as if its host
    had died."""
    endpoints: tuple[str, ...] = ()
    tls: "Tls | None" = None
    token: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """How the program is started, stopped, and started again. Times in ms."""

    command: tuple[str, ...] = ()
    run: Run = Run.ALWAYS
    stop_signal: signal.Signals = signal.SIGTERM
    stop_timeout_ms: int = 5000
    """From the stop signal to SIGKILL. A lease that ends earlier cuts it short."""
    start_timeout_ms: int = 30_000
    """Until all checks must have passed."""
    restarts: int = 3
    """So many in a row are made in place; one more, and the role is given away."""
    within_ms: int = 60_000
    """When all has gone well for so long, earlier failures are forgotten."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    name: str
    kind: CheckKind
    target: tuple[str, ...] = ()
    """An address, a URL, a host to ping, or a command's words."""
    interval_ms: int = 1000
    timeout_ms: int = 1000
    rise: int = 1
    """Passed so many times in a row: good."""
    fall: int = 3
    """Failed so many times in a row: bad."""
    status: int = 0
    """HTTP: the status that is good; 0: any below 400."""
    body: str = ""
    """HTTP: must be part of the answer."""
    about: About = About.PROGRAM
    by_driver: bool = False
    """The database's driver logs in and runs a query."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hooks:
    """Each a command's words, or one http(s) URL; empty: none."""

    on_promote: tuple[str, ...] = ()
    on_demote: tuple[str, ...] = ()
    on_standby: tuple[str, ...] = ()
    timeout_ms: int = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberConfig:
    """One member, and how it is kept."""

    member: Identity
    program: Program
    checks: tuple[Check, ...]
    hooks: Hooks
    state: Path
    """A folder that only this member uses."""
    socket: Path
    """The agent's, where processes register with their witness."""
    database: DatabaseSettings | None = None
    """The program is a server that the agent knows how to keep."""
    http: tuple[str, int] | None = None
    """Host and port of its endpoint for load balancers."""
    shared: bool = False
    """The agent may have other members, too."""

    @property
    def name(self) -> str:
        return f"{self.member.group}/{self.member.id}"


def read_member(
    table: Table,
    sections: Table,
    folder: Path,
    command: tuple[str, ...],
    connection: Mapping[str, Any],
    places: tuple[Path, Path],
) -> MemberConfig:
    """`table`: who the member is; `sections`: what holds [process], [[check]] and so on; `command`:
    from the command line; `connection`: as arguments for an `Identity`; `places`: the member's
    folder and the agent's socket."""
    kind = next((kind for kind in DATABASES if kind in sections), "")
    address = table.text("address")
    database, default = None, Program()
    if kind:
        section = sections.table(kind)
        if command:
            section.error("data", "the server is the program: leave out the command after '--'")
        spec = DATABASES[kind]
        default = Program(
            stop_signal=spec.stop_signal,
            stop_timeout_ms=spec.stop_timeout_ms,
            start_timeout_ms=spec.start_timeout_ms,
        )
        database = spec.read(section, address, folder)
        command = (kind,)  # The real one is known when the server starts.
    program = _program(sections.table("process"), command, default, kept=bool(kind))
    checks = _checks(sections)
    if database is not None and all(check.name != kind for check in checks):
        check = Check(name=kind, kind=CheckKind.COMMAND, timeout_ms=3000, by_driver=True)
        checks = (*checks, check)
    hooks = _hooks(sections.table("hooks"))
    if program.run == Run.PRIMARY and hooks.on_standby:
        sections.table("hooks").warn("on_standby", "nothing runs on a standby: run = 'primary'")
    state, socket = places
    return MemberConfig(
        member=_identity(table, address, connection, named=bool(program.command)),
        program=program,
        checks=checks,
        hooks=hooks,
        state=state,
        socket=socket,
        database=database,
        http=_http(sections, has_program=bool(program.command)),
        shared=sections is table,
    )


def _http(sections: Table, *, has_program: bool) -> tuple[str, int] | None:
    if "http" not in sections:
        return None
    table = sections.table("http")
    host, _, port = table.text("listen").rpartition(":")
    table.finish()
    if not (host and "/" not in host and port.isdecimal() and 0 < int(port) < 65_536):
        table.error("listen", "must be host:port", 'such as "10.0.0.1:8008" or "*:8008"')
        return None
    if not has_program:
        table.warn("listen", "is not used: the agent has no program")
    return host.strip("[]"), int(port)


def _identity(
    table: Table, address: str, connection: Mapping[str, Any], *, named: bool
) -> Identity:
    """`named`: group and id must be there."""
    return Identity(
        group=table.identifier("group", None if named else ""),
        id=table.identifier("id", None if named else ""),
        address=address,
        zone=table.text("zone"),
        region=table.text("region"),
        priority=table.integer("priority", 0, most=1_000_000),
        nofailover=table.flag("nofailover", False),
        drillable=table.flag("drillable", False),
        **connection,
    )


def read_connection(table: Table, folder: Path) -> dict[str, Any]:
    """How the agent reaches the coordinator, and proves who it is."""
    # Loads gRPC, which `plan.socket_of` must not.
    from coord.client.channel import ENDPOINTS_VARIABLE, Tls, endpoints_or_default

    endpoints = table.texts("endpoints")
    try:
        endpoints = tuple(endpoints_or_default(endpoints or None))
    except InvalidArgument:
        where = "endpoints" if endpoints else ENDPOINTS_VARIABLE
        table.error(
            "endpoints",
            f"{where} must name coord nodes",
            'such as endpoints = ["10.0.0.1:7101", "10.0.0.2:7101", "10.0.0.3:7101"]',
        )
    ca, cert, key = (table.text(name) for name in ("ca", "cert", "key"))
    if (cert or key) and not (ca and cert and key):
        table.error("cert", "ca, cert and key go together")
    tls = None
    if ca:
        tls = Tls(
            ca=folder / ca, cert=folder / cert if cert else None, key=folder / key if key else None
        )
    return {"endpoints": endpoints, "tls": tls, "token": table.text("token")}


def _program(table: Table, command: tuple[str, ...], default: Program, *, kept: bool) -> Program:
    """`kept`: the command is a database server's."""
    written = table.command("command")
    if written and command:
        other = "the server is the program" if kept else "there is one after '--', too"
        table.error("command", f"{other}: leave one out")
    command = command or written
    if command and not kept and shutil.which(command[0]) is None:
        table.error("command", f"'{command[0]}' is not there, or cannot be run")
    stop = table.text("stop_signal", default.stop_signal.name).upper().removeprefix("SIG")
    number = getattr(signal, f"SIG{stop}", None)
    if not isinstance(number, signal.Signals):
        table.error("stop_signal", f"'{stop}' is no signal", 'such as "TERM", "INT" or "QUIT"')
        number = signal.SIGTERM
    program = Program(
        command=command,
        run=table.choice("run", Run.ALWAYS),
        stop_signal=number,
        stop_timeout_ms=table.duration("stop_timeout", default.stop_timeout_ms),
        start_timeout_ms=table.duration("start_timeout", default.start_timeout_ms, least_ms=100),
        restarts=table.integer("restarts", 3, most=1000),
        within_ms=table.duration("within", 60_000, least_ms=1000),
    )
    table.finish()
    return program


_TARGETS: Final = {
    CheckKind.TCP: "address",
    CheckKind.HTTP: "url",
    CheckKind.GRPC: "address",
    CheckKind.COMMAND: "command",
    CheckKind.PING: "host",
}
"""What each kind of check needs to know."""


def _checks(top: Table) -> tuple[Check, ...]:
    checks: dict[str, Check] = {}
    for table in top.tables("check"):
        check = _check(table)
        if check.name in checks:
            table.error("name", f"there are two checks '{check.name}'; give each a name of its own")
        checks[check.name] = check
    return tuple(checks.values())


def _check(table: Table) -> Check:
    if "kind" not in table:
        table.error("kind", "is missing", "one of: process, tcp, http, grpc, command, ping")
    kind = table.choice("kind", CheckKind.PROCESS)
    key = _TARGETS.get(kind)
    target: tuple[str, ...] = ()
    if key is not None and key not in table:
        table.error(key, f"is missing: a check of kind '{kind.name.lower()}' needs it")
    elif key == "address":
        target = (table.address(key),)
    elif key == "command":
        target = table.command(key)
    elif key is not None:
        target = (table.text(key),)
        if kind == CheckKind.PING and shutil.which("ping") is None:
            table.error(key, "the program 'ping' is not installed")
        if kind == CheckKind.HTTP and not target[0].startswith(("http://", "https://")):
            table.error(key, f"'{target[0]}' is no URL", 'such as "http://127.0.0.1:8080/healthz"')
    default = About.HOST if kind == CheckKind.PING else About.PROGRAM
    check = Check(
        name=table.identifier("name", kind.name.lower()),
        kind=kind,
        target=target,
        interval_ms=table.duration("interval", 1000, least_ms=10),
        timeout_ms=table.duration("timeout", 1000, least_ms=10),
        rise=table.integer("rise", 1, least=1, most=1000),
        fall=table.integer("fall", 3, least=1, most=1000),
        status=table.integer("status", 0, most=599) if kind == CheckKind.HTTP else 0,
        body=table.text("body") if kind == CheckKind.HTTP else "",
        about=table.choice("about", default),
    )
    table.finish()
    return check


def _hooks(table: Table) -> Hooks:
    hooks = Hooks(
        on_promote=table.command("on_promote"),
        on_demote=table.command("on_demote"),
        on_standby=table.command("on_standby"),
        timeout_ms=table.duration("timeout", 10_000, least_ms=10),
    )
    for name in ("on_promote", "on_demote", "on_standby"):
        words = getattr(hooks, name)
        if words and "://" not in words[0] and shutil.which(words[0]) is None:
            table.error(name, f"the command '{words[0]}' is not there, or cannot be run")
        elif words and "://" in words[0] and not words[0].startswith(("http://", "https://")):
            table.error(name, f"'{words[0]}' is neither a command nor an http URL")
    table.finish()
    return hooks
