"""Starts and stops the gRPC server of one node."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import grpc.aio
from google.protobuf.descriptor import FileDescriptor
from grpc_health.v1 import health, health_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.config.schema import Config
from coord.config.timing import lease_budget
from coord.core.capacity import CLUSTER_SLOTS_MAX
from coord.interfaces import Clock, RandomSource
from coord.limits.descriptors import API_MAX
from coord.net.grpc_events import stop_server
from coord.node.interface import Coordinator
from coord.server.admin.backup import Backups
from coord.server.admin.configuration import ConfigurationHandlers
from coord.server.admin.drills import Drills
from coord.server.admin.membership import MembershipHandlers
from coord.server.admin.operations import Operations
from coord.server.admin.queries import Queries
from coord.server.admin.restarts import Restarts
from coord.server.admin.schedule import Schedules
from coord.server.admin.scheduler import Scheduler
from coord.server.admin.submit import CommandSubmitter
from coord.server.discovery import DiscoveryServicer
from coord.server.member.outbox import WAITING_MAX
from coord.server.member.service import MemberServicer
from coord.server.monitoring.ack_latency import AckLatency
from coord.server.monitoring.health import SERVICES, HealthService
from coord.server.monitoring.probes import Prober
from coord.server.monitoring.stalls import report_stalls
from coord.server.monitoring.timing import TimingMonitor
from coord.server.notifications.notifier import Notifier
from coord.server.routers import Routers
from coord.server.rpc.admission import CallAdmission
from coord.server.rpc.auth import Authorizer
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.dispatch import Dispatcher
from coord.server.rpc.headers import Headers
from coord.server.rpc.interceptor import Interceptor, Wrapper
from coord.server.rpc.renewals import RenewalFilter
from coord.server.rpc.status import other_endpoints
from coord.server.rpc.transport import ApiCredentials, create_server

REDIRECT_TIMEOUT_MS: Final = 300
"""How long a stopping node waits for its redirects to be written to members."""
GRACE_S: Final = 0.2


@dataclass(slots=True)
class ApiServer:
    """A running server. `port` is the bound port, which matters if the address had port 0."""

    port: int
    members: MemberServicer
    dispatcher: Dispatcher
    discovery: DiscoveryServicer
    scheduler: Scheduler
    acks: AckLatency
    notifier: Notifier
    _coordinator: Coordinator
    interceptor: Interceptor
    _grpc: grpc.aio.Server
    _background: tuple[asyncio.Task[None], ...]
    """The scheduler, the prober, learner promotion, the node list, the notifier and the
    monitors."""

    @property
    def streams(self) -> int:
        """The number of open Session streams."""
        return self.members.streams

    async def drain(self) -> None:
        """Redirects members to the other nodes, then stops. Transfer leadership before this."""
        self.members.redirect(other_endpoints(self._coordinator))
        await self.members.flush(REDIRECT_TIMEOUT_MS)
        await self.stop(GRACE_S)

    async def stop(self, grace_s: float | None = None) -> None:
        """Ends all calls, at once or within `grace_s`. Sends no redirects: see `drain`."""
        for task in self._background:
            task.cancel()
        await self.interceptor.interrupt_changes(grace_s)
        if grace_s:
            await self.interceptor.interrupt_streams()
        await stop_server(self._grpc, grace_s)


async def start_server(
    coordinator: Coordinator,
    *,
    address: str,
    clock: Clock,
    rng: RandomSource,
    credentials: ApiCredentials = None,
    connections_max: int = API_MAX,
    heartbeat_ms: int = 0,
    waiting_max: int = WAITING_MAX,
    authorizer: Authorizer | None = None,
    config: Config | None = None,
    wrapper: Wrapper | None = None,
    ips: Sequence[str] = (),
) -> ApiServer:
    """Serves `coordinator` at `address` (host:port; with port 0 the kernel chooses).

    `credentials`: None disables TLS.
    `heartbeat_ms`: the heartbeat interval sent to members; 0 means a third of their lease.
    `waiting_max`: the messages that may be queued for one Session stream.
    `authorizer`: None allows every call.
    `config`: the timing settings to check against measurements; None disables that check, and
    notifications.
    `wrapper`: applied to every handler of coord's own services, for tracing.
    `ips`: bound instead of the addresses of the host.

    Raises ConfigError if the address cannot be bound.
    """
    headers, acks = Headers(coordinator), AckLatency(coordinator, clock)
    authorizer = authorizer or Authorizer(clock, insecure=True)
    admission, groups = CallAdmission(), GroupCache()
    renewals = RenewalFilter(coordinator, admission.clock, heartbeat_ms)
    interceptor = Interceptor(coordinator, rng, authorizer, admission, renewals, wrapper)
    members = MemberServicer(
        coordinator,
        headers,
        clock=clock,
        rng=rng,
        heartbeat_ms=heartbeat_ms,
        waiting_max=waiting_max,
        acks=acks,
        reserve_ms=lease_budget(config).reserve_ms if config else None,
        admission=admission,
        renewals=renewals,
    )
    timing_monitor = TimingMonitor(coordinator, clock, config) if config else None
    queries = Queries(coordinator, headers, clock, groups, timing_monitor)
    submitter, drills = CommandSubmitter(coordinator, rng), Drills(coordinator, rng)
    scheduler = Scheduler(coordinator, drills, rng)
    operations = Operations(coordinator, headers, queries, submitter, drills)
    membership = MembershipHandlers(coordinator, headers, submitter)
    schedules = Schedules(coordinator, headers, submitter, scheduler)
    restarts = Restarts(coordinator, headers, submitter, scheduler)
    configuration = ConfigurationHandlers(coordinator, headers, submitter, CLUSTER_SLOTS_MAX)
    backups, routers = Backups(coordinator, headers), Routers(coordinator, headers, rng)
    notifier = Notifier(coordinator, headers, config)
    handlers = [queries, backups, operations, schedules, restarts, membership, configuration]
    dispatcher = Dispatcher(coordinator, [*handlers, routers, notifier], admission)
    discovery = DiscoveryServicer(coordinator, headers, dispatcher, groups, authorizer.certificates)
    reflection_service = reflection.aio.ReflectionServicer(
        (*SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAME)
    )
    servicers: dict[FileDescriptor, Callable[[str], Any]] = {
        member_pb2.DESCRIPTOR: partial(getattr, members),
        admin_pb2.DESCRIPTOR: dispatcher.grpc_handler,
        discovery_pb2.DESCRIPTOR: partial(getattr, discovery),
        health_pb2.DESCRIPTOR: partial(getattr, HealthService(coordinator)),
        reflection_pb2.DESCRIPTOR: partial(getattr, reflection_service),
    }
    services = {
        service.full_name: {
            method.name: interceptor.handler(method, find_handler(method.name))
            for method in service.methods
        }
        for file, find_handler in servicers.items()
        for service in file.services_by_name.values()
    }
    server, port = create_server(services, address, credentials, connections_max, ips)
    await server.start()
    background = (
        asyncio.create_task(scheduler.run()),
        asyncio.create_task(Prober(coordinator).run()),
        asyncio.create_task(membership.run()),
        asyncio.create_task(notifier.run(dispatcher.dispatch)),
        asyncio.create_task(headers.follow_nodes()),
        asyncio.create_task(discovery.watches.monitor()),
        asyncio.create_task(report_stalls(coordinator, members, interceptor)),
        *([asyncio.create_task(timing_monitor.run())] if timing_monitor else []),
    )
    return ApiServer(
        port,
        members,
        dispatcher,
        discovery,
        scheduler,
        acks,
        notifier,
        coordinator,
        interceptor,
        server,
        background,
    )
