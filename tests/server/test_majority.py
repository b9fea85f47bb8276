"""The real node loop answers only what a majority has on disk."""

import asyncio

import grpc
import pytest

from coord.api.v1 import discovery_pb2
from coord.core.commands import DeleteGroup
from tests.support.node.loops import block_fsync, running
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def test_nothing_is_committed_before_a_follower_has_synced_it():
    async with running() as cluster:
        blocked, release = block_fsync(cluster.followers)
        leader = cluster.leader.coordinator
        before = leader.status().last_index
        write = asyncio.create_task(leader.submit(DeleteGroup(request_id="r", name="g")))
        try:
            await until(lambda: len(blocked) == 2)
            await asyncio.wait([write], timeout=0.3)
            assert [peer.match_index for peer in leader.status().peers] == [before, before]
            assert not write.done()
        finally:
            release.set()
        assert (await write).index > before


async def test_only_a_barrier_that_commits_writes_to_the_log():
    """The metrics measure the time of a commit with one."""
    async with running() as cluster:
        node = cluster.followers[0]
        before = node.state.applied
        await node.coordinator.read_barrier()
        assert node.state.applied == before
        await node.coordinator.read_barrier(commits=True)
        assert node.state.applied > before


async def test_no_vote_is_sent_before_it_is_synced():
    async with running() as cluster:
        candidate, other = cluster.followers
        blocked, release = block_fsync((cluster.leader, other))
        try:
            assert cluster.leader.coordinator.transfer_leadership(candidate.name)
            await until(lambda: len(blocked) == 2)
            await asyncio.sleep(0.3)
            assert not candidate.engine.leadership().is_leader
        finally:
            release.set()
        await until(lambda: candidate.engine.leadership().is_leader)


@pytest.mark.parametrize("method", ["CheckTerm", "GetPrimary", "ListMembers"])
async def test_a_linearizable_read_needs_a_majority_even_at_the_leader(method):
    request = getattr(discovery_pb2, f"{method}Request")(group="g")
    async with running() as cluster:
        await getattr(cluster.leader.discovery, method)(request)
        cluster.partition()
        for node in (cluster.leader, cluster.followers[0]):
            with pytest.raises(grpc.aio.AioRpcError) as failure:
                await getattr(node.discovery, method)(request, timeout=0.5)
            assert failure.value.code().name in ("UNAVAILABLE", "DEADLINE_EXCEEDED")
        assert cluster.leader.coordinator.leading
