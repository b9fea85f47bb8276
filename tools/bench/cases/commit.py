"""Write latency of sequential admin commands.

Each command is a log entry that a majority has on disk before the reply. The cost of a plain
fdatasync is reported for comparison.
"""

import os
import time
from pathlib import Path
from statistics import quantiles

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tools.bench.cluster import GROUP, start_cluster

ENTRY_BYTES = 200
"""The approximate size of such a command in the journal."""


async def measure(quick: bool) -> dict[str, float]:
    rounds = 200 if quick else 1000
    async with start_cluster() as cluster:
        leader = cluster.nodes[await cluster.leader()]
        async with grpc.aio.insecure_channel(leader.api) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            took_ms = []
            for _ in range(rounds):
                started = time.perf_counter()
                await admin.Pause(admin_pb2.PauseRequest(group=GROUP), timeout=10)
                took_ms.append((time.perf_counter() - started) * 1000)
                await admin.Resume(admin_pb2.ResumeRequest(group=GROUP), timeout=10)
        bare_ms = time_fdatasync_ms(cluster.folder / "probe", rounds)
    return {
        "p50_ms": round(percentile(took_ms, 50), 2),
        "p99_ms": round(percentile(took_ms, 99), 2),
        "fdatasync_p50_ms": round(percentile(bare_ms, 50), 2),
    }


def percentile(values: list[float], rank: int) -> float:
    return quantiles(values, n=100)[rank - 1]


def time_fdatasync_ms(path: Path, rounds: int) -> list[float]:
    took_ms = []
    with path.open("ab", buffering=0) as file:
        for _ in range(rounds):
            started = time.perf_counter()
            file.write(b"x" * ENTRY_BYTES)
            os.fdatasync(file.fileno())
            took_ms.append((time.perf_counter() - started) * 1000)
    return took_ms
