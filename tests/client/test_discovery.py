"""coord.client.discovery: finding the primary, whichever node answers."""

import asyncio

import grpc
import grpc.aio
import pytest

import coord
from coord.client.transport.channel import error_of
from coord.core.keys import slot_for
from coord.errors import NotFound, Unavailable
from tests.support.client.fake_cluster import FakeCluster
from tests.support.waiting import until


def member(cluster: FakeCluster, name: str) -> coord.Member:
    return coord.Member("payments", name, endpoints=cluster.endpoints, address=f"{name}:9000")


async def test_it_finds_the_primary_of_a_slot_and_of_a_key() -> None:
    async with (
        FakeCluster(slots=4) as cluster,
        coord.Client(cluster.endpoints) as client,
    ):
        assert await client.primary("payments") is None
        async with member(cluster, "a") as first:
            await until(lambda: len(first.terms()) == 4)
            assert await client.primary("payments") == coord.Primary("a", "a:9000", 1)
            found = await client.primary("payments", key="account-17")
            assert found is not None
            assert found.slot == slot_for("account-17", 4)


async def test_it_lists_members_with_their_roles() -> None:
    async with (
        FakeCluster() as cluster,
        member(cluster, "a") as first,
        member(cluster, "b"),
        coord.Client(cluster.endpoints) as client,
    ):
        await first.until_primary()
        listed = [(one.member, one.role, one.state) for one in await client.members("payments")]
        assert listed == [("a", "primary", "live"), ("b", "standby", "live")]


async def test_a_term_is_current_until_the_next_grant() -> None:
    async with (
        FakeCluster() as cluster,
        member(cluster, "a") as first,
        coord.Client(cluster.endpoints) as client,
    ):
        old = await first.until_primary()
        assert await client.check_term("payments", old.term)
        await first.step_down()
        new = await first.until_primary()
        assert not await client.check_term("payments", old.term)
        assert await client.check_term("payments", new.term)


async def test_a_nodes_error_arrives_with_its_facts() -> None:
    async with FakeCluster() as cluster, coord.Client(cluster.endpoints) as client:
        with pytest.raises(NotFound, match="no group 'lunch'") as raised:
            await client.primary("lunch")
        assert raised.value.facts == {"group": "lunch"}


async def test_it_retries_until_a_node_replies() -> None:
    async with FakeCluster() as cluster, coord.Client(cluster.endpoints) as client:
        await cluster.nodes[0].stop()
        cluster.nodes[1].unresponsive = True
        for _ in range(4):
            assert await client.primary("payments") is None


@pytest.mark.slow
@pytest.mark.slow
async def test_without_a_majority_it_reports_each_nodes_error() -> None:
    async with (
        FakeCluster() as cluster,
        coord.Client(cluster.endpoints) as client,
    ):
        cluster.leaderless = True
        with pytest.raises(Unavailable, match="n1 knows of no majority"):
            await client.primary("payments")


@pytest.mark.slow
async def test_an_attempt_that_the_deadline_ends_does_not_hide_the_nodes_answer() -> None:
    async with FakeCluster() as cluster:
        cluster.leaderless, node = True, cluster.nodes[0]
        check = node._check

        async def answer_once(*arguments):
            node._check = lambda *_: asyncio.Event().wait()
            await check(*arguments)

        node._check = answer_once
        async with coord.Client([node.endpoint], timeout_ms=1500) as client:
            with pytest.raises(Unavailable, match="n1 knows of no majority"):
                await client.primary("payments")


async def test_watch_continues_on_another_node() -> None:
    async with FakeCluster() as cluster, coord.Client(cluster.endpoints) as client:
        changes = client.watch("payments")
        assert (await anext(changes)).primary() is None
        watched = next(node for node in cluster.nodes if node.watchers)
        await watched.stop()
        async with member(cluster, "a") as first:
            await first.until_primary()
            while (primary := (await anext(changes)).primary()) is None:
                pass
            assert primary.member == "a"
        await changes.aclose()


async def test_a_cancelled_call_is_not_a_node_failure() -> None:
    """gRPC may report a cancellation as a failed call."""
    failure = grpc.aio.AioRpcError(
        grpc.StatusCode.CANCELLED, grpc.aio.Metadata(), grpc.aio.Metadata(), "Locally cancelled"
    )

    async def call() -> None:
        try:
            await asyncio.sleep(3600)
        except asyncio.CancelledError:
            raise error_of(failure) from None

    calling = asyncio.create_task(call())
    await asyncio.sleep(0)
    calling.cancel()
    with pytest.raises(asyncio.CancelledError):
        await calling
