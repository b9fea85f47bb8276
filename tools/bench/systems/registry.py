"""A common interface to coord and its peers, each with a given timing."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from coord.daemon.local import LocalCluster
from coord.errors import ConfigError
from tools.bench.cluster import MemberGroup, start_witness
from tools.bench.systems.base import PeerCluster, PeerMemberGroup, PeerTiming, install
from tools.bench.systems.etcd.cluster import Etcd
from tools.bench.systems.sentinel.cluster import Sentinel
from tools.bench.systems.zookeeper.cluster import ZooKeeper
from tools.bench.timing import Timing

COORD = "coord"
PEER_CLUSTERS: Mapping[str, type[PeerCluster]] = {
    "etcd": Etcd,
    "zookeeper": ZooKeeper,
    "sentinel": Sentinel,
}
MEMBERS = ("member-1", "member-2", "member-3")


class System(NamedTuple):
    """One system with one timing."""

    make: Callable[[Path], LocalCluster]
    lease_ms: int
    settings: str
    """A description of the settings other than the lease."""
    when_partitioned: str = "steps down before failover"
    witnessed: bool = False

    @asynccontextmanager
    async def start_nodes(self) -> AsyncIterator[LocalCluster]:
        # Unlike /tmp, /var/tmp is on a disk everywhere.
        with TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
            async with self.make(Path(folder)) as cluster:
                yield cluster

    @asynccontextmanager
    async def start_group(self) -> AsyncIterator[MemberGroup]:
        """Start the nodes and three members."""
        async with self.start_nodes() as cluster, AsyncExitStack() as stack:
            group = (PeerMemberGroup if isinstance(cluster, PeerCluster) else MemberGroup)(
                cluster, MEMBERS
            )
            if self.witnessed:
                group.witness = await stack.enter_async_context(start_witness(cluster))
            stack.push_async_callback(group.close)
            for member in MEMBERS:
                await group.start_member(member)
            yield group


def configure_coord(times: Timing, *, witnessed: bool = False) -> System:
    make = partial(LocalCluster, settings=times.settings)
    return System(make, times.lease, times.description, witnessed=witnessed)


def configure_peer(peer: type[PeerCluster], timing: PeerTiming) -> System:
    settings = peer.timer.format(timing.timer_ms)
    return System(partial(peer, timing=timing), timing.lease_ms, settings, peer.when_partitioned)


def install_peers(peers: str, *supported: str) -> dict[str, type[PeerCluster]]:
    """Install and return the peer clusters named in `peers` ("etcd,zookeeper").

    Raises ConfigError for a name that is not `supported`, and Unavailable if installation fails.
    """
    names = [name for name in peers.split(",") if name]
    if unknown := [name for name in names if name not in supported]:
        raise ConfigError(
            f"unsupported peer: {', '.join(unknown)}; choose from {', '.join(supported)}"
        )
    peer_clusters = {name: PEER_CLUSTERS[name] for name in names if name in PEER_CLUSTERS}
    if peer_clusters:
        install(list(peer_clusters.values()))
    return peer_clusters
