"""Kills of primaries and of coordinators' leaders, the same for every system."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from coord.errors import Unavailable
from tools.bench.cluster import Troupe
from tools.bench.report import tell
from tools.bench.systems.registry import System


async def failover_ms(company: Troupe, *, with_leader: bool = False) -> float:
    """Kills the primary, returns the time until the next one, and brings the dead back."""
    await company.complete()
    leader = await company.cluster.leader()
    victim, _ = await company.primary()
    at_ns = time.monotonic_ns()
    await asyncio.gather(
        company.kill(victim.name), *([company.cluster.kill(leader)] if with_leader else [])
    )
    _, promoted = await company.primary(after_ns=at_ns)
    await company.enter(victim.name)
    await company.cluster.start(leader)
    return (promoted.at_ns - at_ns) / 1e6


async def costs_a_role(company: Troupe, lease_ms: int) -> bool:
    """Kills the leader of a complete company, and brings it back. Did any role change meanwhile?"""

    def changes() -> int:
        actors = company.actors.values()
        return sum(change.event != "joined" for actor in actors for change in actor.changes)

    before, leader = changes(), await company.cluster.leader()
    await company.cluster.kill(leader)
    # A role that is lost is lost within the lease: nothing renews it after that.
    await asyncio.sleep(2 * lease_ms / 1000)
    await company.cluster.start(leader)
    await company.complete()
    return changes() != before


async def fault_of(system: System, kills: int) -> str:
    """What goes wrong first in so many kills of its leader; empty: nothing."""
    try:
        async with system.standing() as company:
            await company.complete()
            for number in range(1, kills + 1):
                if await costs_a_role(company, system.lease_ms):
                    return f"role lost at kill {number}"
    except Unavailable as error:
        tell(str(error))
        return "never steady"
    return ""


async def smallest(
    ladder: Sequence[System], fault: Callable[[System], Awaitable[str]]
) -> tuple[System, list[str]]:
    """The first setting without a `fault`, and what became of those before it. Raises Unavailable
    if there is none."""
    failed: list[str] = []
    for system in ladder:
        found = await fault(system)
        tell(f"{system.lease_ms} ms, {system.settings}: {found or 'holds'}")
        if not found:
            return system, failed
        failed.append(f"{system.lease_ms} ms: {found}")
    raise Unavailable(f"no setting holds ({'; '.join(failed)}); try it on an idle machine")
