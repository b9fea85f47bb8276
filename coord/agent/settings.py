"""A member's identity, program, checks and hooks. `config` reads them from agent.toml."""

import signal
from dataclasses import dataclass, field
from enum import IntEnum
from ipaddress import IPv4Interface, IPv6Interface
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord.client.transport.channel import Tls
    from coord.client.transport.directory import NodeDirectory

HUNG_S = 50.0
"""How long a program may take to answer a check whose timeout is not set."""


class Run(IntEnum):
    """When the program runs."""

    ALWAYS = 0
    """On the primary and on standbys. Hooks notify the program of its role."""
    PRIMARY = 1
    """Only while the member is primary."""
    SDK = 2
    """On every host. The program is the member, and the agent does not join the group."""


class StopMode(IntEnum):
    """Which of the program's processes get the stop signal first."""

    GROUP = 0
    """Its whole process group."""
    MAIN = 1
    """Its main process, which stops the others."""


class CheckKind(IntEnum):
    PROCESS = 0
    """The program's process exists and is not stopped by a signal."""
    TCP = 1
    HTTP = 2
    GRPC = 3
    COMMAND = 4
    PING = 5


class About(IntEnum):
    """What a check tests (`about` in agent.toml)."""

    PROGRAM = 0
    """A failure restarts the program."""
    HOST = 1
    """A failure moves the role to another host, because a restart would not help."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The member's identity and connection settings, as passed to `coord.Member`."""

    group: str = ""
    id: str = ""
    address: str = ""
    zone: str = ""
    region: str = ""
    priority: int = 0
    nofailover: bool = False
    drillable: bool = False
    """A drill may kill or freeze this agent and its program, to simulate a host failure."""
    failsafe_address: str = ""
    failsafe_listen: str = ""
    endpoints: tuple[str, ...] = ()
    tls: "Tls | None" = None
    token: str | Path = ""
    """The token, or the file that holds it."""
    discover: "bool | NodeDirectory" = field(default=True, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """How the program is started, stopped and restarted ([process] in agent.toml)."""

    command: tuple[str, ...] = ()
    run: Run = Run.ALWAYS
    stop_mode: StopMode = StopMode.GROUP
    stop_signal: signal.Signals = signal.SIGTERM
    stop_timeout_ms: int = 5000
    """From the stop signal to SIGKILL. Shortened if the lease expires earlier."""
    start_timeout_ms: int = 30_000
    """How long the checks may take to pass after a start."""
    restarts: int = 3
    """Consecutive restarts in place. After one more failure, the member steps down."""
    within_ms: int = 60_000
    """The failure count is reset after this long without a failure."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One health check ([[check]] in agent.toml)."""

    name: str
    kind: CheckKind
    target: tuple[str, ...] = ()
    """An address, a URL, a host to ping, or a command with its arguments."""
    interval_ms: int = 1000
    timeout_ms: int = 1000
    rise: int = 1
    """Consecutive successes that make the check healthy."""
    fall: int = 3
    """Consecutive failures that make the check unhealthy."""
    status: int = 0
    """HTTP: the expected status; 0 accepts any status below 400."""
    body: str = ""
    """HTTP: text that the response body must contain."""
    ca: Path | None = None
    """HTTP and gRPC: the file with the CA that verifies the server."""
    about: About = About.PROGRAM
    by_driver: bool = False
    """The database's driver logs in and runs a query."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hooks:
    """Each hook is a command with its arguments, one http(s) URL, or empty."""

    on_promote: tuple[str, ...] = ()
    on_demote: tuple[str, ...] = ()
    on_standby: tuple[str, ...] = ()
    timeout_ms: int = 10_000


@dataclass(frozen=True, slots=True)
class VirtualIp:
    """One address of [virtual_ip] in agent.toml."""

    address: IPv4Interface | IPv6Interface
    interface: str

    def __str__(self) -> str:
        return f"the virtual IP {self.address} on {self.interface}"
