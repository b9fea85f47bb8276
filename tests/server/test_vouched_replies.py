"""Replies to unary heartbeats while the nodes' disks hang."""

import asyncio

import pytest

from coord.api.v1 import member_pb2 as pb
from coord.core.commands import AddAuditEntry, PutGroup
from coord.core.state import GroupSpec
from tests.support.node.loops import block_fsync, running
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def test_a_vouched_reply_has_the_members_roles_but_never_a_released_slot():
    async with running() as cluster:
        leader, near, far = cluster.leader, *cluster.followers
        cluster.clock.resume()

        async def primary_of(group):
            spec = GroupSpec(lease_ms=10_000)
            await leader.coordinator.submit(PutGroup(request_id=group, name=group, spec=spec))
            request = pb.HeartbeatRequest(open={"group": group, "member": "a"})
            session = (await near.members.Heartbeat(request)).opened.session_id
            await until(lambda: near.state.owner_of(group, 0))
            return session, list((await beat(session, 1)).roles.owned)

        def beat(session, sequence):
            request = pb.HeartbeatRequest(beat={"session_id": session, "sequence": sequence})
            return asyncio.ensure_future(near.members.Heartbeat(request))

        (former, released), (owner, owned) = await primary_of("one"), await primary_of("two")
        releases = [block_fsync([near])[1]]
        try:
            request = pb.HeartbeatRequest(released={"session_id": former, "slot_terms": released})
            await leader.members.Heartbeat(request)
            releases.append(block_fsync([leader, far])[1])
            write = asyncio.create_task(leader.coordinator.submit(AddAuditEntry(request_id="sync")))

            outdated = beat(former, 2)
            reply = await beat(owner, 2)
            assert (list(reply.roles.owned), reply.header.applied_index) == (owned, 0)
        finally:
            for release in releases:
                release.set()
        assert released[0] not in (await outdated).roles.owned
        await write
