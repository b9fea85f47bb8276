"""Starts and stops the gRPC server of one node."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import grpc.aio
from google.protobuf.descriptor import FileDescriptor
from grpc_health.v1 import health, health_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.config.schema import Config
from coord.limits.descriptors import API_MAX
from coord.node.port import Coordinator
from coord.ports import Clock, RandomSource
from coord.server.admin.drills import Drills
from coord.server.admin.membership import Membership
from coord.server.admin.operations import Operations
from coord.server.admin.queries import Overview
from coord.server.admin.schedule import Agenda
from coord.server.admin.scheduler import Keeper
from coord.server.admin.submit import Wishes
from coord.server.discovery import DiscoveryService
from coord.server.member.outbox import WAITING_MAX
from coord.server.member.service import MemberService
from coord.server.monitoring.ack_latency import Acks
from coord.server.monitoring.health import SERVICES, HealthService
from coord.server.monitoring.probes import Prober
from coord.server.monitoring.timing import Recheck
from coord.server.rpc.admission import Admission
from coord.server.rpc.auth import Authorizer
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.dispatch import Calls
from coord.server.rpc.headers import Headers
from coord.server.rpc.interceptor import Around, Gate, endpoints_elsewhere
from coord.server.rpc.renewals import Renewals
from coord.server.rpc.transport import Handler, create_server

GOODBYE_MS: Final = 300
"""How long connected members are given to read where to go on."""
GRACE_S: Final = 0.2


@dataclass(slots=True)
class Server:
    """A running server. `port` is the one that was bound, also where the address said 0."""

    port: int
    members: MemberService
    calls: Calls
    discovery: DiscoveryService
    keeper: Keeper
    acks: Acks
    _coordinator: Coordinator
    _gate: Gate
    _grpc: grpc.aio.Server
    _beside: tuple[asyncio.Task[None], ...]
    """What this node does while it leads, without being asked."""

    @property
    def streams(self) -> int:
        """Members' connections that are open now."""
        return self.members.streams

    async def drain(self) -> None:
        """Tells everyone where to go on, then stops. Leadership should be handed over before."""
        self.members.redirect(endpoints_elsewhere(self._coordinator))
        await self.members.told(GOODBYE_MS)
        await self.stop(GRACE_S)

    async def stop(self, grace_s: float | None = None) -> None:
        """Ends all calls, at once or after `grace_s`. Streams are told nothing: see `drain`."""
        for task in self._beside:
            task.cancel()
        await self._gate.interrupt_changes(grace_s)
        await self._grpc.stop(grace_s)


async def start_server(
    coordinator: Coordinator,
    *,
    address: str,
    clock: Clock,
    rng: RandomSource,
    credentials: grpc.ServerCredentials | None = None,
    connections_max: int = API_MAX,
    heartbeat_ms: int = 0,
    waiting_max: int = WAITING_MAX,
    authorizer: Authorizer | None = None,
    config: Config | None = None,
    around: Around | None = None,
) -> Server:
    """Serves `coordinator` at `address` (host:port; port 0: the kernel chooses).

    `heartbeat_ms`: what members are told; 0: a third of their lease. `waiting_max`: news that a
    member's connection may be behind. `credentials`: None: no TLS. `authorizer`: who may
    call; None: everybody. `config`: what its certificate is compared with, as the nodes are
    measured; None: with nothing. `around`: goes around every method. Raises ConfigError if the
    address cannot be bound.
    """
    headers, acks = Headers(coordinator), Acks(coordinator, clock)
    authorizer = authorizer or Authorizer(clock, insecure=True)
    admission, groups = Admission(), GroupCache()
    renewals = Renewals(coordinator, admission.clock, heartbeat_ms)
    gate = Gate(coordinator, rng, authorizer, admission, renewals, around)
    members = MemberService(
        coordinator,
        headers,
        clock=clock,
        rng=rng,
        heartbeat_ms=heartbeat_ms,
        waiting_max=waiting_max,
        acks=acks,
        admission=admission,
        renewals=renewals,
    )
    recheck = Recheck(coordinator, clock, config) if config else None
    overview = Overview(coordinator, headers, clock, groups, recheck)
    wishes, drills = Wishes(coordinator, clock, rng), Drills(coordinator, clock, rng)
    keeper = Keeper(coordinator, drills, clock, rng)
    operations = Operations(coordinator, headers, overview, wishes, drills, clock=clock)
    membership = Membership(coordinator, headers, wishes)
    agenda = Agenda(coordinator, headers, wishes, keeper, clock)
    calls = Calls(coordinator, [overview, operations, agenda, membership], admission)
    discovery = DiscoveryService(coordinator, headers, calls, groups)
    reflected = reflection.aio.ReflectionServicer(
        (*SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAME)
    )
    services = {
        **_handlers(gate, member_pb2.DESCRIPTOR, partial(getattr, members)),
        **_handlers(gate, admin_pb2.DESCRIPTOR, calls.rpc),
        **_handlers(gate, discovery_pb2.DESCRIPTOR, partial(getattr, discovery)),
        **_handlers(gate, health_pb2.DESCRIPTOR, partial(getattr, HealthService(coordinator))),
        **_handlers(gate, reflection_pb2.DESCRIPTOR, partial(getattr, reflected)),
    }
    server, port = create_server(services, address, credentials, connections_max)
    await server.start()
    beside = (
        asyncio.create_task(keeper.run()),
        asyncio.create_task(Prober(coordinator).run()),
        asyncio.create_task(membership.run()),
        *([asyncio.create_task(recheck.run())] if recheck else []),
    )
    return Server(port, members, calls, discovery, keeper, acks, coordinator, gate, server, beside)


def _handlers(
    gate: Gate, file: FileDescriptor, find: Callable[[str], Any]
) -> dict[str, dict[str, Handler]]:
    """The handlers of a .proto file's services, by service and method name."""
    return {
        service.full_name: {one.name: gate.handler(one, find(one.name)) for one in service.methods}
        for service in file.services_by_name.values()
    }
