"""A viewer that reads from one node at a fixed rate, regardless of the replies.

Arguments: CALLS_PER_S SECONDS GROUPS. Reads COORD_ENDPOINTS (one node), and for TLS COORD_CA and
COORD_TOKEN. Prints a line when it starts and its counts when it ends. Replies are not parsed.
"""

import asyncio
import gc
import json
import os
import random
import sys
import time
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Any

import uvloop

from coord.api.v1 import admin_pb2, discovery_pb2
from tools.bench.generators.grpc_client import credentials_from_environment, open_channel

TIMEOUT_S = 2.0
OUTSTANDING_MAX = 5000
"""Calls that are due while so many are unanswered are skipped, and do not count as offered. It is
above the rate times the timeout, or a node could slow the reader down by queueing its calls."""
BATCH_S = 0.01
NICE = 10


def build_requests(group: str) -> dict[str, Any]:
    return {
        "AdminService/GetStatus": admin_pb2.GetStatusRequest(),
        "AdminService/ListGroups": admin_pb2.ListGroupsRequest(),
        "AdminService/ListTransitions": admin_pb2.ListTransitionsRequest(),
        "AdminService/Explain": admin_pb2.ExplainRequest(group=group),
        "DiscoveryService/ListMembers": discovery_pb2.ListMembersRequest(group=group),
        "DiscoveryService/GetPrimary": discovery_pb2.GetPrimaryRequest(group=group),
    }


async def main(per_s: float, seconds: float, groups: int) -> None:
    credentials, metadata = credentials_from_environment()
    gc.freeze()
    gc.set_threshold(100_000)
    loop = asyncio.get_running_loop()
    codes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    outstanding: set[asyncio.Task[None]] = set()

    async def read(method: str, stub: Any, request: bytes) -> None:
        code = await stub(request, metadata=metadata, timeout=TIMEOUT_S).code()
        codes[code.name][method] += 1

    async with open_channel(os.environ["COORD_ENDPOINTS"], credentials) as channel:
        calls: list[tuple[str, Any, bytes]] = [
            (
                path.partition("/")[2],
                channel.unary_unary(f"/coord.api.v1.{path}"),
                request.SerializeToString(),
            )
            for number in range(groups)
            for path, request in build_requests(f"group-{number}").items()
        ]
        await channel.channel_ready()
        print("started", flush=True)
        started_s, cpu_s, scheduled = loop.time(), time.process_time(), 0
        while scheduled < int(per_s * seconds):
            await asyncio.sleep(BATCH_S)
            due = int(per_s * min(seconds, loop.time() - started_s))
            for _ in range(min(due - scheduled, OUTSTANDING_MAX - len(outstanding))):
                task = asyncio.create_task(read(*random.choice(calls)))
                outstanding.add(task)
                task.add_done_callback(outstanding.discard)
            scheduled = due
        await asyncio.gather(*outstanding)
    print(json.dumps({"codes": codes, "cpu_ms": 1000 * (time.process_time() - cpu_s)}), flush=True)


def lower_priority() -> None:
    """This process must load the node, not take the members' CPU. While it is late the node works
    through seconds of queued calls, and it catches up afterwards."""
    os.nice(NICE)
    if os.getsid(0) == os.getpid():
        with suppress(OSError):  # Linux schedules each session as a group, with its own value.
            Path("/proc/self/autogroup").write_text(str(NICE))


if __name__ == "__main__":
    lower_priority()
    uvloop.run(main(float(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3])))
