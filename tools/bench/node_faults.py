"""Faults of a benchmark's nodes, in the same way for every system."""

import signal
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from coord.daemon.local import LocalCluster, Place
from coord.errors import Unavailable

SLOW_SYNC_MS = 750
ESTABLISHED = "01"
"""A connection's state in /proc/net/tcp."""


def build_slow_syncs(folder: Path) -> Path:
    launcher, source = folder / "slow_syncs", Path(__file__).with_name("slow_syncs.c")
    try:
        subprocess.run(("cc", "-O", "-o", launcher, source), check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Unavailable(f"cannot compile {source}: {error}; install a C compiler") from None
    return launcher


def allow_slow_syncs(cluster: LocalCluster) -> None:
    """Prepare for `slow_syncs`, before the nodes start."""
    launcher = build_slow_syncs(cluster.folder)
    for node in cluster.nodes.values():
        node.place = Place(enter=(str(launcher), str(_delay_file(cluster, node.name))))


def _delay_file(cluster: LocalCluster, name: str) -> Path:
    return cluster.folder / f"{name}.sync-ms"


@asynccontextmanager
async def slow_syncs(cluster: LocalCluster, names: Sequence[str]) -> AsyncIterator[None]:
    files = [_delay_file(cluster, name) for name in names]
    for file in files:
        file.write_text(str(SLOW_SYNC_MS))
    yield
    for file in files:
        file.unlink()


@asynccontextmanager
async def killed(cluster: LocalCluster, names: Sequence[str]) -> AsyncIterator[None]:
    for name in names:
        await cluster.kill(name)
    yield
    for name in names:
        await cluster.start(name)


@asynccontextmanager
async def frozen(cluster: LocalCluster, names: Sequence[str]) -> AsyncIterator[None]:
    processes = [process for name in names if (process := cluster.nodes[name].process)]
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    yield
    for process in processes:
        process.send_signal(signal.SIGCONT)


def count_connections(cluster: LocalCluster) -> Counter[str]:
    """Return the number of clients' connections to each node."""
    names = {int(node.api.rpartition(":")[2]): name for name, node in cluster.nodes.items()}
    found: Counter[str] = Counter()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text().splitlines()[1:]:
            _, local, _, state, _ = line.split(maxsplit=4)
            if state == ESTABLISHED and (name := names.get(int(local.rpartition(":")[2], 16))):
                found[name] += 1
    return found
