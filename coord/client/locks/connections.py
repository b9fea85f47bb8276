"""Keeps the connections of locks open between uses, which saves each use a TLS handshake."""

import asyncio
import contextvars
import os
from asyncio.tasks import create_task
from collections.abc import Callable, Collection, Iterator
from concurrent import futures
from contextlib import contextmanager
from dataclasses import dataclass

from coord.api.v1 import discovery_pb2
from coord.api.v1.discovery_pb2_grpc import DiscoveryServiceStub
from coord.client.runtime import fork
from coord.client.runtime.loop_thread import shared_loop
from coord.client.shared_connection import Multiplexer
from coord.client.transport.binding import ClusterBinding
from coord.client.transport.channel import Tls, Token
from coord.client.transport.refusals import call_past_refusals
from coord.client.transport.stream import StreamFactory
from coord.errors import CoordError, LockTimeout, NotFound

IDLE_S = 60.0
"""An unused connection is closed after this time."""
IDLE_MAX = 8
"""The most unused connections. A program may pass a new function as `token` for each use."""
CLUSTERS_MAX = 1_000
"""The most sets of endpoints for which the process remembers the cluster."""
READ_TIMEOUT_S = 1.0
FORK_TIMEOUT_S = 2.0
"""How long a fork waits for the unused connections to close."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LockTarget:
    """Uses with equal targets share a connection."""

    endpoints: tuple[str, ...]
    tls: Tls | None
    token: Token | None
    discover: bool
    cluster: str
    host_clock: str


class KeptConnection(Multiplexer):
    """Stays open without members, until `close`."""

    _is_kept = True

    def __init__(self, target: LockTarget) -> None:
        super().__init__(
            endpoints=target.endpoints,
            tls=target.tls,
            token=target.token,
            discover=target.discover,
            cluster=target.cluster,
            host_clock=target.host_clock,
        )
        self.target = target
        self.cluster: ClusterBinding = self.directory.cluster
        self.remembered = self.cluster
        """What the process knows of the cluster at these endpoints. It outlives the connection."""
        self.users = 0
        self.reusable = True
        self.idle_timer: asyncio.TimerHandle | None = None

    def connect(self, send_heartbeat: Callable[[], None]) -> StreamFactory:
        pool = super().connect(send_heartbeat)
        assert self._pool is not None
        # Otherwise each use would have to find out for itself that a node has failed.
        pool.endpoints = self._pool.endpoints
        return pool

    async def holders(self, group: str) -> dict[int, str]:
        """Asks one node who holds the group's slots now. Raises CoordError."""
        pool, request = self._pool, discovery_pb2.ListMembersRequest(group=group)
        assert pool is not None
        endpoint, _ = pool.endpoints.pick(pool.clock.member_ms())
        response = await call_past_refusals(
            pool, endpoint, DiscoveryServiceStub, "ListMembers", request, READ_TIMEOUT_S
        )
        return {slot: member.id for member in response.members for slot in member.slots}

    async def close(self) -> None:
        streams, self._streams = [one.stream for one in self._streams.values()], {}
        for stream in streams:
            stream.close()
        for stream in streams:
            await stream.wait_closed()
        await self._close_pool()


class KeptConnections:
    """Use the instance `connections`, in the shared loop."""

    def __init__(self) -> None:
        self._open: list[KeptConnection] = []
        """The one that was used last is at the end."""
        self._clusters: dict[tuple[frozenset[str], str], ClusterBinding] = {}
        """The clusters met, by endpoints and name, most recently needed last."""
        self._closing: set[asyncio.Task[None]] = set()
        self._releasing: set[asyncio.Task[None]] = set()

    def cancel_at_fork(self, use: asyncio.Task[None]) -> None:
        """For a use that its caller regards as over, but that still has its connection."""
        self._releasing.add(use)
        use.add_done_callback(self._releasing.discard)

    @contextmanager
    def borrow(self, target: LockTarget) -> Iterator[KeptConnection]:
        connection = next(
            (one for one in self._open if one.reusable and one.target == target), None
        )
        if connection is None:
            connection = KeptConnection(target)
            self._recall_cluster(connection)
            fork.note_open(connection)
            self._open.append(connection)
        if connection.idle_timer is not None:
            connection.idle_timer.cancel()
        connection.users += 1
        try:
            yield connection
        except CoordError as error:
            # The next use connects again, and reads its credentials again.
            connection.reusable &= isinstance(error, LockTimeout | NotFound)
            raise
        finally:
            connection.users -= 1
            if not connection.users:
                self._keep(connection)

    def forget_clusters(self, endpoints: Collection[str] | None = None) -> None:
        """Forgets these clusters or all, for tests that reuse ports. For any thread."""
        for key, remembered in self._clusters.copy().items():
            if endpoints is None or not key[0].isdisjoint(endpoints):
                self._clusters.pop(key, None)
                for connection in self._open.copy():
                    connection.reusable &= connection.remembered is not remembered

    def _recall_cluster(self, new: KeptConnection) -> None:
        key = frozenset(new.target.endpoints), new.target.cluster
        new.remembered = self._clusters[key] = self._clusters.pop(key, ClusterBinding(()))
        if len(self._clusters) > CLUSTERS_MAX:
            del self._clusters[next(iter(self._clusters))]
        for other in self._open:
            if other.remembered is new.remembered:
                _copy_cluster(other.cluster, new.remembered)
        must_ask = new.cluster.must_ask
        _copy_cluster(new.remembered, new.cluster)
        new.cluster.must_ask = must_ask  # The survey also finds the nodes that hang.

    def _keep(self, connection: KeptConnection) -> None:
        if not connection.reusable:
            self._close(connection)
            return
        loop = asyncio.get_running_loop()
        connection.idle_timer = loop.call_later(IDLE_S, self._close, connection)
        self._open.remove(connection)
        self._open.append(connection)
        for oldest in self._idle()[:-IDLE_MAX]:
            self._close(oldest)

    def _idle(self) -> list[KeptConnection]:
        return [one for one in self._open if not one.users]

    def _close(self, connection: KeptConnection) -> None:
        if connection.idle_timer is not None:
            connection.idle_timer.cancel()
        task = create_task(connection.close())
        self._closing.add(task)
        _copy_cluster(connection.cluster, connection.remembered)
        self._open.remove(connection)
        task.add_done_callback(lambda _: fork.note_closed(connection))
        task.add_done_callback(self._closing.discard)

    async def _close_idle(self) -> None:
        for use in self._releasing:
            use.cancel()
        if self._releasing:
            await asyncio.wait(self._releasing)
        for connection in self._idle():
            self._close(connection)
        if self._closing:
            await asyncio.wait(self._closing)

    def before_fork(self) -> None:
        """A child can use gRPC only if its parent had no connection."""
        if fork.is_inherited() or not (self._releasing or self._idle() or self._closing):
            return
        loop = shared_loop()
        if asyncio._get_running_loop() is not loop:
            submit = asyncio.run_coroutine_threadsafe
            closed = contextvars.Context().run(submit, self._close_idle(), loop)
            futures.wait([closed], FORK_TIMEOUT_S)


def _copy_cluster(source: ClusterBinding, to: ClusterBinding) -> None:
    if snapshot := source.snapshot():
        to.restore(snapshot)


connections = KeptConnections()
if hasattr(os, "register_at_fork"):
    # It runs before the handler of `fork`, because that was registered earlier.
    os.register_at_fork(before=connections.before_fork)
