"""Kills, freezes, cuts off, fills up and switches three PostgreSQL servers while customers pay, and
counts.

Every server has a customer of its own, on its host, who tries to pay there all the time: so two
servers that take payments at one time would be seen. With --synchronous on or strict no
acknowledged payment may be lost; else the last moments before a failover may.

Exit: 0 all fine; 1 a promise was broken; 3 this system lets nobody make hosts, so nothing was found
out (without the events cut, cut-standby and disk, none are needed).
"""

import argparse
import asyncio
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

from tools.chaos.databases.postgres_testbed import Town
from tools.chaos.namespaces import REAPER, UNSUPPORTED, build_namespace_prefix
from tools.chaos.network import run
from tools.harness.postgres import MEMBERS, MEMORY, PostgresGroup
from tools.harness.workload import PaymentClient, overlaps

MODULE = "tools.chaos.databases.postgres_campaign"
FROZEN_S = 8.0
"""More than two leases."""
ON_HOSTS = ("cut", "cut-standby", "disk")
EVENTS = (
    *("server", "host", "agent", "agents", "freeze", "freeze-server", "switchover", "standby"),
    *ON_HOSTS,
)
APART = "COORD_CAMPAIGN_APART"
"""Set where this program already is in namespaces of its own."""


async def befall(group: PostgresGroup, event: str, rng: random.Random) -> None:
    """Does it to the primary (or to a standby), and mends it."""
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
            # Each server runs on under its next agent.
            servers = {name: group.server_pid(name) for name in MEMBERS}
            await group.kill_agents()
            await group.wait_until_healthy()
            assert {name: group.server_pid(name) for name in MEMBERS} == servers
        case "agent":
            group.agents[victim].kill()
            await group.agents[victim].wait()
            await group.start(victim)
        case "freeze":
            family = group.family(victim)
            for number in (signal.SIGSTOP, signal.SIGCONT):
                for pid in family:
                    with suppress(ProcessLookupError):
                        os.kill(pid, number)
                if number == signal.SIGSTOP:
                    await asyncio.sleep(FROZEN_S)
        case "freeze-server":
            # Nobody wakes it: its check has to notice.
            os.kill(group.server_pid(victim), signal.SIGSTOP)
        case "switchover":
            await group.switchover()
        case _:
            assert isinstance(group, Town)
            await befall_host(group, event, victim, rng)


async def befall_host(town: Town, event: str, primary: str, rng: random.Random) -> None:
    match event:
        case "cut":
            with town.cut_off(primary):
                await town.primary(other_than=primary)
        case "cut-standby":
            # It cannot copy, but the coordinator sees it well: it must not follow.
            standby = rng.choice([name for name in MEMBERS if name != primary])
            with town.cut_off(standby, only_from=(primary,)):
                await asyncio.sleep(rng.uniform(1, FROZEN_S))
                await town.kill_host(primary)
                await town.primary(other_than=primary)
            await town.restart_host(primary)
        case "disk":
            with town.full_disk(primary):
                await town.primary(other_than=primary)


async def campaign(
    rounds: int, seed: int, synchronous: str, events: Sequence[str], nodes: int
) -> bool:
    rng = random.Random(seed)
    kind = Town if set(events) & set(ON_HOSTS) else PostgresGroup
    async with kind(synchronous=synchronous, fsync=False, nodes=nodes) as group:
        inside = group.inside if isinstance(group, Town) else group.dsn
        payers = [
            PaymentClient(inside(name), 10**9 * place) for place, name in enumerate(MEMBERS, 1)
        ]
        for payer in payers:
            payer.start()
        await payers[MEMBERS.index(await group.primary())].paid_after(0)
        left = list(events)
        rng.shuffle(left)
        for _ in range(rounds):
            # Each once, then by chance.
            event = left.pop() if left else rng.choice(events)
            began_s = time.monotonic()
            await befall(group, event, rng)
            primary = await group.wait_until_healthy()
            # Complete may be what it was before somebody noticed.
            await payers[MEMBERS.index(primary)].paid_after(time.monotonic())
            print(
                f"{event:<14} nobody could pay for {silence(payers, began_s):5.2f} s, "
                f"all well after {time.monotonic() - began_s:5.2f} s, primary {primary}",
                flush=True,
            )
        for payer in payers:
            await payer.stop()
        primary = await group.primary()
        lost = [number for payer in payers for number in await payer.lost(group.dsn(primary))]
        payments = [payment for payer in payers for payment in payer.payments]
        twice = overlaps(payments)
    print(f"payments {len(payments)}, lost {len(lost)}, taken by two primaries at a time {twice}")
    return bool(payments) and not twice and not (lost and synchronous != "off")


def silence(payers: list[PaymentClient], since_s: float) -> float:
    """The longest time without a payment anywhere, in seconds."""
    done = sorted(one.done_s for payer in payers for one in payer.payments)
    return max(later - earlier for earlier, later in pairwise(done) if later > since_s)


def apart() -> int:
    """This program once more, where it can make hosts."""
    try:
        command = [*build_namespace_prefix(), *REAPER, sys.executable, "-m", MODULE, *sys.argv[1:]]
    except OSError as error:
        print(f"this system lets it make no hosts, so nothing was run: {error}", file=sys.stderr)
        return UNSUPPORTED
    return subprocess.run(command, env={**os.environ, APART: "yes"}).returncode


def main() -> int:
    options = argparse.ArgumentParser(
        prog="./scripts/postgres-campaign",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    options.add_argument("--rounds", type=int, default=20)
    options.add_argument("--seed", type=int)
    options.add_argument("--synchronous", choices=("off", "on", "strict"), default="on")
    options.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS))
    options.add_argument("--nodes", type=int, default=3, help="of coord")
    chosen = options.parse_args()
    if set(chosen.events) & set(ON_HOSTS) and APART not in os.environ:
        return apart()
    if APART in os.environ:
        # Gone with the namespace, whatever is left there.
        run("mount", "-t", "tmpfs", "none", MEMORY)
    seed = random.randrange(10**6) if chosen.seed is None else chosen.seed
    print(f"--seed {seed} --synchronous {chosen.synchronous}", flush=True)
    good = asyncio.run(
        campaign(chosen.rounds, seed, chosen.synchronous, chosen.events, chosen.nodes)
    )
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main())
