"""Arguments and output of the `member` and `heartbeats` processes, for any system."""

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable, Coroutine
from dataclasses import asdict, dataclass
from typing import NamedTuple

JOINING_S = 5.0
LEASE_S, HEARTBEAT_S = 3, 1.0
"""The same for every system's `heartbeats` generator."""


def print_event(event: str, term: int = 0) -> None:
    """Print a "joined", "promoted" or "demoted" event as JSON."""
    at_ns = time.monotonic_ns()  # before printing, which takes time
    print(json.dumps({"event": event, "term": term, "at_ns": at_ns}), flush=True)


class Arguments(NamedTuple):
    group: str
    name: str
    lease_s: float
    extra: list[str]


def parse_arguments() -> Arguments:
    group, name, lease_ms, *extra = sys.argv[1:]
    return Arguments(group, name, int(lease_ms) / 1000, extra)


@dataclass
class Count:
    """Counts for all members of a process, printed ten times a second."""

    acks: int = 0
    lost: int = 0

    async def report(self) -> None:
        while True:
            print(json.dumps(asdict(self)), flush=True)
            await asyncio.sleep(0.1)


async def run_members(
    run_member: Callable[[str, int], Coroutine[None, None, None]], count: Count
) -> None:
    """Run `run_member(address, number)` for each member, spread over the nodes.

    The starts are staggered, so that heartbeats are spread evenly. Arguments: MEMBERS. The nodes
    are in COORD_ENDPOINTS.
    """
    tasks = [asyncio.create_task(count.report())]
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    members = int(sys.argv[1])
    for number in range(members):
        address = addresses[number % len(addresses)]
        tasks.append(asyncio.create_task(run_member(address, number)))
        await asyncio.sleep(JOINING_S / members)
    await asyncio.gather(*tasks)
