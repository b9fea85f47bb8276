"""coord.client.shared_connection: members share one stream and keep separate leases."""

import asyncio
from collections.abc import Container
from contextlib import AsyncExitStack

import pytest

import coord
from coord.errors import CoordError, InvalidArgument, NotFound
from coord.system import SystemRandomSource
from tests.support.client.fake_cluster import FakeCluster
from tests.support.client.sessions import session_of
from tests.support.waiting import until

pytestmark = pytest.mark.slow

NAMES = [f"m{number}" for number in range(20)]
FEW_STREAMS = range(1, 6)
"""After a late answer, members try a further shared stream, and some stay on it."""


class InOrder(SystemRandomSource):
    """Makes every member start with the first node."""

    def fraction(self) -> float:
        return 0.0


def run(scenario) -> None:
    asyncio.run(scenario())


async def join_all(
    connection: coord.SharedConnection, stack: AsyncExitStack
) -> dict[str, coord.Member]:
    members = {name: connection.member("payments", name) for name in NAMES}
    await asyncio.gather(*(stack.enter_async_context(one) for one in members.values()))
    return members


def test_twenty_members_heartbeat_in_few_messages() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=1) as cluster, AsyncExitStack() as stack:
            members = await join_all(coord.SharedConnection(endpoints=cluster.endpoints), stack)
            await until(lambda: all(one.lease_left_ms() for one in members.values()))
            assert sum(one.is_primary() for one in members.values()) == 1
            cluster.received.clear()
            await until(lambda: cluster.count("beats") >= 30)
            sizes = [len(message.beats) for _, kind, message in cluster.received if kind == "beats"]
            assert sum(sizes) / len(sizes) > 1.5
            assert len({id(shared) for shared in cluster.streams.values()}) in FEW_STREAMS

    run(scenario)


def test_members_that_joined_one_by_one_are_aligned() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=1) as cluster, AsyncExitStack() as stack:
            connection = coord.SharedConnection(endpoints=cluster.endpoints)
            for name in NAMES:
                await stack.enter_async_context(connection.member("payments", name))
                await asyncio.sleep(0.007)
            await until(
                lambda: (
                    cluster.received[-1][1] == "beats"
                    and len(cluster.received[-1][2].beats) >= len(NAMES) // 2
                )
            )

    run(scenario)


def test_all_members_move_to_another_node_together() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=2) as cluster, AsyncExitStack() as stack:
            connection = coord.SharedConnection(endpoints=cluster.endpoints, rng=InOrder())
            members = await join_all(connection, stack)
            sessions = set(cluster.sessions)
            await cluster.nodes[0].stop()
            cluster.received.clear()
            await until(
                lambda: (
                    {
                        heartbeat.session_id
                        for _, kind, message in cluster.received
                        if kind == "beats"
                        for heartbeat in message.beats
                    }
                    == sessions
                )
            )
            assert set(cluster.sessions) == sessions
            # They arrive in batches, not one message each.
            seen: set[bytes] = set()
            arrivals = 0
            for message in [message for _, kind, message in cluster.received if kind == "beats"]:
                new = {heartbeat.session_id for heartbeat in message.beats} - seen
                seen |= new
                arrivals += bool(new)
            assert arrivals <= len(NAMES) // 2
            await until(lambda: all(one.lease_left_ms() for one in members.values()))

    run(scenario)


def test_only_a_rejection_splits_the_shared_stream() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=1) as cluster, AsyncExitStack() as stack:
            connection = coord.SharedConnection(endpoints=cluster.endpoints)
            members = (await join_all(connection, stack)).values()
            paths = [session_of(member).require_runner()._streams._paths for member in members]

            async def end_streams(error: CoordError, expected: Container[int]) -> None:
                for shared in {path.stream._shared for one in paths for path in one.all()}:
                    shared.stream.close()
                    shared._handle_end(shared.stream, error)
                cluster.received.clear()
                cluster.streams.clear()
                await until(
                    lambda: (
                        len(cluster.streams) == len(NAMES)
                        and len(set(cluster.streams.values())) in expected
                    )
                )

            # gRPC sometimes reports this when a node's process is killed.
            await end_streams(CoordError("Internal error from Core"), FEW_STREAMS)
            await end_streams(InvalidArgument("a heartbeat's numbers"), [len(NAMES)])

    run(scenario)


def test_a_member_that_leaves_or_is_rejected_does_not_affect_the_others() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=1) as cluster, AsyncExitStack() as stack:
            connection = coord.SharedConnection(endpoints=cluster.endpoints)
            stays = await stack.enter_async_context(connection.member("payments", "stays"))
            async with connection.member("payments", "goes"):
                pass
            with pytest.raises(NotFound):
                await stack.enter_async_context(connection.member("nowhere", "lost"))
            await stays.until_primary()
            assert [one.open_request.member for one in cluster.sessions.values()] == ["stays"]

    run(scenario)


def test_a_slow_connection_queues_only_the_newest_heartbeats() -> None:
    async def scenario() -> None:
        async with FakeCluster(nodes=1) as cluster, AsyncExitStack() as stack:
            connection = coord.SharedConnection(endpoints=cluster.endpoints)
            await join_all(connection, stack)
            (shared,) = connection._shared._streams.values()
            write, unblocked = shared.stream._call.write, asyncio.Event()

            async def slow(request: object) -> None:
                await unblocked.wait()
                await write(request)

            shared.stream._call.write = slow
            sent = {session: one.sequence for session, one in cluster.sessions.items()}
            await until(
                lambda: (
                    len(shared._heartbeats) == len(NAMES)
                    and all(
                        heartbeat.sequence > sent[one] + 3
                        for one, heartbeat in shared._heartbeats.items()
                    )
                )
            )
            assert shared.stream._unsent.qsize() <= 2
            unblocked.set()
            cluster.received.clear()
            await until(lambda: cluster.count("beats") > 5)

    run(scenario)
