"""Puts one node together and takes it apart again: the only place that knows every room."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Self

from coord.config.schema import Config, WebAuth
from coord.config.timing import append_period_ms
from coord.core.ids import NodeName
from coord.core.nodes import FEATURE_LEVEL
from coord.core.state import Group, Slot
from coord.daemon.credentials import Papers
from coord.daemon.gc_tuning import gc_disabled
from coord.daemon.join_guard import JoinGuard
from coord.daemon.peers import Neighbours
from coord.daemon.quarantine import check_quarantine, quarantine
from coord.daemon.telemetry import open_spans
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.engine.storage.identity import open_identity
from coord.engine.transport.peers import PeerLinks
from coord.errors import StorageError
from coord.limits.descriptors import connection_limits, raise_descriptor_limit
from coord.node.coordinator import Coordinator
from coord.node.replica import Replica
from coord.node.state_check import StateDiverged
from coord.server.monitoring.ack_latency import Acks
from coord.server.rpc.auth import Authorizer
from coord.server.serve import Server, start_server
from coord.store.v1 import peer_pb2
from coord.system import SystemClock, SystemDisk, SystemRandomSource, resident_bytes
from coord.web.app import HttpServer, start_http
from coord.web.sessions import Signing

log = logging.getLogger("coord.daemon")


@cache
def coord_version() -> str:
    try:
        return version("coord")
    except PackageNotFoundError:
        return "unknown"


@dataclass(slots=True)
class Node:
    """A running node. `failure` ends, with the exception, if it cannot go on."""

    name: NodeName
    coordinator: Coordinator
    server: Server
    http: HttpServer
    failure: asyncio.Task[None]
    reload: Callable[[], None]
    """Reads certificates, and who may call, again."""
    _parts: AsyncExitStack

    async def drain(self) -> None:
        """Leaves politely: leadership first, then the members, then the servers."""
        await self.coordinator.drain()
        await self.server.drain()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._parts.aclose()


async def start_node(
    config: Config,
    name: str,
    *,
    first_start: bool = False,
    joins: bool = False,
    read: Callable[[], Config] | None = None,
) -> Node:
    """Starts a node and returns when its servers listen. It may still have to wait for the others.

    `joins`: it is new to a cluster that runs. `read`: gets the configuration anew, for
    `Node.reload`. Raises ConfigError or StorageError for everything that an operator has to mend.
    """
    own = config.node(name)
    clock, rng = SystemClock(), SystemRandomSource()
    authorizer = _authorizer(config, clock)
    papers = Papers(config, name, authorizer, read)
    async with AsyncExitStack() as parts:
        disk = SystemDisk(config.data_dir(name))
        parts.callback(disk.close)
        check_quarantine(disk)
        identity = open_identity(
            disk, rng, cluster_id=config.cluster.id, node=own.name, create=True
        )
        others = [node.name for node in config.nodes if node.name != name]
        admission = JoinGuard(disk, others, first_start=first_start, joins=joins)
        neighbours = Neighbours(config, own.name, admission, authorizer, identity.incarnation)
        links = _Links()
        coordinator, replica, engine = _coordinator(config, clock, rng, disk, links, neighbours)
        removed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        await _connect(config, coordinator, rng, links, neighbours, papers, parts, removed)
        server, http = await _open_ports(config, coordinator, clock, rng, authorizer, papers, parts)
        links.acks = server.acks
        watching = asyncio.get_running_loop().create_task(papers.watch())
        parts.callback(watching.cancel)

        async def run() -> None:
            if not admission.admitted.is_set():
                log.warning(
                    "first start with this data directory: waiting until every node has been met",
                    extra={"missing": ", ".join(admission.missing)},
                )
                await admission.admitted.wait()
            if admission.joins:
                engine.join()
            with gc_disabled():
                replica.start()
            neighbours.set_roster_from_log(*engine.roster)
            neighbours.update_roster(replica.state)
            coordinator.subscribe(lambda events: neighbours.update_roster(replica.state))
            log.info("taking part", extra={"node": name, "applied": replica.state.applied})
            try:
                await coordinator.run()
            except StateDiverged as error:
                quarantine(disk, error.message)
                raise

        running = asyncio.get_running_loop().create_task(_unless(removed, run()))
        parts.push_async_callback(_end, running, coordinator)
        return Node(own.name, coordinator, server, http, running, papers.reload, parts.pop_all())


async def _open_ports(
    config: Config,
    coordinator: Coordinator,
    clock: SystemClock,
    rng: SystemRandomSource,
    authorizer: Authorizer,
    papers: Papers,
    parts: AsyncExitStack,
) -> tuple[Server, HttpServer]:
    """For everybody who is no node."""
    own = config.node(coordinator.name)
    limits = connection_limits(raise_descriptor_limit())
    log.info("connection limits", extra=asdict(limits))
    spans = open_spans(coordinator, parts)
    server = await start_server(
        coordinator,
        address=own.api,
        clock=clock,
        rng=rng,
        credentials=papers.api_credentials(),
        connections_max=limits.api,
        heartbeat_ms=config.timing.heartbeat_ms,
        authorizer=authorizer,
        config=config,
        around=spans.around if spans else None,
    )
    parts.push_async_callback(server.stop)
    http = await start_http(
        coordinator,
        address=own.http,
        call=server.calls.ask,
        tls=papers.pages,
        knows=authorizer.look if config.security.pages is not WebAuth.OPEN else None,
        admit=authorizer.admit,
        connections_max=limits.http,
        signing=Signing(authorizer, server.calls.ask, clock, rng, host=own.http.rpartition(":")[0]),
    )
    parts.push_async_callback(http.close)
    server.discovery.on_stale_term = http.metrics.stale_term
    server.acks.on_ack = http.metrics.acknowledged
    if own.dns:
        # Loaded only where it is wanted.
        from coord.web.dns import start_dns

        dns = await start_dns(coordinator, own.dns, connections_max=limits.dns)
        parts.callback(dns.close)
    return server, http


def _authorizer(config: Config, clock: SystemClock) -> Authorizer:
    nodes, security = [node.name for node in config.nodes], config.security
    return Authorizer(clock, nodes, security.access, insecure=security.insecure)


async def _unless(removed: asyncio.Future[None], run: Coroutine[None, None, None]) -> None:
    """A node that was removed stops by itself, wherever it is."""
    running = asyncio.get_running_loop().create_task(run)
    try:
        await asyncio.wait({running, removed}, return_when=asyncio.FIRST_COMPLETED)
        await (removed if removed.done() else running)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def _end(running: asyncio.Task[None], coordinator: Coordinator) -> None:
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    coordinator.close()


class _Links:
    """The links report to the coordinator, which sends over them: one of them has to come first."""

    def __init__(self) -> None:
        self.real: PeerLinks | None = None
        self.acks: Acks | None = None
        """As slow as members find this node; the others are told, too."""

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope) -> bool:
        return self.real is not None and self.real.send(peer, envelope)


def _coordinator(
    config: Config,
    clock: SystemClock,
    rng: SystemRandomSource,
    disk: SystemDisk,
    links: _Links,
    neighbours: Neighbours,
) -> tuple[Coordinator, Replica, SyncObjEngine]:
    """The machines that know no socket, over this machine's disk and clocks."""
    name, founders = neighbours.name, neighbours.founders()
    engine = SyncObjEngine(
        name=name,
        peers=[node.name for node in founders.nodes],
        clock=clock,
        rng=rng,
        disk=disk,
        settings=EngineSettings(
            election_min_ms=config.timing.election_min_ms,
            election_max_ms=config.timing.election_max_ms,
            append_period_ms=append_period_ms(config.timing.election_min_ms),
            fsync=config.storage.fsync,
        ),
    )
    replica = Replica(
        name=name,
        engine=engine,
        clock=clock,
        settings=config.settings,
        groups=[
            Group(name=group, spec=spec, slots=(Slot(),) * spec.slots)
            for group, spec in config.groups
        ],
        snapshot_every=config.storage.snapshot_every,
    )
    coordinator = Coordinator(
        replica=replica,
        engine=engine,
        links=links,
        rng=rng,
        founders=neighbours.founders,
        describe=_describer(config, neighbours, clock, disk, links),
    )
    return coordinator, replica, engine


def _describer(
    config: Config, neighbours: Neighbours, clock: SystemClock, disk: SystemDisk, links: _Links
) -> Callable[[], peer_pb2.NodeReport]:
    """What this node tells of itself, but for what the engine knows."""
    own, started_ms = config.node(neighbours.name), clock.node_ms()

    def describe() -> peer_pb2.NodeReport:
        report = peer_pb2.NodeReport(
            version=coord_version(),
            free_bytes=disk.free_bytes(),
            rss_bytes=resident_bytes(),
            zone=own.zone,
            api=own.api,
            http=own.http,
            uptime_ms=clock.node_ms() - started_ms,
            feature_level=FEATURE_LEVEL,
            incarnation=neighbours.hello.incarnation,
        )
        if links.real is not None:
            trips_ms = [link.round_trip_ms for link in links.real.connected.values()]
            report.round_trip_ms = max(trips_ms, default=0.0)
        if links.acks is not None:
            links.acks.tell(report)
        return report

    return describe


async def _connect(
    config: Config,
    coordinator: Coordinator,
    rng: SystemRandomSource,
    links: _Links,
    neighbours: Neighbours,
    papers: Papers,
    parts: AsyncExitStack,
    removed: asyncio.Future[None],
) -> None:
    """Calls the other nodes. `removed` fails if they want this one no more."""
    name = coordinator.name

    def connected(peer: NodeName) -> None:
        neighbours.peer_connected(peer)
        coordinator.connected(peer)

    def unwanted(reason: str) -> None:
        if not removed.done():
            removed.set_exception(StorageError(f"node {name} cannot go on: {reason}"))

    links.real = neighbours.links = PeerLinks(
        name=name,
        addresses={node.name: node.peer for node in config.nodes},
        listen=config.node(name).peer,
        hello=neighbours.hello,
        rng=rng,
        on_message=coordinator.receive,
        on_connected=connected,
        on_disconnected=coordinator.disconnected,
        on_hello=neighbours.check_peer,
        on_removed=unwanted,
        tls=papers.links(),
    )
    papers.on_links = links.real.reload_tls
    await links.real.start()
    parts.push_async_callback(links.real.close)
