"""What the members and crowds of other systems print, for troupe.py and crowds.py to read. They run
without coord."""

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
"""In a crowd, whatever it is a crowd of."""


def tell(event: str, term: int = 0) -> None:
    """ "joined", "promoted" or "demoted"."""
    at_ns = time.monotonic_ns()  # first: printing takes time
    print(json.dumps({"event": event, "term": term, "at_ns": at_ns}), flush=True)


class Arguments(NamedTuple):
    group: str
    name: str
    lease_s: float
    others: list[str]


def arguments() -> Arguments:
    group, name, lease_ms, *others = sys.argv[1:]
    return Arguments(group, name, int(lease_ms) / 1000, others)


@dataclass
class Count:
    """What a crowd of members has seen, printed ten times a second."""

    acks: int = 0
    lost: int = 0

    async def report(self) -> None:
        while True:
            print(json.dumps(asdict(self)), flush=True)
            await asyncio.sleep(0.1)


async def gather(live: Callable[[str, int], Coroutine[None, None, None]], count: Count) -> None:
    """A thousand or so members, each `live(address, number)`, spread over the nodes. They come one
    after the other, so that their heartbeats are spread evenly from the start.

    python crowd_SYSTEM.py MEMBERS, with the nodes in COORD_ENDPOINTS.
    """
    tasks = [asyncio.create_task(count.report())]
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    members = int(sys.argv[1])
    for number in range(members):
        address = addresses[number % len(addresses)]
        tasks.append(asyncio.create_task(live(address, number)))
        await asyncio.sleep(JOINING_S / members)
    await asyncio.gather(*tasks)
