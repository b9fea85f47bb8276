"""Times how soon coord reacts to a fault, at its default settings. The results are in seconds."""

import asyncio
import json
import os
import shlex
import signal
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from statistics import median

import grpc.aio

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.client.witness import ask
from coord.daemon.local import LocalCluster, spawn
from tools.bench import node_faults
from tools.bench.cluster import GROUP, start_cluster
from tools.bench.generators.grpc_client import open_channel
from tools.bench.report import print_progress
from tools.bench.timing import DEFAULT_TIMING
from tools.chaos import cgroups
from tools.chaos.agents import PROGRAM, is_answering, send_signal
from tools.harness.group import until
from tools.harness.postgres import PostgresGroup
from tools.harness.processes import kill_with_descendants
from tools.harness.servers import bin_dir
from tools.harness.workload import PaymentClient
from tools.polling import eventually

LIMIT_S = 60.0
"""A reaction that has not come by then counts as this long."""
POLL_S = 0.02
QUIET_S = 2
"""Before a fault, so that nothing earlier is still under way."""
ELECTIONS = 5
TASKS_MAX = 100
IDLE_S = 5
"""From the loss of a standby to the next commit. A caller's usual connect_timeout is this long."""


async def time_reactions() -> dict[str, float]:
    return await time_elections() | await time_programs() | await time_postgres()


async def seconds_until(check: Callable[[], Awaitable[bool]]) -> float:
    began_s = time.monotonic()
    with suppress(TimeoutError):
        await until(check, LIMIT_S, POLL_S)
    return min(LIMIT_S, time.monotonic() - began_s)


# ---- the nodes ----


async def time_elections() -> dict[str, float]:
    """An idle node has chores once a second, so the faults are spread over a second."""
    times = []
    for number in range(ELECTIONS):
        # A new cluster, because nodes wait longer for a while after one of them has stalled.
        async with start_cluster(DEFAULT_TIMING.lease) as cluster:
            times.append(await time_election(cluster, QUIET_S + number / ELECTIONS))
    return {"election_s": median(times)}


async def time_election(cluster: LocalCluster, quiet_s: float) -> float:
    old = await cluster.leader()
    other = next(node for node in cluster.nodes.values() if node.name != old)
    async with open_channel(other.api) as channel:
        stub = discovery_pb2_grpc.DiscoveryServiceStub(channel)
        # Any other read would give Raft work, and the cluster would not be quiet.
        request = discovery_pb2.GetPrimaryRequest(
            group=GROUP, consistency=discovery_pb2.CONSISTENCY_LOCAL
        )

        async def is_replaced() -> bool:
            with suppress(grpc.aio.AioRpcError):
                return (await stub.GetPrimary(request)).header.leader not in ("", old)
            return False

        await is_replaced()  # Connects.
        await asyncio.sleep(quiet_s)
        async with node_faults.frozen(cluster, [old]):
            return await seconds_until(is_replaced)


# ---- a program under the agent ----


async def time_programs() -> dict[str, float]:
    name = f"coord-bench-{os.getpid()}"
    try:
        limit = cgroups.process_limit(cgroups.create(name, "unit"))
        found = {"hung_program_s": await time_restart(signal.SIGSTOP, limit)}
        if limit is None:
            print_progress("no program leaks threads: that needs a cgroup with the pids controller")
            return found
        return found | {"leaking_program_s": await time_restart(signal.SIGUSR1, limit)}
    finally:
        cgroups.remove(name)


async def time_restart(fault: signal.Signals, limit: Path | None) -> float:
    """From the signal until the program answers again."""
    async with start_cluster(DEFAULT_TIMING.lease) as cluster, run_agent(cluster, limit) as service:
        await until(lambda: is_answering(service))
        await asyncio.sleep(QUIET_S)
        pid = (await ask(str(cluster.folder / "state/agent.sock"), "status"))["pid"]
        send_signal([pid], fault)

        async def is_replaced() -> bool:
            return not _exists(pid) and await is_answering(service)

        return await seconds_until(is_replaced)


def _exists(pid: int) -> bool:
    return os.path.exists(f"/proc/{pid}")


@asynccontextmanager
async def run_agent(cluster: LocalCluster, limit: Path | None) -> AsyncIterator[Path]:
    """Yields the socket of a program that has a command as its check."""
    config, service = cluster.folder / "agent.toml", cluster.folder / "service"
    program = (sys.executable, "-IS", str(PROGRAM))
    check = shlex.join([*program, str(service)])
    config.write_text(
        f'[member]\ngroup = "{GROUP}"\nid = "a"\n[agent]\nstate = "state"\n'
        '[process]\nrun = "primary"\nstop_signal = "SIGHUP"\n'  # It ignores SIGTERM.
        f'[[check]]\nkind = "command"\ncommand = {json.dumps(check)}\n'
    )
    enter: tuple[str, ...] = ()
    if limit is not None:
        script = f'echo {TASKS_MAX} >"$0/pids.max"; echo 0 >"$0/cgroup.procs"; exec "$@"'
        enter = ("/bin/sh", "-ec", script, str(limit.parent))
    agent = await spawn(
        *(*enter, sys.executable, "-m", "coord.agent.main", "--config", str(config), "--"),
        *(*program, str(cluster.folder), str(service)),
        log=cluster.folder / "agent.log",
        endpoints=cluster.endpoints,
    )
    try:
        yield service
    finally:
        kill_with_descendants([agent.pid])
        await agent.wait()


# ---- PostgreSQL ----


async def time_postgres() -> dict[str, float]:
    if (programs := bin_dir("postgres")) is None:
        print_progress("PostgreSQL is left out: it is not installed")
        return {}
    async with PostgresGroup(synchronous="strict") as group:
        found = {"postgres_switchover_s": await time_switchover(group, first=1)}
        async with hung_wal_client(group, programs):
            found["postgres_hung_client_s"] = await time_switchover(group, first=10**9)
        return found | {"postgres_lost_standby_s": await time_lost_standby(group)}


async def time_switchover(group: PostgresGroup, first: int) -> float:
    """The longest time without a commit."""
    old, client = await group.wait_until_healthy(), PaymentClient(group.dsn(), first)
    client.start()
    try:
        await client.paid_after(time.monotonic() + QUIET_S)
        with suppress(grpc.aio.AioRpcError):  # If it takes long, the call ends before it does.
            await group.switchover()
        await group.primary(other_than=old)
        await client.paid_after(time.monotonic())
    finally:
        await client.stop()
    return max(after.done_s - before.done_s for before, after in pairwise(client.payments))


@asynccontextmanager
async def hung_wal_client(group: PostgresGroup, programs: Path) -> AsyncIterator[None]:
    primary, folder = await group.wait_until_healthy(), group.folder / "wal"
    folder.mkdir()
    client = await spawn(
        *(
            str(programs / "pg_receivewal"),
            "--no-loop",
            "-D",
            str(folder),
            "-d",
            group.dsn(primary),
        ),
        log=group.folder / "pg_receivewal.log",
    )
    try:
        await eventually(lambda: any(folder.iterdir()))
        client.send_signal(signal.SIGSTOP)
        yield
    finally:
        client.kill()
        await client.wait()


async def time_lost_standby(group: PostgresGroup) -> float:
    """How long the first commit takes. Which standby commits wait for is not known here, so this is
    the longer time for the two."""
    primary, times = await group.wait_until_healthy(), list[float]()
    async with await group.connect(primary) as connection:
        for standby in (name for name in group.members if name != primary):
            await group.wait_until_healthy()
            await asyncio.sleep(QUIET_S)
            with frozen(group.list_pids(standby)):
                await asyncio.sleep(IDLE_S)
                began_s = time.monotonic()
                await connection.execute("INSERT INTO payments (id) VALUES (%s)", [-len(times)])
                times.append(time.monotonic() - began_s)
    return max(times)


@contextmanager
def frozen(pids: Sequence[int]) -> Iterator[None]:
    """Their connections stay open and silent, like those of a lost host."""
    send_signal(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(pids, signal.SIGCONT)
