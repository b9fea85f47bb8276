"""One small operator's command after the other, from call to answer: each is an entry in the log,
on the disks of a majority. Beside it what one fdatasync costs here, without any coord."""

import os
import time
from pathlib import Path
from statistics import quantiles

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tools.bench.cluster import GROUP, three_nodes

ENTRY_BYTES = 200
"""About what such a command takes in a journal."""


async def measure(quick: bool) -> dict[str, float]:
    rounds = 200 if quick else 1000
    async with three_nodes() as cluster:
        leader = cluster.nodes[await cluster.leader()]
        async with grpc.aio.insecure_channel(leader.api) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            took_ms = []
            for _ in range(rounds):
                began = time.perf_counter()
                await admin.Pause(admin_pb2.PauseRequest(group=GROUP), timeout=10)
                took_ms.append((time.perf_counter() - began) * 1000)
                await admin.Resume(admin_pb2.ResumeRequest(group=GROUP), timeout=10)
        bare_ms = fdatasyncs_ms(cluster.folder / "probe", rounds)
    return {
        "p50_ms": round(percentile(took_ms, 50), 2),
        "p99_ms": round(percentile(took_ms, 99), 2),
        "fdatasync_p50_ms": round(percentile(bare_ms, 50), 2),
    }


def percentile(values: list[float], rank: int) -> float:
    return quantiles(values, n=100)[rank - 1]


def fdatasyncs_ms(path: Path, rounds: int) -> list[float]:
    took_ms = []
    with path.open("ab", buffering=0) as file:
        for _ in range(rounds):
            began = time.perf_counter()
            file.write(b"x" * ENTRY_BYTES)
            os.fdatasync(file.fileno())
            took_ms.append((time.perf_counter() - began) * 1000)
    return took_ms
