"""What a `MemberSession` is built from, beside its request to the nodes."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from coord.client.callbacks.sequencer import Callback
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.lease.tracker import LeaseTracker
from coord.client.transport.channel import Tls, Token, endpoints_or_default
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.stream import StreamFactory
from coord.interfaces import Clock, RandomSource
from coord.system import SystemRandomSource
from coord.system.host_clock import member_clock


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOptions:
    """How a member behaves in its process. `coord.Member` documents the fields without a text."""

    open_timeout_ms: int
    on_promote: Callback | None = None
    on_demote: Callback | None = None
    on_at_risk: Callback | None = None
    stop_margin_ms: int | None = None
    witness: str = ""
    state_file: str | Path | None = None
    join_in_background: bool = False
    end_stuck_callbacks: bool = True
    track_work: bool = True
    failsafe: FailsafeAddresses = FailsafeAddresses()
    awaits_at_risk: bool = False
    """A release also waits for `on_at_risk`."""
    tracker: LeaseTracker | None = None
    """That of an owner who reads the lease itself. Otherwise each start creates one."""
    prepare_move: Callable[[], Awaitable[None]] | None = None
    close_sessions: Callable[[], Awaitable[None]] | None = None
    """A database's steps before and after the routers drain."""


class Connector:
    """Connects members to the nodes, each with its own channels unless a subclass shares them."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None,
        tls: Tls | None = None,
        token: Token | None = None,
        discover: bool | NodeDirectory = True,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
        cluster: str = "",
        host_clock: str = "",
    ) -> None:
        """The arguments are those of `coord.Member`. Raises InvalidArgument."""
        self.endpoints = endpoints_or_default(endpoints, has_tls=tls is not None)
        self.directory = NodeDirectory.of(self.endpoints, discover, cluster)
        self.clock = clock or member_clock(host_clock)
        self.rng = rng or SystemRandomSource()
        self.pool_options: dict[str, Any] = {
            "tls": tls,
            "token": token,
            "discover": self.directory,
            "clock": self.clock,
            "rng": self.rng,
        }

    def connect(self, send_heartbeat: Callable[[], None]) -> StreamFactory:
        """A new pool for one member, which closes it. `send_heartbeat` is that member's."""
        return StreamFactory(self.endpoints, **self.pool_options)
