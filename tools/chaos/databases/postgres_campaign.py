"""Inject faults into three PostgreSQL servers while clients write to all of them.

Each server has its own client on its host, so two servers that accept writes at the same time are
detected. With --synchronous on or strict, no acknowledged commit may be lost. With off, the last
commits before a failover may be.

Events, which hit the primary unless noted:

    server         kill the server
    host           kill all processes of its host
    agent          kill coord-agent's parent process
    agents         kill the agents of all members; the servers must keep running
    freeze         stop all processes of its host for 8 s
    freeze-server  stop the server; its health check must detect that
    switchover     switch over
    standby        kill all processes of a standby's host
    cut            partition its host
    cut-standby    partition a standby from the primary, then kill the primary's host
    disk           fill its disk

Exit status: 0 passed; 1 a guarantee was violated; 3 this system cannot create namespaces, which
the events cut, cut-standby and disk need.
"""

import argparse
import asyncio
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

from tools.chaos.databases.postgres_testbed import PostgresTestbed
from tools.chaos.namespaces import REAPER, UNSUPPORTED, build_namespace_prefix
from tools.chaos.network import run
from tools.harness.group import MEMBERS, MEMORY
from tools.harness.postgres import PostgresGroup
from tools.harness.workload import PaymentClient, overlaps

MODULE = "tools.chaos.databases.postgres_campaign"
FROZEN_S = 8.0
"""More than two leases."""
NEED_NAMESPACES = ("cut", "cut-standby", "disk")
EVENTS = (
    *("server", "host", "agent", "agents", "freeze", "freeze-server", "switchover", "standby"),
    *NEED_NAMESPACES,
)
IN_NAMESPACES = "COORD_CAMPAIGN_IN_NAMESPACES"
"""Set when this program already runs in private namespaces."""


async def inject(group: PostgresGroup, event: str, rng: random.Random) -> None:
    """Inject one fault, and repair it."""
    primary = await group.primary()
    victim = primary if event != "standby" else rng.choice([m for m in MEMBERS if m != primary])
    match event:
        case "server":
            await group.kill_server(victim)
        case "host" | "standby":
            await group.kill_host(victim)
            if event == "host":
                await group.primary(other_than=victim)
            await group.restart_host(victim)
        case "agents":
            # Each server must keep running under its new agent.
            servers = {name: group.server_pid(name) for name in MEMBERS}
            await group.kill_agents()
            await group.wait_until_healthy()
            assert {name: group.server_pid(name) for name in MEMBERS} == servers
        case "agent":
            group.agents[victim].kill()
            await group.agents[victim].wait()
            await group.start(victim)
        case "freeze":
            pids = group.list_pids(victim)
            for number in (signal.SIGSTOP, signal.SIGCONT):
                for pid in pids:
                    with suppress(ProcessLookupError):
                        os.kill(pid, number)
                if number == signal.SIGSTOP:
                    await asyncio.sleep(FROZEN_S)
        case "freeze-server":
            # It is never resumed: the health check has to detect it.
            os.kill(group.server_pid(victim), signal.SIGSTOP)
        case "switchover":
            await group.switchover()
        case _:
            assert isinstance(group, PostgresTestbed)
            await inject_host_fault(group, event, victim, rng)


async def inject_host_fault(
    testbed: PostgresTestbed, event: str, primary: str, rng: random.Random
) -> None:
    match event:
        case "cut":
            with testbed.cut_off(primary):
                await testbed.primary(other_than=primary)
        case "cut-standby":
            # The standby stops replicating but keeps its session. It must not be promoted.
            standby = rng.choice([name for name in MEMBERS if name != primary])
            with testbed.cut_off(standby, only_from=(primary,)):
                await asyncio.sleep(rng.uniform(1, FROZEN_S))
                await testbed.kill_host(primary)
                await testbed.primary(other_than=primary)
            await testbed.restart_host(primary)
        case "disk":
            with testbed.full_disk(primary):
                await testbed.primary(other_than=primary)


async def free_space(group: PostgresGroup, primary: str) -> None:
    """Keeps the small disks from filling up. An agent keeps the WAL of a rewind until an operator
    deletes it, and each promotion copies the current segment, which these clients never fill."""
    for kept in group.folder.glob("*/data.coord/replaced/*"):
        shutil.rmtree(kept, ignore_errors=True)
    async with await group.connect(primary) as server:
        await server.execute("SELECT pg_switch_wal()")


async def run_campaign(
    rounds: int, seed: int, synchronous: str, events: Sequence[str], nodes: int
) -> bool:
    rng = random.Random(seed)
    kind = PostgresTestbed if set(events) & set(NEED_NAMESPACES) else PostgresGroup
    async with kind(synchronous=synchronous, fsync=False, nodes=nodes) as group:
        dsn_of = group.local_dsn if isinstance(group, PostgresTestbed) else group.dsn
        clients = [
            PaymentClient(dsn_of(name), 10**9 * number) for number, name in enumerate(MEMBERS, 1)
        ]
        for client in clients:
            client.start()
        await clients[MEMBERS.index(await group.primary())].paid_after(0)
        remaining = list(events)
        rng.shuffle(remaining)
        for _ in range(rounds):
            # Each event once, then random ones.
            event = remaining.pop() if remaining else rng.choice(events)
            started_s = time.monotonic()
            await inject(group, event, rng)
            primary = await group.wait_until_healthy()
            # The group may look healthy only because the fault is not yet detected.
            await clients[MEMBERS.index(primary)].paid_after(time.monotonic())
            await free_space(group, primary)
            print(
                f"{event:<14} write downtime {longest_downtime_s(clients, started_s):5.2f} s, "
                f"recovered after {time.monotonic() - started_s:5.2f} s, primary {primary}",
                flush=True,
            )
        for client in clients:
            await client.stop()
        primary = await group.primary()
        lost = [number for client in clients for number in await client.lost(group.dsn(primary))]
        payments = [payment for client in clients for payment in client.payments]
        overlapping = overlaps(payments)
    print(
        f"payments {len(payments)}, lost {len(lost)}, "
        f"taken by two primaries at a time {overlapping}"
    )
    return bool(payments) and not overlapping and not (lost and synchronous != "off")


def longest_downtime_s(clients: list[PaymentClient], since_s: float) -> float:
    """Return the longest time without a commit on any server, in seconds."""
    done = sorted(one.done_s for client in clients for one in client.payments)
    return max(later - earlier for earlier, later in pairwise(done) if later > since_s)


def rerun_in_namespaces() -> int:
    """Run this program again in private namespaces."""
    try:
        command = [*build_namespace_prefix(), *REAPER, sys.executable, "-m", MODULE, *sys.argv[1:]]
    except OSError as error:
        print(f"cannot create network namespaces, so nothing was tested: {error}", file=sys.stderr)
        return UNSUPPORTED
    return subprocess.run(command, env={**os.environ, IN_NAMESPACES: "yes"}).returncode


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="./scripts/long/chaos-postgres",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--rounds", type=int, default=20, help="faults to inject (default: 20)")
    parser.add_argument("--seed", type=int, help="repeat the events of an earlier run")
    parser.add_argument(
        "--synchronous",
        choices=("off", "on", "strict"),
        default="on",
        help="the replication mode, as in agent.toml (default: on)",
    )
    parser.add_argument(
        "--events",
        nargs="+",
        choices=EVENTS,
        default=list(EVENTS),
        metavar="EVENT",
        help="the events to inject (default: all)",
    )
    parser.add_argument("--nodes", type=int, default=3, help="coord nodes (default: 3)")
    args = parser.parse_args()
    if set(args.events) & set(NEED_NAMESPACES) and IN_NAMESPACES not in os.environ:
        return rerun_in_namespaces()
    if IN_NAMESPACES in os.environ:
        # The data disappears with the namespace, even after a crash.
        run("mount", "-t", "tmpfs", "none", MEMORY)
    seed = random.randrange(10**6) if args.seed is None else args.seed
    print(f"--seed {seed} --synchronous {args.synchronous}", flush=True)
    passed = asyncio.run(run_campaign(args.rounds, seed, args.synchronous, args.events, args.nodes))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
