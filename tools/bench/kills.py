"""Kill primaries and cluster leaders, in the same way for every system."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence

from coord.errors import Unavailable
from tools.bench.cluster import MemberGroup
from tools.bench.report import print_progress
from tools.bench.systems.registry import System


async def measure_failover_ms(
    group: MemberGroup, *, with_leader: bool = False, spread_s: float = 0
) -> float:
    """Kill the primary and return the time until the next promotion. Restart what was killed.

    With the heartbeat interval as `spread_s`, the kill is equally likely at any point of it.
    """
    await group.wait_until_healthy()
    await asyncio.sleep(random.uniform(0, spread_s))
    leader = await group.cluster.leader()
    victim, _ = await group.primary()
    at_ns = time.monotonic_ns()
    await asyncio.gather(
        group.kill(victim.name), *([group.cluster.kill(leader)] if with_leader else [])
    )
    _, promoted = await group.primary(after_ns=at_ns)
    await group.start_member(victim.name)
    await group.cluster.start(leader)
    return (promoted.at_ns - at_ns) / 1e6


async def kill_leader(group: MemberGroup, lease_ms: int) -> bool:
    """Kill and restart the leader of a healthy cluster. Return whether any role changed."""

    def count_changes() -> int:
        members = group.members.values()
        return sum(change.event != "joined" for member in members for change in member.changes)

    before, leader = count_changes(), await group.cluster.leader()
    await group.cluster.kill(leader)
    # A role that is not renewed is lost within one lease.
    await asyncio.sleep(2 * lease_ms / 1000)
    await group.cluster.start(leader)
    await group.wait_until_healthy()
    return count_changes() != before


async def find_failure(system: System, kills: int) -> str:
    """Kill the leader `kills` times. Describe the first failure, or return "" if there is none."""
    try:
        async with system.start_group() as group:
            await group.wait_until_healthy()
            for number in range(1, kills + 1):
                if await kill_leader(group, system.lease_ms):
                    return f"role lost at kill {number}"
    except Unavailable as error:
        print_progress(str(error))
        return "never became healthy"
    return ""


async def find_smallest_stable(
    candidates: Sequence[System], check: Callable[[System], Awaitable[str]]
) -> tuple[System, list[str]]:
    """Return the first candidate for which `check` reports no failure, and the earlier failures.

    Raises Unavailable if all candidates fail.
    """
    failed: list[str] = []
    for system in candidates:
        failure = await check(system)
        print_progress(f"{system.lease_ms} ms, {system.settings}: {failure or 'stable'}")
        if not failure:
            return system, failed
        failed.append(f"{system.lease_ms} ms: {failure}")
    raise Unavailable(f"no setting is stable ({'; '.join(failed)}); try it on an idle machine")
