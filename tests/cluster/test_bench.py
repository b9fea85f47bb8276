"""scripts/bench: what it would count against a system, it does notice."""

import asyncio
import signal
from contextlib import AsyncExitStack
from functools import partial

import pytest

from blows import fault_of, smallest
from comparison import Samples, scale_table
from coord.daemon.local import LocalCluster
from coord.errors import Unavailable
from measure_members import Plan, start_crowd
from systems import System, ours
from times import LADDER, USUAL
from troupe import three_nodes


async def test_the_smallest_setting_is_the_first_that_holds() -> None:
    async def fault(system: System) -> str:
        return "role lost" if system.lease_ms < 300 else ""

    ladder = [ours(LADDER[0]._replace(lease=ms)) for ms in (220, 250, 300, 350)]
    found, failed = await smallest(ladder, fault)
    assert (found.lease_ms, failed) == (300, ["220 ms: role lost", "250 ms: role lost"])
    with pytest.raises(Unavailable, match="no setting holds"):
        await smallest(ladder[:2], fault)


async def test_a_role_that_a_leader_takes_with_it_is_noticed() -> None:
    alone = ours(USUAL)._replace(make=partial(LocalCluster, nodes=1, settings=USUAL.settings))
    assert await fault_of(alone, kills=2) == "role lost at kill 1"


async def test_members_are_lost_when_their_lease_ends_though_no_node_says_so() -> None:
    plan = Plan(members=6, streams=3, seconds=0, lease_ms=3000)
    settings = '[[group]]\nname = "group-0"\n'
    async with three_nodes(settings=settings) as cluster, AsyncExitStack() as ending:
        seen = await start_crowd(cluster, plan, "crowd_streams.py", ending)

        async def until(held: int, lost: int) -> None:
            async with asyncio.timeout(30):
                while (seen.held.total(), seen.lost.total()) != (held, lost):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)

        await until(held=6, lost=0)
        for node in cluster.running:
            node.process.send_signal(signal.SIGSTOP)
        await until(held=0, lost=6)


def test_the_best_is_bold_whoever_it_is() -> None:
    samples = Samples("coord")
    for took_ms in (40, 90, 50):
        samples.add({"ack_p50_ms": took_ms})
    table = scale_table({"many": {"coord": samples.figures(), "etcd": {"ack_p50_ms": 2}}})
    *_, own, other = table.splitlines()
    assert "| 50 ms (40-90) |" in own
    assert "| **2 ms** |" in other
