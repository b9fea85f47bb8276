"""coord and its peers behind one face, each at the settings that are tried for it."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from coord.daemon.local import LocalCluster
from coord.errors import ConfigError
from tools.bench.cluster import Troupe, witness
from tools.bench.systems.base import Pace, Rival, RivalTroupe, install
from tools.bench.systems.etcd.cluster import Etcd
from tools.bench.systems.sentinel.cluster import Sentinel
from tools.bench.systems.zookeeper.cluster import ZooKeeper
from tools.bench.timing import Times

COORD = "coord"
RIVALS: Mapping[str, type[Rival]] = {"etcd": Etcd, "zookeeper": ZooKeeper, "sentinel": Sentinel}
MEMBERS = ("member-1", "member-2", "member-3")


class System(NamedTuple):
    """One of them, at one setting."""

    make: Callable[[Path], LocalCluster]
    lease_ms: int
    settings: str
    """But for the lease; for people."""
    cut_off: str = "stops in time"
    witnessed: bool = False

    @asynccontextmanager
    async def nodes(self) -> AsyncIterator[LocalCluster]:
        # Unlike /tmp, /var/tmp is on a disk everywhere.
        with TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
            async with self.make(Path(folder)) as cluster:
                yield cluster

    @asynccontextmanager
    async def standing(self) -> AsyncIterator[Troupe]:
        """With three members."""
        async with self.nodes() as cluster, AsyncExitStack() as ending:
            company = (RivalTroupe if isinstance(cluster, Rival) else Troupe)(cluster, MEMBERS)
            if self.witnessed:
                company.witness = await ending.enter_async_context(witness(cluster))
            ending.push_async_callback(company.close)
            for member in MEMBERS:
                await company.enter(member)
            yield company


def ours(times: Times, *, witnessed: bool = False) -> System:
    make = partial(LocalCluster, settings=times.settings)
    return System(make, times.lease, times.told, witnessed=witnessed)


def theirs(rival: type[Rival], pace: Pace) -> System:
    told = rival.timer.format(pace.timer_ms)
    return System(partial(rival, pace=pace), pace.lease_ms, told, rival.cut_off)


def chosen(peers: str, *known: str) -> dict[str, type[Rival]]:
    """The coordinators among `peers` ("etcd,zookeeper"), installed. Raises ConfigError for a name
    that is not `known`, Unavailable for what cannot be installed."""
    names = [name for name in peers.split(",") if name]
    if unknown := [name for name in names if name not in known]:
        raise ConfigError(f"no such peer here: {', '.join(unknown)}; there are {', '.join(known)}")
    rivals = {name: RIVALS[name] for name in names if name in RIVALS}
    if rivals:
        install(list(rivals.values()))
    return rivals
