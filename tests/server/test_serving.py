"""Three nodes tell watchers and operators, through any of them, whether an owner serves."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.core.commands import Open, PutGroup, Release, Renew, Serving, Transfer
from coord.core.planning.ranking import NO_REPORT
from coord.core.state import GroupSpec, Opening
from coord.server.member.roles import RoleEncoder
from tests.support.node.loops import running
from tests.support.waiting import until


def slot(node):
    return node.state.groups["g"].slots[0]


@asynccontextmanager
async def switching(timeout_s=20):
    """A switchover through a follower has granted the slot to 'b'. The nodes' clock stands still,
    so only what is urgent leaves a batch of heartbeats."""
    async with running() as cluster:
        leader, follower = cluster.leader, cluster.followers[0]
        spec = GroupSpec(lease_ms=60_000)
        await leader.coordinator.submit(PutGroup(request_id="s", name="g", spec=spec, generation=1))
        for name in "ab":
            opening = Opening(id=name.encode(), group="g", member=name, reports_serving=name == "b")
            await leader.coordinator.submit(Open(request_id=name, opening=opening))
            await until(lambda: slot(leader).owner)
        cluster.call = asyncio.ensure_future(
            follower.admin.Switchover(admin_pb2.SwitchoverRequest(group="g"), timeout=timeout_s)
        )
        await until(lambda: slot(leader).release)
        await release(leader)
        await until(lambda: slot(follower).starting)
        yield cluster


async def release(node):
    released = Release(handle=slot(node).owner, slot=0, term=slot(node).term)
    await node.coordinator.submit(Transfer(request_id=str(released), releases=(released,)))


async def explain_start(cluster):
    leader = cluster.leader
    renew = Renew(serving=(Serving(handle=slot(leader).owner, not_serving="no licence"),))
    leader.coordinator._replica.leader.context.proposer.propose(renew)
    await leader.coordinator.read_barrier()


async def test_a_switchover_ends_and_watchers_are_told_when_the_successor_serves():
    async with switching() as cluster:
        node = cluster.followers[1]
        await until(lambda: slot(node).starting)
        watch = node.discovery.Watch(discovery_pb2.WatchRequest(group="g"), timeout=20)
        assert (await watch.read()).groups[0].slots[0].state == "starting"
        roles, session = RoleEncoder(node.coordinator), node.state.owner_of("g")
        mark = roles.encode(session).mark
        assert not cluster.call.done()
        node.coordinator.heartbeat(b"b", 1, NO_REPORT, [(0, slot(node).term)])
        assert (await watch.read()).groups[0].slots[0].state == "serving"
        assert (await cluster.call).transition.successor_state == "served"
        assert roles.is_current(session, mark)
        watch.cancel()


async def test_a_switchover_fails_if_the_successor_gives_the_slot_back():
    async with switching() as cluster:
        await explain_start(cluster)
        await release(cluster.leader)
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await cluster.call
        assert "lost it before it served (no licence)" in failure.value.details()
        assert "'a' has it now" in failure.value.details()


@pytest.mark.slow
async def test_a_switchover_that_times_out_says_why_the_successor_does_not_serve():
    async with switching(timeout_s=4) as cluster:
        await explain_start(cluster)
        with pytest.raises(grpc.aio.AioRpcError, match=r"'b' has .* does not serve .*no licence"):
            await cluster.call
