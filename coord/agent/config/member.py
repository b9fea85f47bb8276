"""Reads one member in agent.toml: its identity, program, health checks and hooks.

`load.py` reads the whole file, which may have several members.
"""

import os
import shutil
import signal
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from coord.agent.backups.settings import BackupSettings, read_backup
from coord.agent.config.databases import DATABASES, DatabaseSettings, check_section
from coord.agent.config.virtual_ip import read_virtual_ips
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.redaction import name_of
from coord.agent.settings import (
    About,
    Check,
    CheckKind,
    Hooks,
    Identity,
    Program,
    Run,
    StopMode,
    VirtualIp,
)
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.config.ambiguities import in_address, in_url
from coord.config.tables import Table
from coord.errors import InvalidArgument
from coord.net.addresses import split_host_port
from coord.system.timeouts import DefaultMs
from coord.tls import pem
from coord.tls.openssl import https_context


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberConfig:
    """All settings of one member."""

    member: Identity
    program: Program
    checks: tuple[Check, ...]
    hooks: Hooks
    state: Path
    """The member's private state directory."""
    socket: Path
    """The agent's control socket, where processes register with the witness."""
    database: DatabaseSettings | None = None
    """Set if the program is a database server with a built-in driver."""
    backup: BackupSettings | None = None
    """Set only together with `database`."""
    http: tuple[str, int] | None = None
    """Host and port of its endpoint for load balancers."""
    virtual_ips: tuple[VirtualIp, ...] = ()
    shared: bool = False
    """The file uses [[member]], so the agent may have other members."""
    ambiguities: str = ""
    """What `coord-agent check` would refuse in the file, for a warning in `status`."""

    @property
    def name(self) -> str:
        return f"{self.member.group}/{self.member.id}"


def read_member(
    table: Table,
    sections: Table,
    directory: Path,
    command: tuple[str, ...],
    connection: Mapping[str, Any],
    paths: tuple[Path, Path],
) -> MemberConfig:
    """Reads one member and records errors in the tables.

    `table` holds its identity, and `sections` holds [process], [[check]] and so on. `command` comes
    from the command line. `connection` is the result of `read_connection`. `paths` is the member's
    state directory and the agent's socket.
    """
    kind = next((kind for kind in DATABASES if kind in sections), "")
    address = table.text("address")
    table.ambiguous("address", in_address(address))
    hooks = _read_hooks(sections.table("hooks"))
    # Only a hook can tell a program that it must not work on a standby.
    has_hooks = hooks.on_promote or hooks.on_demote or hooks.on_standby
    database, default = None, Program(run=Run.ALWAYS if has_hooks else Run.PRIMARY)
    if kind:
        section = sections.table(kind)
        if command:
            section.error("data", "the server is the program: remove the command after '--'")
        spec = DATABASES[kind]
        default = Program(
            run=Run.ALWAYS,
            stop_signal=spec.stop_signal,
            stop_timeout_ms=spec.stop_timeout_ms,
            start_timeout_ms=spec.start_timeout_ms,
        )
        database = spec.read(section, address, directory)
        check_section(section, database)
        if database.synchronous_regions and not table.text("region").strip():
            section.error("synchronous_regions", "needs the member's region", "set it in [member]")
        command = (kind,)  # A placeholder: the driver builds the real command.
    program = _read_program(sections.table("process"), command, default, is_database=bool(kind))
    checks = _read_checks(sections, directory)
    if database is not None and all(check.name != kind for check in checks):
        check = Check(name=kind, kind=CheckKind.COMMAND, timeout_ms=DefaultMs(3000), by_driver=True)
        checks = (*checks, check)
    if program.run == Run.PRIMARY and hooks.on_standby:
        sections.table("hooks").warn(
            "on_standby",
            "has no program to notify: with run = 'primary', nothing runs on a standby",
        )
    if program.run == Run.SDK:
        _refuse_role_settings(table, sections, connection)
    state, socket = paths
    if isinstance(database, Postgres):
        database = replace(database, state=state)
    return MemberConfig(
        member=_read_identity(table, address, connection, required=bool(program.command)),
        program=program,
        checks=checks,
        hooks=hooks,
        state=state,
        socket=socket,
        database=database,
        backup=read_backup(sections, database, directory),
        http=_read_http(sections, has_program=bool(program.command)),
        virtual_ips=read_virtual_ips(sections, hooks, has_program=bool(program.command)),
        shared=sections is table,
    )


def _refuse_role_settings(table: Table, sections: Table, connection: Mapping[str, Any]) -> None:
    """Refuses keys that need the agent's own session."""
    process = sections.table("process")
    for where, keys in (
        (table, ("zone", "region", "priority", "nofailover", "drillable")),
        (table, ("failsafe_address", "failsafe_listen")),
        (process, ("start_timeout", "restarts", "within")),
        (sections, ("check", "hooks", "http", "virtual_ip", "watchdog", *DATABASES)),
    ):
        for key in (key for key in keys if key in where):
            message = 'has no effect with run = "sdk", because the program holds the role'
            where.error(key, message, "remove it, and give the member's settings to the SDK")
    if isinstance(connection["token"], Path):
        process.error("run", "the program cannot be given token_file", "use token or a certificate")


def _read_http(sections: Table, *, has_program: bool) -> tuple[str, int] | None:
    if "http" not in sections:
        return None
    table = sections.table("http")
    host, port = split_host_port(listen := table.text("listen"), keep_brackets=True)
    table.ambiguous("listen", in_address(listen))
    table.finish()
    if not (host and "/" not in host and port.isdecimal() and 0 < int(port) < 65_536):
        table.error("listen", "must be host:port", 'such as "10.0.0.1:8008" or "*:8008"')
        return None
    if not has_program:
        table.warn("listen", "is not used: the agent has no program")
    return host.strip("[]"), int(port)


def _read_identity(
    table: Table, address: str, connection: Mapping[str, Any], *, required: bool
) -> Identity:
    """`required`: group and id must be set."""
    return Identity(
        group=table.identifier("group", None if required else ""),
        id=table.identifier("id", None if required else ""),
        address=address,
        zone=table.text("zone").strip(),
        region=table.text("region").strip(),
        priority=table.integer("priority", 0, most=1_000_000),
        nofailover=table.flag("nofailover", False),
        drillable=table.flag("drillable", False),
        **_read_failsafe_addresses(table),
        **connection,
    )


def read_connection(table: Table, directory: Path) -> dict[str, Any]:
    """Reads the endpoints and credentials, as keyword arguments for `Identity`."""
    # Imported here because it loads gRPC, which `load.socket_of` must avoid.
    from coord.client.transport.channel import (
        ENDPOINTS_VARIABLE,
        Tls,
        endpoints_or_default,
        read_token,
    )
    from coord.client.transport.directory import NodeDirectory

    ca, cert, key = (table.text(name) for name in ("ca", "cert", "key"))
    table.check_paths("ca", "cert", "key", "token_file")
    endpoints = table.texts("endpoints", allow_single=True)
    try:
        endpoints = tuple(endpoints_or_default(endpoints or None, has_tls=bool(ca)))
    except InvalidArgument as error:
        is_set = endpoints or os.environ.get(ENDPOINTS_VARIABLE)
        where = "endpoints" if endpoints else ENDPOINTS_VARIABLE
        table.error(
            "endpoints",
            f"{where} must name coord nodes" + (f": {error}" if is_set else ""),
            'such as endpoints = ["10.0.0.1:7101", "10.0.0.2:7101", "10.0.0.3:7101"]',
        )
    if (cert or key) and not (ca and cert and key):
        table.error("cert", "ca, cert and key must be set together")
    tls = None
    if ca:
        tls = Tls(
            ca=directory / ca,
            cert=directory / cert if cert else None,
            key=directory / key if key else None,
        )
    token: str | Path = table.text("token").strip()
    if not str(token).isascii():
        table.ambiguous("token", ("is not ASCII", "copy it as `coordctl token` has printed it"))
    if token_file := table.text("token_file"):
        if token:
            table.error("token_file", "token is also set: remove one of them")
        token = directory / token_file
        try:
            read_token(token)
        except FileNotFoundError as error:
            table.missing_file("token_file", f"cannot read the token: {error}")
        except (OSError, InvalidArgument) as error:
            table.host_error("token_file", f"cannot read the token: {error}")
    enabled = table.flag("discover", True)
    try:
        discover = NodeDirectory.of(endpoints, enabled, table.text("cluster"))
    except InvalidArgument as error:
        table.error("cluster", str(error))
        discover = NodeDirectory(endpoints)
    return {"endpoints": endpoints, "tls": tls, "token": token, "discover": discover}


def _read_program(
    table: Table, command: tuple[str, ...], default: Program, *, is_database: bool
) -> Program:
    """`is_database`: the driver supplies the command."""
    configured = table.command("command")
    if configured and command:
        other = "the server is the program" if is_database else "a command is also given after '--'"
        table.error("command", f"{other}: remove one of them")
    command = command or configured
    if command and not is_database and shutil.which(command[0]) is None:
        table.missing_file("command", f"'{name_of(command)}' was not found or is not executable")
    stop = table.text("stop_signal", default.stop_signal.name).upper().removeprefix("SIG")
    number = getattr(signal, f"SIG{stop}", None)
    if not isinstance(number, signal.Signals):
        table.error("stop_signal", f"'{stop}' is not a signal", 'such as "TERM", "INT" or "QUIT"')
        number = signal.SIGTERM
    program = Program(
        command=command,
        run=table.choice("run", default.run),
        stop_mode=table.choice("stop_mode", StopMode.GROUP),
        stop_signal=number,
        stop_timeout_ms=table.duration("stop_timeout", default.stop_timeout_ms),
        start_timeout_ms=table.duration(
            "start_timeout", DefaultMs(default.start_timeout_ms), least_ms=100
        ),
        restarts=table.integer("restarts", 3, most=1000),
        within_ms=table.duration("within", 60_000, least_ms=1000),
    )
    if is_database and program.stop_mode != StopMode.GROUP:
        table.error("stop_mode", "does not apply to a database server: remove it")
    table.finish()
    return program


_TARGETS: Final = {
    CheckKind.TCP: "address",
    CheckKind.HTTP: "url",
    CheckKind.GRPC: "address",
    CheckKind.COMMAND: "command",
    CheckKind.PING: "host",
}
"""The key that each kind of check requires."""


def _read_checks(top: Table, directory: Path) -> tuple[Check, ...]:
    checks: dict[str, Check] = {}
    for table in top.tables("check"):
        check = _read_check(table, directory)
        if check.name in checks:
            table.error("name", f"there are two checks '{check.name}'; give each a different name")
        checks[check.name] = check
    return tuple(checks.values())


def _read_check(table: Table, directory: Path) -> Check:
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
        table.ambiguous(key, (in_url if kind == CheckKind.HTTP else in_address)(target[0]))
        if kind == CheckKind.PING and shutil.which("ping") is None:
            table.host_error(key, "the program 'ping' is not installed")
        if kind == CheckKind.HTTP and not target[0].startswith(("http://", "https://")):
            table.error(key, "is not a URL", 'such as "http://127.0.0.1:8080/healthz"')
    default = About.HOST if kind == CheckKind.PING else About.PROGRAM
    check = Check(
        name=table.identifier("name", kind.name.lower()),
        kind=kind,
        target=target,
        interval_ms=table.duration("interval", 1000, least_ms=10),
        timeout_ms=table.duration("timeout", DefaultMs(1000), least_ms=10),
        rise=table.integer("rise", 1, least=1, most=1000),
        fall=table.integer("fall", 3, least=1, most=1000),
        status=table.integer("status", 0, most=599) if kind == CheckKind.HTTP else 0,
        body=table.text("body") if kind == CheckKind.HTTP else "",
        ca=_read_ca(table, directory) if kind in (CheckKind.HTTP, CheckKind.GRPC) else None,
        about=table.choice("about", default),
    )
    if check.ca and kind == CheckKind.HTTP and target and target[0].startswith("http://"):
        table.error("ca", "has no effect on an http:// URL", "use https://")
    table.finish()
    return check


def _read_ca(table: Table, directory: Path) -> Path | None:
    if not (name := table.text("ca")):
        return None
    table.check_paths("ca")
    path = directory / name
    try:
        https_context(pem.read_file(path))
    except FileNotFoundError:
        table.missing_file("ca", f"{path} does not exist")
    except ssl.SSLError:
        table.error("ca", f"{path} holds no certificate in PEM format")
    except OSError as error:
        table.host_error("ca", f"cannot read {path}: {error.strerror}")
    return path


def _read_hooks(table: Table) -> Hooks:
    hooks = Hooks(
        on_promote=table.command("on_promote"),
        on_demote=table.command("on_demote"),
        on_standby=table.command("on_standby"),
        timeout_ms=table.duration("timeout", DefaultMs(10_000), least_ms=10),
    )
    for name in ("on_promote", "on_demote", "on_standby"):
        argv = getattr(hooks, name)
        if argv and "://" not in argv[0] and shutil.which(argv[0]) is None:
            table.missing_file(
                name, f"the command '{name_of(argv)}' was not found or is not executable"
            )
        elif argv and "://" in argv[0] and not argv[0].startswith(("http://", "https://")):
            table.error(name, f"'{name_of(argv)}' is neither a command nor an http URL")
        elif argv and "://" in argv[0]:
            ignored = (
                "has words after its URL, which are ignored",
                "write one URL, with %20 for a space",
            )
            table.ambiguous(name, ignored if argv[1:] else in_url(argv[0]))
    table.finish()
    return hooks


def _read_failsafe_addresses(table: Table) -> dict[str, Any]:
    """Returns keyword arguments for `Identity`, without the invalid ones."""
    table.misplaced(
        "failsafe", "it is a setting of the group: coordctl group set GROUP --failsafe 5m"
    )
    found = {}
    for key in ("failsafe_address", "failsafe_listen"):
        text = table.text(key)
        try:
            FailsafeAddresses(*((text, "") if key == "failsafe_address" else ("", text)))
        except InvalidArgument as error:
            table.error(key, error.message.removeprefix(key).lstrip(": "))
        else:
            found[key] = text
    return found
