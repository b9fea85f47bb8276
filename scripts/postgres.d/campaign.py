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

from apart import Town
from chaos import NOTHING_PROVED, namespaces
from network import run
from payer import Payer, overlaps
from trio import MEMBERS, MEMORY, Trio

FROZEN_S = 8.0
"""More than two leases."""
ON_HOSTS = ("cut", "cut-standby", "disk")
EVENTS = (
    *("server", "host", "agent", "agents", "freeze", "freeze-server", "switchover", "standby"),
    *ON_HOSTS,
)
APART = "COORD_CAMPAIGN_APART"
"""Set where this program already is in namespaces of its own."""

REAPER = ("sh", "-c", '"$@"; exit $?', "sh")
"""The first process in a namespace inherits all orphans. A server does not start beside the zombie
of its predecessor, so somebody has to bury them."""


async def befall(trio: Trio, event: str, rng: random.Random) -> None:
    """Does it to the primary (or to a standby), and mends it."""
    primary = await trio.primary()
    victim = primary if event != "standby" else rng.choice([m for m in MEMBERS if m != primary])
    match event:
        case "server":
            await trio.kill_server(victim)
        case "host" | "standby":
            await trio.kill_host(victim)
            if event == "host":
                await trio.primary(but=victim)
            await trio.revive(victim)
        case "agents":
            # Each server runs on under its next agent.
            servers = {name: trio.server_pid(name) for name in MEMBERS}
            await trio.kill_agents()
            await trio.complete()
            assert {name: trio.server_pid(name) for name in MEMBERS} == servers
        case "agent":
            trio.agents[victim].kill()
            await trio.agents[victim].wait()
            await trio.start(victim)
        case "freeze":
            family = trio.family(victim)
            for number in (signal.SIGSTOP, signal.SIGCONT):
                for pid in family:
                    with suppress(ProcessLookupError):
                        os.kill(pid, number)
                if number == signal.SIGSTOP:
                    await asyncio.sleep(FROZEN_S)
        case "freeze-server":
            # Nobody wakes it: its check has to notice.
            os.kill(trio.server_pid(victim), signal.SIGSTOP)
        case "switchover":
            await trio.switchover()
        case _:
            assert isinstance(trio, Town)
            await befall_host(trio, event, victim, rng)


async def befall_host(town: Town, event: str, primary: str, rng: random.Random) -> None:
    match event:
        case "cut":
            with town.cut_off(primary):
                await town.primary(but=primary)
        case "cut-standby":
            # It cannot copy, but the coordinator sees it well: it must not follow.
            standby = rng.choice([name for name in MEMBERS if name != primary])
            with town.cut_off(standby, only_from=(primary,)):
                await asyncio.sleep(rng.uniform(1, FROZEN_S))
                await town.kill_host(primary)
                await town.primary(but=primary)
            await town.revive(primary)
        case "disk":
            with town.full_disk(primary):
                await town.primary(but=primary)


async def campaign(
    rounds: int, seed: int, synchronous: str, events: Sequence[str], nodes: int
) -> bool:
    rng = random.Random(seed)
    kind = Town if set(events) & set(ON_HOSTS) else Trio
    async with kind(synchronous=synchronous, fsync=False, nodes=nodes) as trio:
        inside = trio.inside if isinstance(trio, Town) else trio.dsn
        payers = [Payer(inside(name), 10**9 * place) for place, name in enumerate(MEMBERS, 1)]
        for payer in payers:
            payer.begin()
        await payers[MEMBERS.index(await trio.primary())].paid_after(0)
        left = list(events)
        rng.shuffle(left)
        for _ in range(rounds):
            # Each once, then by chance.
            event = left.pop() if left else rng.choice(events)
            began_s = time.monotonic()
            await befall(trio, event, rng)
            primary = await trio.complete()
            # Complete may be what it was before somebody noticed.
            await payers[MEMBERS.index(primary)].paid_after(time.monotonic())
            print(
                f"{event:<14} nobody could pay for {silence(payers, began_s):5.2f} s, "
                f"all well after {time.monotonic() - began_s:5.2f} s, primary {primary}",
                flush=True,
            )
        for payer in payers:
            await payer.finish()
        primary = await trio.primary()
        lost = [number for payer in payers for number in await payer.lost(trio.dsn(primary))]
        payments = [payment for payer in payers for payment in payer.payments]
        twice = overlaps(payments)
    print(f"payments {len(payments)}, lost {len(lost)}, taken by two primaries at a time {twice}")
    return bool(payments) and not twice and not (lost and synchronous != "off")


def silence(payers: list[Payer], since_s: float) -> float:
    """The longest time without a payment anywhere, in seconds."""
    done = sorted(one.done_s for payer in payers for one in payer.payments)
    return max(later - earlier for earlier, later in pairwise(done) if later > since_s)


def apart() -> int:
    """This program once more, where it can make hosts."""
    try:
        command = [*namespaces(), *REAPER, sys.executable, *sys.argv]
    except OSError as error:
        print(f"this system lets it make no hosts, so nothing was run: {error}", file=sys.stderr)
        return NOTHING_PROVED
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
