"""Switchover gap, from on_demote to the next on_promote."""

from statistics import median

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tools.bench.cluster import GROUP, MemberGroup, start_group


async def measure(quick: bool, rounds: int = 0) -> dict[str, float]:
    async with start_group() as group:
        gaps_ms = [await measure_gap_ms(group) for _ in range(rounds or (10 if quick else 50))]
    return {
        "n": len(gaps_ms),
        "median_gap_ms": round(median(gaps_ms), 1),
        "worst_gap_ms": round(max(gaps_ms), 1),
    }


async def measure_gap_ms(group: MemberGroup) -> float:
    old = await group.wait_until_healthy()
    async with grpc.aio.insecure_channel(group.cluster.endpoints[0]) as channel:
        await admin_pb2_grpc.AdminServiceStub(channel).Switchover(
            admin_pb2.SwitchoverRequest(group=GROUP, reason="measured"), timeout=30
        )
    _, promoted = await group.primary(after_ns=old.changes[-1].at_ns)
    demoted = old.changes[-1]
    assert demoted.event == "demoted"
    return (promoted.at_ns - demoted.at_ns) / 1e6
