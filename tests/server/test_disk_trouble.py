"""What clients and operators see of real node loops whose disks hang or run out of space."""

import asyncio

import grpc
import pytest

from coord.api.v1 import admin_pb2
from coord.core.commands import DeleteGroup
from coord.engine.raft import disk_health
from tests.support.node.loops import block_fsync, running
from tests.support.waiting import until


async def status_with(node, text):
    async with asyncio.timeout(20):
        while True:
            status = await node.admin.GetStatus(admin_pb2.GetStatusRequest())
            if any(text in warning for warning in status.warnings):
                return status
            await asyncio.sleep(0.05)


@pytest.mark.slow
async def test_a_leader_whose_disk_hangs_hands_over_and_every_node_says_why(caplog):
    async with running() as cluster:
        hung, healthy = cluster.leader, cluster.followers[0]
        _, release = block_fsync([hung])
        before = hung.coordinator.status().last_index
        write = asyncio.create_task(
            healthy.coordinator.submit(DeleteGroup(request_id="r", name="g"))
        )
        try:
            peers = [hung.engine._handover.peers[node.name] for node in cluster.followers]
            await until(lambda: all(peer.acked[1] > before for peer in peers))
            for node in cluster.followers:
                node.engine._replicator.core.delay_election(60)
            cluster.clock.resume()
            await write
            assert "handing leadership to a node with a better disk" in caplog.text
            text = f"node {hung.name} has waited"
            await status_with(healthy, text)
            await until(lambda: text in caplog.text)
            status = await status_with(hung, "has been waiting for a sync of its disk")
            assert status.header.staleness.cause == "disk_stalled"
        finally:
            release.set()


async def test_a_leader_without_space_refuses_only_what_adds_to_the_state(monkeypatch):
    monkeypatch.setattr(disk_health, "SPACE_CHECK_S", 0)
    async with running() as cluster:
        node = cluster.followers[0]
        first = admin_pb2.CreateGroupRequest(name="first", request_id="first")
        await node.admin.CreateGroup(first)
        for one in cluster.nodes.values():
            one.engine._disk.capacity_bytes = 1 << 20
        await node.admin.Pause(admin_pb2.PauseRequest(group="g", request_id="pause"))
        await node.admin.Resume(admin_pb2.ResumeRequest(group="g", request_id="resume"))
        with pytest.raises(grpc.aio.AioRpcError, match="disk is nearly full") as refused:
            await node.admin.CreateGroup(admin_pb2.CreateGroupRequest(name="x", request_id="x"))
        assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        await node.admin.CreateGroup(first)  # A retry learns the earlier outcome.


@pytest.mark.slow
async def test_the_log_says_when_the_majority_is_lost_and_regained(caplog):
    async with running() as cluster:
        await cluster.lose_leader()
        await until(lambda: caplog.text.count("lost the majority of the nodes") >= 3)
        assert "regained" not in caplog.text
        cluster.heal()
        await until(lambda: caplog.text.count("regained a majority of the nodes") >= 3)
