"""Faults of nodes and members.

A fault is a context manager: entering injects it and leaving removes it. Processes that died
meanwhile are restarted by the testbed's service manager.
"""

import asyncio
import os
import random
import resource
import signal
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)

from tools.chaos import cgroups
from tools.chaos.network import LinkConditions
from tools.chaos.testbed import Testbed, signal_process
from tools.sim.env.rng import SimRandomSource

Fault = Callable[[Testbed, str, random.Random], AbstractAsyncContextManager[None]]
FLOOD_CONNECTIONS = 300
"""The number of idle connections that a flood opens at once, repeatedly."""
FLOOD_HOLD_S = 0.1
LOSSY = LinkConditions(loss=0.05, delay_s=0.04, jitter_s=0.03)
"""Like a poor intercontinental link."""
SYNC_MS = (20, 100, 500, 2000)
"""The fsync latency of a slow disk, from old through busy to failing."""
STEPS_S = (-86_400, -30, 30, 86_400)


# ---- processes ----


@asynccontextmanager
async def killed(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """SIGKILL, and no restart until the fault ends."""
    await testbed.stop(victim)
    yield
    testbed.allow_restart(victim)


@asynccontextmanager
async def frozen(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """SIGSTOP, then SIGCONT."""
    process = testbed.process(victim)
    if process:
        signal_process(process, signal.SIGSTOP)
    try:
        yield
    finally:
        if process:
            signal_process(process, signal.SIGCONT)


@contextmanager
def limited(pid: int, limit: int, usage: Callable[[int], int], spare: int = 0) -> Iterator[None]:
    """Lower a process's soft limit to its current usage plus `spare`.

    Does nothing to a process that has exited: a fault of the whole cluster may kill it at any time.
    """
    original = None
    if pid:
        with suppress(ProcessLookupError, FileNotFoundError):
            soft, hard = usage(pid) + spare, resource.prlimit(pid, limit)[1]
            original = resource.prlimit(pid, limit, (min(soft, hard) if hard >= 0 else soft, hard))
    try:
        yield
    finally:
        if original:
            with suppress(ProcessLookupError):
                resource.prlimit(pid, limit, original)


@asynccontextmanager
async def out_of_descriptors(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """It cannot open files or accept connections."""
    with limited(testbed.pid(victim), resource.RLIMIT_NOFILE, lambda pid: len(descriptors(pid))):
        yield


def descriptors(pid: int) -> set[int]:
    try:
        return set(map(int, os.listdir(f"/proc/{pid}/fd")))
    except PermissionError:  # The directory of a process that has exited belongs to root.
        raise ProcessLookupError(pid) from None


@asynccontextmanager
async def out_of_memory(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Allocations fail beyond its current usage.

    A node is also flooded, so that it has to allocate.
    """
    spare = rng.randrange(1 << 20)
    async with AsyncExitStack() as stack:
        stack.enter_context(limited(testbed.pid(victim), resource.RLIMIT_DATA, data_bytes, spare))
        if victim in testbed.nodes:
            await stack.enter_async_context(flooded(testbed, victim, rng))
        yield
    if victim not in testbed.nodes:
        # The gateway uses Python's http.server, which hangs forever after it fails to start a
        # thread. The gateway has no health check that would detect this.
        await testbed.stop(victim)
        testbed.allow_restart(victim)


@asynccontextmanager
async def out_of_threads(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It cannot start threads or processes."""
    with cgroups.without_tasks(testbed.folder.name, [testbed.pid(victim)]):
        yield


def data_bytes(pid: int) -> int:
    """Return the usage that RLIMIT_DATA limits."""
    with open(f"/proc/{pid}/status") as status:
        for line in status:
            if line.startswith("VmData"):
                return int(line.split()[1]) * 1024
    raise ProcessLookupError(pid)  # It has released its memory, and is not reaped yet.


@asynccontextmanager
async def clock_stepped(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Its wall clock jumps, and later jumps back."""
    testbed.step_clock(victim, rng.choice(STEPS_S))
    yield
    testbed.step_clock(victim, 0)


# ---- the network ----


@asynccontextmanager
async def cut_off(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It is partitioned from all other hosts."""
    others = testbed.others(victim)
    with testbed.drop_packets([victim], others), testbed.drop_packets(others, [victim]):
        yield


@asynccontextmanager
async def inbound_dropped(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """All packets to it are dropped."""
    with testbed.drop_packets(testbed.others(victim), [victim]):
        yield


@asynccontextmanager
async def outbound_dropped(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """All packets from it are dropped."""
    with testbed.drop_packets([victim], testbed.others(victim)):
        yield


@asynccontextmanager
async def partitioned_from_one(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """It is partitioned from one node only."""
    other = rng.choice([name for name in testbed.nodes if name != victim])
    with testbed.drop_packets([victim], [other]), testbed.drop_packets([other], [victim]):
        yield


@asynccontextmanager
async def lossy_link(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Packets to and from it are delayed or lost."""
    others = testbed.others(victim)
    with (
        testbed.impair([victim], others, LOSSY),
        testbed.impair(others, [victim], LOSSY),
    ):
        yield


@asynccontextmanager
async def flooded(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Idle connections to all its ports open and close repeatedly."""
    node, host = testbed.cluster.nodes[victim], testbed.hosts[victim].address
    ports = [int(address.rpartition(":")[2]) for address in (node.peer, node.api, node.http)]

    async def flood() -> None:
        while True:
            async with asyncio.TaskGroup() as group:
                for number in range(FLOOD_CONNECTIONS):
                    group.create_task(connect_briefly(host, ports[number % 3]))

    task = asyncio.create_task(flood())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait({task})


async def connect_briefly(host: str, port: int) -> None:
    with suppress(OSError):
        _, writer = await asyncio.open_connection(host, port)
        await asyncio.sleep(FLOOD_HOLD_S)
        writer.close()


# ---- logs ----


@asynccontextmanager
async def log_blocked(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Nothing reads its stdout and stderr.

    It must keep participating.
    """
    with testbed.logs[victim].blocked():
        yield
        await testbed.wait_for_recovery(victim)


@asynccontextmanager
async def log_blocked_and_cut_off(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """Its log is blocked while it is partitioned."""
    async with log_blocked(testbed, victim, rng), cut_off(testbed, victim, rng):
        yield


# ---- disks ----


@asynccontextmanager
async def power_cut(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It is killed and loses some or all unsynced writes."""
    await cut_power(testbed, rng, victim)
    yield
    testbed.allow_restart(victim)


async def cut_power(testbed: Testbed, rng: random.Random, *victims: str) -> None:
    await testbed.stop(*victims)
    for victim in victims:
        testbed.disks[victim].lose_power(SimRandomSource(str(rng.random())))


@asynccontextmanager
async def disk_full(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Its disk has no free space."""
    testbed.disks[victim].fill()
    try:
        yield
    finally:
        testbed.disks[victim].repair()


@asynccontextmanager
async def disk_slow(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Each fsync takes up to 2 s."""
    testbed.disks[victim].memory.sync_ms = rng.choice(SYNC_MS)
    yield
    testbed.disks[victim].repair()


@asynccontextmanager
async def disk_broken(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Writes fail; reads still work."""
    testbed.disks[victim].memory.failing |= {"append", "sync"}
    yield
    testbed.disks[victim].repair()


# ---- the whole cluster ----


@asynccontextmanager
async def nodes_killed(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """All nodes are killed."""
    await testbed.stop(*testbed.nodes)
    yield
    testbed.allow_restart(*testbed.nodes)


@asynccontextmanager
async def cluster_power_cut(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """All nodes are killed and lose unsynced writes."""
    await cut_power(testbed, rng, *testbed.nodes)
    yield
    testbed.allow_restart(*testbed.nodes)


@asynccontextmanager
async def lossy_network(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Packets between all hosts are delayed or lost."""
    all_hosts = [*testbed.hosts, "here"]
    with testbed.impair(all_hosts, all_hosts, LOSSY):
        yield


@asynccontextmanager
async def dns_outage(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """The DNS server stops answering.

    Established connections are not affected.
    """
    testbed.dns_server.silent = True
    yield
    testbed.dns_server.silent = False


# The names are accepted by --only and --skip and are keys of the JSON result. A seed selects faults
# by their position, so the order matters too.
MEMBER_FAULTS: dict[str, Fault] = {
    "killed": killed,
    "frozen": frozen,
    "without descriptors": out_of_descriptors,
    "without memory": out_of_memory,
    "clock stepped": clock_stepped,
    "cut off": cut_off,
    "deaf": inbound_dropped,
    "mute": outbound_dropped,
    "estranged": partitioned_from_one,
    "badly connected": lossy_link,
    "without threads": out_of_threads,
}
NODE_FAULTS: dict[str, Fault] = {
    **MEMBER_FAULTS,
    "flooded": flooded,
    "without power": power_cut,
    "disk full": disk_full,
    "disk slow": disk_slow,
    "disk broken": disk_broken,
    "nodes killed": nodes_killed,
    "nodes without power": cluster_power_cut,
    "bad weather": lossy_network,
    "names gone": dns_outage,
    "log blocked": log_blocked,
    "log blocked and cut off": log_blocked_and_cut_off,
}
DISK_FAULTS = ("without power", "disk full", "disk slow", "disk broken", "nodes without power")
CLOCK_FAULTS = ("clock stepped",)
EXEMPT_FROM_BOUND: Sequence[Fault] = (nodes_killed, cluster_power_cut, lossy_network)
"""These break the assumptions of the failover bound: a quorum and a timely network."""
CLUSTER_WIDE: Sequence[Fault] = (*EXEMPT_FROM_BOUND, dns_outage)
