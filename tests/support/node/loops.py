"""Three nodes in one event loop: real coordinators, engines and gRPC servers; links and disks in
memory, so that a test can drop single messages and delay an fsync."""

import asyncio
import threading
from contextlib import AsyncExitStack, asynccontextmanager

import grpc

from coord.api.v1 import admin_pb2_grpc, discovery_pb2_grpc, member_pb2_grpc
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import initial_roster
from coord.core.state import Group, Settings, Slot
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.errors import Unavailable
from coord.node.coordinator import RaftCoordinator
from coord.node.replica import Replica
from coord.node.request_series import RequestSeries
from coord.node.waiters import Waiters
from coord.server.serve import start_server
from coord.store.v1 import peer_pb2
from coord.system import SystemClock, SystemRandomSource
from tests.support.waiting import until
from tools.sim.env.disk import MemoryDisk

NAMES = ("n1", "n2", "n3")


class PausableClock(SystemClock):
    """While Raft's clock is paused, a leader stays leader however slow the test machine is."""

    def __init__(self):
        super().__init__()
        self._paused_at = None
        self._skipped_s = 0

    def engine_s(self):
        return self._paused_at or super().engine_s() - self._skipped_s

    def pause(self):
        self._paused_at = self.engine_s()

    def resume(self):
        self._skipped_s = super().engine_s() - self.engine_s()
        self._paused_at = None


class Node:
    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.engine = SyncObjEngine(
            name=name,
            peers=NAMES,
            clock=cluster.clock,
            rng=SystemRandomSource(),
            disk=MemoryDisk(),
            settings=EngineSettings(),
        )
        waiters = Waiters()
        replica = Replica(
            name=name,
            engine=self.engine,
            clock=cluster.clock,
            settings=Settings(cluster_id="test"),
            acknowledge=waiters.acknowledge_vouched,
            groups=[Group(name="g", slots=(Slot(),))],
        )
        # On a paused clock, any requests would form a series, and the wait for the next never end.
        replica._series = RequestSeries(gap_ms=-1)
        replica.start()
        self.coordinator = RaftCoordinator(
            replica=replica,
            waiters=waiters,
            engine=self.engine,
            links=self,
            rng=SystemRandomSource(),
            initial_roster=lambda: initial_roster(NAMES),
            build_report=lambda: peer_pb2.NodeReport(
                feature_level=FEATURE_LEVEL, free_bytes=1 << 40
            ),
        )

    @property
    def state(self):
        return self.coordinator.state

    def send(self, peer, envelope, flush=False):
        if peer in NAMES and not self.cluster.drops(self, envelope):
            receive = self.cluster.nodes[peer].coordinator.receive
            asyncio.get_running_loop().call_soon(receive, self.name, envelope)
        return True

    async def start(self, stack):
        stack.callback(self.coordinator.close)
        stack.callback(asyncio.create_task(self.coordinator.run()).cancel)
        for peer in set(NAMES) - {self.name}:
            self.coordinator.connected(peer)
        self.server = await start_server(
            self.coordinator,
            address="127.0.0.1:0",
            clock=self.cluster.clock,
            rng=SystemRandomSource(),
        )
        stack.push_async_callback(self.server.stop)
        self.endpoint = f"127.0.0.1:{self.server.port}"
        channel = await stack.enter_async_context(grpc.aio.insecure_channel(self.endpoint))
        self.admin = admin_pb2_grpc.AdminServiceStub(channel)
        self.discovery = discovery_pb2_grpc.DiscoveryServiceStub(channel)
        self.members = member_pb2_grpc.MemberServiceStub(channel)


class Cluster:
    def __init__(self):
        self.clock = PausableClock()
        self.drops = lambda sender, envelope: False
        self.nodes = {name: Node(self, name) for name in NAMES}

    def partition(self):
        self.drops = lambda sender, envelope: True

    def heal(self):
        self.drops = lambda sender, envelope: False
        self.clock.resume()

    async def lose_leader(self):
        self.partition()
        self.clock.resume()
        await until(lambda: self.leader.coordinator.status().leader is None)


@asynccontextmanager
async def running():
    """A cluster with a leader and the group 'g'. Raft's clock is paused."""
    cluster = Cluster()
    nodes = list(cluster.nodes.values())

    def settled():
        last = max(node.coordinator.status().last_index for node in nodes)
        return any(node.coordinator.leading for node in nodes) and all(
            node.state.applied == last and node.state.feature_level == FEATURE_LEVEL
            for node in nodes
        )

    async def all_reach_the_leader():
        try:
            for node in nodes:
                await node.coordinator.read_barrier(timeout_ms=1000)
            async with asyncio.timeout(1):
                await until(settled)
        except (Unavailable, TimeoutError):
            return False
        return True

    async with AsyncExitStack() as stack:
        for node in nodes:
            await node.start(stack)
        await until(settled)
        cluster.clock.pause()
        # A change of leader may have begun just before the pause.
        while not await all_reach_the_leader():
            cluster.clock.resume()
            await until(settled)
            cluster.clock.pause()
        cluster.leader, *cluster.followers = sorted(nodes, key=lambda n: not n.coordinator.leading)
        yield cluster


def block_fsync(nodes):
    """Returns the names of the nodes that are waiting, and the event that lets them go on."""
    blocked, release = set(), threading.Event()
    for node in nodes:

        def slow_sync(name=node.name, sync=node.engine.sync):
            blocked.add(name)
            release.wait()
            sync()

        node.engine.sync = slow_sync
    return blocked, release
