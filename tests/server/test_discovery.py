"""DiscoveryService: reads, term checks and watches."""

from typing import Any

import grpc
import pytest

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.core.keys import slot_for
from tests.support.server.member_stream import TIMEOUT_S

LOCAL = discovery_pb2.CONSISTENCY_LOCAL


async def test_reads_are_linearizable_by_default(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        await env.connect().join("payments", "gateway-1", address="10.0.0.1:9001")
        request = discovery_pb2.GetPrimaryRequest(group="payments")
        response = await env.discovery.GetPrimary(request)
        assert (response.slot.owner, response.slot.owner_address) == ("gateway-1", "10.0.0.1:9001")
        assert response.header.applied_index == env.node.state.applied
        assert env.node.read_barriers == 1

        env.node.quorum = False
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await env.discovery.GetPrimary(request)
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE
        request.consistency = LOCAL
        assert (await env.discovery.GetPrimary(request)).slot.owner == "gateway-1"


async def test_the_owner_of_a_key_is_found_by_the_hash_that_clients_use(serving: Any) -> None:
    async with serving() as env:
        env.node.create("workers", slots=64)
        await env.connect().join("workers", "w1")
        for key in ("account-17", "account-18", "ünïcode"):
            response = await env.discovery.GetPrimary(
                discovery_pb2.GetPrimaryRequest(group="workers", key=key)
            )
            assert response.slot.index == slot_for(key, 64)


async def test_a_slot_out_of_range_is_refused(serving: Any) -> None:
    async with serving() as env:
        env.node.create("workers", slots=4)
        with pytest.raises(grpc.aio.AioRpcError, match="slots 0 to 3, not 4"):
            await env.discovery.GetPrimary(discovery_pb2.GetPrimaryRequest(group="workers", slot=4))


async def test_a_term_is_current_until_a_newer_one_or_its_owners_end(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        await env.connect().join("payments", "gateway-1")

        async def current(term: int) -> bool:
            request = discovery_pb2.CheckTermRequest(group="payments", term=term)
            return bool((await env.discovery.CheckTerm(request)).current)

        assert await current(1)
        assert not await current(0)
        assert not await current(2)
        env.node.pass_ms(1100)
        assert not await current(1)


async def test_members_are_listed_with_health_and_lease(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        stream = env.connect()
        for member in ("gateway-2", "gateway-1"):
            opened = await stream.join("payments", member)
        await stream.beat(opened.session_id, health=types_pb2.HEALTH_FAILED, detail="no disk")
        await stream.read("acks")
        env.node.pass_ms(200)
        request = discovery_pb2.ListMembersRequest(group="payments")
        owner, other = (await env.discovery.ListMembers(request)).members
        assert (owner.id, owner.role, list(owner.slots)) == (
            "gateway-2",
            types_pb2.ROLE_PRIMARY,
            [0],
        )
        assert (other.id, other.health, other.detail) == (
            "gateway-1",
            types_pb2.HEALTH_FAILED,
            "no disk",
        )
        assert other.silent_for.ToMilliseconds() == 200
        assert other.lease_left.ToMilliseconds() == 810


# ---- watching ----


class WatchClient:
    def __init__(self, env: Any, group: str = "", after_index: int = 0) -> None:
        request = discovery_pb2.WatchRequest(group=group, after_index=after_index)
        self.call = env.discovery.Watch(request, timeout=TIMEOUT_S)

    async def next(self) -> discovery_pb2.WatchResponse:
        return await self.call.read()


async def test_a_watcher_gets_the_full_state_and_then_changes(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        env.node.create("orders")
        all_groups, one_group = WatchClient(env), WatchClient(env, "payments")
        first = await all_groups.next()
        assert first.complete
        assert [group.name for group in first.groups] == ["payments", "orders"]
        assert [group.name for group in (await one_group.next()).groups] == ["payments"]

        await env.connect().join("payments", "gateway-1")
        for watch in (all_groups, one_group):
            change = await watch.next()
            while not change.groups[0].slots[0].owner:
                change = await watch.next()
            assert not change.complete
            assert [group.name for group in change.groups] == ["payments"]
            assert [move.new_owner for move in change.transitions[-1].moves] == ["gateway-1"]


async def test_a_resumed_watch_gets_only_the_missed_changes(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        env.node.create("orders")
        watch = WatchClient(env)
        seen = (await watch.next()).index
        watch.call.cancel()
        await env.connect().join("payments", "gateway-1")
        missed = await WatchClient(env, after_index=seen).next()
        assert not missed.complete
        assert [group.name for group in missed.groups] == ["payments"]
        assert [transition.group for transition in missed.transitions] == ["payments"]


async def test_a_watch_resumed_before_the_history_gets_the_full_state(
    serving: Any, one_node: Any
) -> None:
    node = one_node()
    node.create("payments")
    node.create("orders")
    async with serving(node) as env:
        first = await WatchClient(env, after_index=1).next()
        assert first.complete
        assert len(first.groups) == 2


async def test_a_watch_resumed_ahead_of_this_node_waits_for_a_read_barrier(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        ahead = env.node.state.applied + 1
        await WatchClient(env, after_index=ahead).next()
        assert env.node.read_barriers == 1


async def test_a_watcher_is_notified_of_a_deleted_group(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        watch = WatchClient(env, "payments")
        await watch.next()
        await env.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="payments"))
        assert list((await watch.next()).deleted_groups) == ["payments"]


async def test_a_node_without_a_majority_does_not_report_a_group_as_missing(serving: Any) -> None:
    async with serving() as env:
        env.node.quorum = False
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await WatchClient(env, "payments").next()
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE


async def test_watching_an_unknown_group_lists_the_existing_ones(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        with pytest.raises(grpc.aio.AioRpcError, match="groups: payments"):
            await WatchClient(env, "paymets").next()
