"""Assembles a node from its components, and shuts them down in reverse order."""

import asyncio
import logging
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from functools import cache, partial
from importlib.metadata import PackageNotFoundError, version
from typing import Any, Self

from coord.config.backups import backup_dir
from coord.config.document import ConfigFile
from coord.config.schema import Config, WebAuth
from coord.config.timing import append_period_ms, lease_budget
from coord.core.capacity import fitting
from coord.core.ids import NodeName
from coord.core.levels import FEATURE_LEVEL
from coord.core.receipts import KEY_BYTES
from coord.core.state import Group, Slot
from coord.daemon.config_monitor import ConfigMonitor
from coord.daemon.credentials import NodeCredentials
from coord.daemon.first_start import wait_for_other_nodes
from coord.daemon.gc_tuning import gc_disabled
from coord.daemon.join_guard import JoinGuard
from coord.daemon.listen import Binding, choose_bindings
from coord.daemon.peers import Peers
from coord.daemon.quarantine import REMOVED_MARKER, Markers, check_quarantine, run_until_finding
from coord.daemon.startup import retry_while_unavailable, wait_for_certificates
from coord.daemon.state_backups import StateBackups
from coord.daemon.telemetry import start_tracing
from coord.engine.raft.disk_health import SPACE_CHECK_S
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.engine.storage.identity import NodeIdentity, open_identity
from coord.engine.transport.peers import PeerLinks
from coord.errors import ConfigError, StorageError, Unavailable
from coord.interfaces import NodeMs
from coord.limits.descriptors import connection_limits, raise_descriptor_limit
from coord.net.addresses import split_host_port
from coord.node.coordinator import RaftCoordinator
from coord.node.replica import Replica
from coord.node.threads import DiskHangs, Worker, stop_threads
from coord.node.waiters import Waiters
from coord.server.member.shared_ids import SharedIds
from coord.server.monitoring.ack_latency import AckLatency
from coord.server.notifications.notifier import Notifier
from coord.server.rpc.auth import Authorizer
from coord.server.rpc.grpcio_limits import warn_about_missing_limits
from coord.server.serve import ApiServer, start_server
from coord.store.v1 import peer_pb2
from coord.system import SystemClock, SystemDisk, SystemRandomSource, resident_bytes
from coord.system.polling import pause
from coord.web.app import NodeHttpServer, start_http
from coord.web.sessions import OperatorSessions

log = logging.getLogger("coord.daemon")


@cache
def coord_version() -> str:
    try:
        return version("coord")
    except PackageNotFoundError:
        return "unknown"


@dataclass(slots=True)
class RunningNode:
    """A running node. `failure` completes with an exception if the node cannot continue."""

    name: NodeName
    coordinator: RaftCoordinator
    server: ApiServer
    http: NodeHttpServer
    bindings: dict[str, Binding]
    """Where each port listens, by its key."""
    failure: asyncio.Task[None]
    reload: Callable[[], None]
    """Reloads the certificates and access rules."""
    _stack: AsyncExitStack

    async def drain(self) -> None:
        """Shuts down gracefully: transfers leadership, redirects members, stops the server."""
        await self.coordinator.drain()
        await self.server.drain()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()


@dataclass(slots=True)
class _Parts:
    """What the steps of `start_node` share. The optional parts exist only after the coordinator."""

    config: Config
    clock: SystemClock
    rng: SystemRandomSource
    disk: SystemDisk
    authorizer: Authorizer
    credentials: NodeCredentials
    bindings: dict[str, Binding]
    peers: Peers
    stack: AsyncExitStack
    """Closes the ports."""
    transport: PeerLinks | None = None
    config_monitor: ConfigMonitor | None = None
    acks: AckLatency | None = None
    shared_ids: SharedIds | None = None
    backups: StateBackups | None = None
    notifier: Notifier | None = None

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope, *, flush: bool = False) -> bool:
        """Stands in for the peer transport, because it and the coordinator each need the other."""
        return self.transport is not None and self.transport.send(peer, envelope, flush=flush)


async def start_node(
    config: Config,
    name: str,
    *,
    first_start: bool = False,
    joins: bool = False,
    load_config: Callable[[], Config] | None = None,
    file: ConfigFile | None = None,
) -> RunningNode:
    """Starts a node and returns once its ports are open, possibly before it has joined Raft.

    `first_start` and `joins`: see `JoinGuard`. `load_config` rereads the configuration for
    `RunningNode.reload`. `file` is the source of `config`, for `ConfigMonitor`.

    Raises ConfigError or StorageError for problems that an operator must fix, and
    Unavailable if an address or a certificate has not become usable in time.
    """
    node_config = config.node(name)
    clock, rng = SystemClock(), SystemRandomSource()
    names, security = [node.name for node in config.nodes], config.security
    authorizer = Authorizer(clock, names, security.access, insecure=security.insecure)
    credentials = await wait_for_certificates(
        config, name, lambda: NodeCredentials(config, name, authorizer, load_config)
    )
    async with AsyncExitStack() as stack:
        disk = SystemDisk(config.data_dir(name))
        stack.push(lambda kind, _error, _traceback: None if kind is DiskHangs else disk.close())
        check_quarantine(disk)
        identity = _open_identity(config, node_config.name, disk, rng)
        disk.keep_reserve()
        bindings = await retry_while_unavailable(lambda: choose_bindings(config, node_config))
        others = [node.name for node in config.nodes if node.name != name]
        guard = JoinGuard(disk, others, first_start=first_start, joins=joins)
        is_new = not guard.admitted.is_set()
        peers = Peers(config, node_config.name, guard, authorizer, identity.incarnation)
        thread = Worker("records")
        stack.callback(stop_threads, thread)
        ports = await stack.enter_async_context(AsyncExitStack())
        markers = Markers(disk, thread, ports.aclose)
        parts = _Parts(config, clock, rng, disk, authorizer, credentials, bindings, peers, ports)
        coordinator, replica, engine = _create_coordinator(parts)
        removed: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        def on_removed(reason: str) -> None:
            if not removed.done():
                removed.set_result(reason)

        with _late_bind_errors():
            await _connect_peers(parts, coordinator, on_removed)
            server, http = await _open_ports(parts, coordinator)
        parts.acks, parts.shared_ids = server.acks, server.members.shared_ids
        parts.notifier = server.notifier
        watching = asyncio.get_running_loop().create_task(credentials.watch())
        stack.callback(watching.cancel)
        if file is not None:
            parts.config_monitor = ConfigMonitor(file, coordinator)
            stack.callback(asyncio.create_task(parts.config_monitor.run()).cancel)
        reload_due = asyncio.Event()
        reload = reload_due.set
        stack.callback(asyncio.create_task(_reload_when(reload_due, parts, server.notifier)).cancel)
        disk.measure_space_for(threading.get_ident())
        stack.callback(asyncio.create_task(_measure_space(disk, engine)).cancel)
        parts.backups = StateBackups(coordinator, backup_dir(config, name), clock)
        stack.callback(asyncio.create_task(parts.backups.run()).cancel)

        async def run() -> None:
            await wait_for_other_nodes(coordinator, guard)
            guard.thread = thread
            if guard.joins:
                engine.join()
            with gc_disabled():
                replica.start()
            if is_new and not guard.joins:
                # All nodes have just connected for the first time: there is no leader to wait for.
                engine.expire_election_timer()
            peers.set_roster_from_log(*engine.roster)
            peers.update_roster(replica.state)
            coordinator.subscribe(lambda events: peers.update_roster(replica.state))
            log.info(
                "taking part in the cluster", extra={"node": name, "applied": replica.state.applied}
            )
            await run_until_finding(coordinator, markers)

        running = asyncio.create_task(_run_until_removed(name, removed, markers, run))
        stack.push_async_callback(_stop_coordinator, running, coordinator)
        return RunningNode(
            node_config.name, coordinator, server, http, bindings, running, reload, stack.pop_all()
        )


async def _reload_when(due: asyncio.Event, parts: _Parts, notifier: Notifier) -> None:
    """Reloads when due, one at a time, so older content never replaces newer."""
    while await due.wait():
        due.clear()
        try:
            await parts.credentials.reload()
            if parts.config_monitor is not None:
                notifier.configure(await parts.config_monitor.reloaded())
        except Exception:  # No content of a file may prevent later reloads.
            log.exception("could not reload the configuration")


async def _measure_space(disk: SystemDisk, engine: SyncObjEngine) -> None:
    """Measures the free space for the engine to use at once: a leader that is low on space allows
    the others little more than SPACE_CHECK_S to notice theirs."""
    while True:
        await pause(SPACE_CHECK_S)
        with suppress(OSError):  # A disk that fails stops the node at its next sync.
            await asyncio.to_thread(disk.measure_space_for, threading.get_ident())
        engine.expire_space_check()


def _open_identity(
    config: Config, name: NodeName, disk: SystemDisk, rng: SystemRandomSource
) -> NodeIdentity:
    try:
        return open_identity(disk, rng, cluster_id=config.cluster.id, node=name, create=True)
    except StorageError as error:
        if "expected" in error.facts:  # Another node's directory; a restart would not help.
            raise ConfigError(error.message) from error
        raise


@contextmanager
def _late_bind_errors() -> Iterator[None]:
    """The addresses could be bound a moment ago, so a failure now is not a configuration error."""
    try:
        yield
    except ConfigError as error:
        if isinstance(error.__cause__, OSError | RuntimeError):  # gRPC raises the second.
            raise Unavailable(error.message) from error
        raise


async def _open_ports(
    parts: _Parts, coordinator: RaftCoordinator
) -> tuple[ApiServer, NodeHttpServer]:
    """Starts the servers for clients: gRPC, HTTP and, if configured, DNS."""
    config, bindings, authorizer = parts.config, parts.bindings, parts.authorizer
    node_config, security = config.node(coordinator.name), config.security
    limits = connection_limits(raise_descriptor_limit())
    log.info("connection limits", extra=asdict(limits))
    warn_about_missing_limits()
    tracing = start_tracing(coordinator, parts.stack)
    server = await start_server(
        coordinator,
        address=bindings["api"].address,
        ips=bindings["api"].ips,
        clock=parts.clock,
        rng=parts.rng,
        credentials=parts.credentials.api_credentials,
        connections_max=limits.api,
        heartbeat_ms=config.timing.heartbeat_ms,
        authorizer=authorizer,
        config=config,
        wrapper=tracing.wrap if tracing else None,
    )
    parts.stack.push_async_callback(server.stop)
    http = await start_http(
        coordinator,
        address=bindings["http"].address,
        ips=bindings["http"].ips,
        call=server.dispatcher.serve_http,
        tls=parts.credentials.http_context,
        pages=security.pages,
        authenticate=authorizer.authenticate_page,
        authorize=authorizer.authorize,
        connections_max=limits.http,
        sessions=None
        if security.http_read_only and security.pages is not WebAuth.SIGN_IN
        else OperatorSessions(
            authorizer,
            None if security.http_read_only else server.dispatcher.serve_http,
            parts.clock,
            parts.rng,
            host=split_host_port(node_config.http)[0],
        ),
    )
    parts.stack.push_async_callback(http.close)
    parts.credentials.update_client_ports(server, http)
    server.discovery.on_stale_term = http.metrics.count_stale_term
    server.acks.on_ack = http.metrics.observe_ack
    if binding := bindings.get("dns"):
        # Imported only if DNS is configured.
        from coord.web.dns import start_dns

        dns = await start_dns(
            coordinator,
            binding.address,
            connections_max=limits.dns,
            ips=binding.ips,
            servers=[node.dns for node in config.nodes if node.dns],
        )
        parts.stack.callback(dns.close)
    return server, http


async def _run_until_removed(
    name: str,
    removed: asyncio.Future[str],
    markers: Markers,
    run: Callable[[], Coroutine[None, None, None]],
) -> None:
    """Runs `run`, and cancels it at any stage if this node is removed from the cluster."""
    running = asyncio.get_running_loop().create_task(run())
    try:
        either: set[asyncio.Future[Any]] = {running, removed}
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if not removed.done():
            return await running
        running.cancel()
        advice = (
            f"{removed.result()}. Disable its service: it does not start with this directory again"
        )
        await markers.store(advice, REMOVED_MARKER)
        raise ConfigError(f"node {name} cannot continue: {advice}")
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def _stop_coordinator(running: asyncio.Task[None], coordinator: RaftCoordinator) -> None:
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    coordinator.close()


def _create_coordinator(parts: _Parts) -> tuple[RaftCoordinator, Replica, SyncObjEngine]:
    """Creates the components that use no sockets, on the real disk and clock."""
    config, peers = parts.config, parts.peers
    name, initial_roster = peers.name, peers.initial_roster()
    engine = SyncObjEngine(
        name=name,
        peers=[node.name for node in initial_roster.nodes],
        clock=parts.clock,
        rng=parts.rng,
        disk=parts.disk,
        settings=EngineSettings(
            election_min_ms=config.timing.election_min_ms,
            election_max_ms=config.timing.election_max_ms,
            append_period_ms=append_period_ms(config.timing),
            configured_budget=lease_budget(config),
            fsync=config.storage.fsync,
        ),
    )
    waiters = Waiters()
    replica = Replica(
        name=name,
        engine=engine,
        clock=parts.clock,
        settings=config.settings,
        acknowledge=waiters.acknowledge_vouched,
        groups=[
            Group(name=group, spec=spec, slots=(Slot(),) * spec.slots)
            for group, spec in fitting(config.groups)
        ],
        snapshot_every=config.storage.snapshot_every,
        cluster_uid=parts.rng.token(8).hex(),
        receipt_key=parts.rng.token(KEY_BYTES),
        addresses={node.name: node.api for node in config.nodes},
        incarnation=peers.hello.incarnation,
        timeout_factor=config.timing.timeout_factor,
    )
    coordinator = RaftCoordinator(
        replica=replica,
        waiters=waiters,
        engine=engine,
        links=parts,
        rng=parts.rng,
        initial_roster=peers.initial_roster,
        build_report=partial(_build_report, parts, started_ms=parts.clock.node_ms()),
    )
    return coordinator, replica, engine


def _build_report(parts: _Parts, started_ms: NodeMs) -> peer_pb2.NodeReport:
    """This node's report, except for the engine's fields."""
    node_config = parts.config.node(parts.peers.name)
    report = peer_pb2.NodeReport(
        version=coord_version(),
        free_bytes=parts.disk.free_bytes(),
        free_inodes=parts.disk.free_inodes(),
        rss_bytes=resident_bytes(),
        zone=node_config.zone,
        api=node_config.api,
        http=node_config.http,
        uptime_ms=parts.clock.node_ms() - started_ms,
        feature_level=FEATURE_LEVEL,
        incarnation=parts.peers.hello.incarnation,
    )
    if parts.transport is not None:
        round_trips_ms = [link.round_trip_ms for link in parts.transport.connected.values()]
        report.round_trip_ms = max(round_trips_ms, default=0.0)
    for part in (
        parts.acks,
        parts.shared_ids,
        parts.notifier,
        parts.config_monitor,
        parts.credentials,
        parts.transport,
        parts.backups,
    ):
        if part is not None:
            part.add_to_report(report)
    return report


async def _connect_peers(
    parts: _Parts, coordinator: RaftCoordinator, on_removed: Callable[[str], None]
) -> None:
    """Starts the peer transport. Calls `on_removed` if a peer reports this node's removal."""
    name, config, peers = coordinator.name, parts.config, parts.peers
    binding = parts.bindings["peer"]

    def connected(peer: NodeName) -> None:
        peers.peer_connected(peer)
        coordinator.connected(peer)

    parts.transport = peers.links = PeerLinks(
        name=name,
        addresses={node.name: node.peer for node in config.nodes},
        listen=binding.address,
        hello=peers.hello,
        rng=parts.rng,
        on_message=coordinator.receive,
        on_connected=connected,
        on_disconnected=coordinator.disconnected,
        on_hello=peers.check_peer,
        on_removed=on_removed,
        tls=parts.credentials.peer_contexts(),
        election_max_ms=config.timing.election_max_ms,
    )
    parts.credentials.update_peer_port(parts.transport)
    await parts.transport.start(binding.ips)
    parts.stack.push_async_callback(parts.transport.close)
