"""Real nodes go on changing roles while their syncs are slow, each at its own speed."""

import asyncio
from contextlib import AsyncExitStack
from math import inf

import grpc
import pytest

import coord
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.daemon.local import NO_PROXY, LocalCluster
from tests.support.cluster.disks import Disks
from tools.polling import eventually

pytestmark = pytest.mark.extended


@pytest.fixture
def disks(tmp_path):
    return {name: Disks(tmp_path / f"disk-{name}") for name in ("n1", "n2", "n3")}


@pytest.fixture
async def cluster(tmp_path, disks):
    places = [disk.place for disk in disks.values()]
    async with LocalCluster(tmp_path, settings='[[group]]\nname = "g"\n', places=places) as cluster:
        yield cluster
        for disk in disks.values():
            disk.delay_syncs(0)


@pytest.mark.parametrize("sync_s", [0.4, 1])
async def test_a_primary_that_fails_with_the_leader_is_replaced(cluster, disks, sync_s):
    leader = await cluster.leader()
    async with grpc.aio.insecure_channel(cluster.nodes[leader].api, NO_PROXY) as channel:
        call = member_pb2_grpc.MemberServiceStub(channel).Heartbeat
        opening = {"group": "g", "member": "a", "request_id": "a"}
        session = (await call(member_pb2.HeartbeatRequest(open=opening))).opened.session_id
        async with coord.Member("g", "b", endpoints=cluster.endpoints) as standby:
            for sequence in range(1, 16):
                beat = {"session_id": session, "sequence": sequence}
                reply = await call(member_pb2.HeartbeatRequest(beat=beat), timeout=2)
                assert reply.roles.owned or sequence < 4
                for disk in disks.values():
                    disk.delay_syncs(sync_s if sequence >= 4 else 0)
                await asyncio.sleep(0.5)
            assert not standby.is_primary()
            await cluster.kill(leader)
            await eventually(standby.is_primary, timeout_s=60)


@pytest.mark.parametrize("sync_s", [0.4, 1])
async def test_a_new_member_becomes_primary(cluster, disks, sync_s):
    await cluster.leader()
    for disk in disks.values():
        disk.delay_syncs(sync_s)
    async with coord.Member("g", "a", endpoints=cluster.endpoints) as member:
        await eventually(member.is_primary, timeout_s=60)
        term = member.term()
        await asyncio.sleep(7)  # Two leases.
        assert member.term() == term


async def says_it_is_behind(node):
    async with grpc.aio.insecure_channel(node.api, NO_PROXY) as channel:
        request = member_pb2.HeartbeatRequest(open={"group": "x", "member": "c", "request_id": "c"})
        call = member_pb2_grpc.MemberServiceStub(channel).Heartbeat(request, timeout=1)
        return "makes no progress while others do" in await call.details()


async def test_a_standby_leaves_a_hung_node_although_the_others_are_slow(cluster, disks):
    leader = await cluster.leader()
    hung, slow = (name for name in disks if name != leader)
    endpoints = [cluster.nodes[name].api for name in (hung, slow, leader)]
    async with AsyncExitStack() as stack:
        primary = await stack.enter_async_context(coord.Member("g", "a", endpoints=endpoints[::-1]))
        await primary.until_primary()
        async with coord.Member("g", "b", endpoints=endpoints) as standby:
            await eventually(standby.lease_left_ms)
            disks[slow].delay_syncs(0.15)
            await asyncio.sleep(2)
            disks[hung].delay_syncs(inf)
            await eventually(lambda: says_it_is_behind(cluster.nodes[hung]), timeout_s=20)
            await stack.aclose()
            await eventually(standby.is_primary, timeout_s=20)
