"""Members that share a connection: one stream, and leases of their own."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import coord
from coord.errors import CoordError, InvalidArgument, NotFound
from coord.system import SystemRandomSource
from tests.client.cluster import Cluster

NAMES = [f"m{number}" for number in range(20)]


class InOrder(SystemRandomSource):
    """Everybody begins with the first node."""

    def fraction(self) -> float:
        return 0.0


def run(scene) -> None:
    asyncio.run(scene())


async def joined(company: coord.SharedConnection, stack: AsyncExitStack) -> dict[str, coord.Member]:
    members = {name: company.member("payments", name) for name in NAMES}
    await asyncio.gather(*(stack.enter_async_context(one) for one in members.values()))
    return members


def test_twenty_members_heartbeat_in_few_messages() -> None:
    async def scene() -> None:
        async with Cluster(nodes=1) as cluster, AsyncExitStack() as stack:
            members = await joined(coord.SharedConnection(endpoints=cluster.endpoints), stack)
            await cluster.until(lambda: all(one.lease_left_ms() for one in members.values()))
            assert sum(one.is_primary() for one in members.values()) == 1
            cluster.heard.clear()
            await cluster.until(lambda: cluster.count("beats") >= 30)
            sizes = [len(told.beats) for _, kind, told in cluster.heard if kind == "beats"]
            assert sum(sizes) / len(sizes) > 1.5
            assert len({id(line) for line in cluster.lines.values()}) == 1

    run(scene)


def test_members_that_joined_one_by_one_get_into_step() -> None:
    async def scene() -> None:
        async with Cluster(nodes=1) as cluster, AsyncExitStack() as stack:
            company = coord.SharedConnection(endpoints=cluster.endpoints)
            for name in NAMES:
                await stack.enter_async_context(company.member("payments", name))
                await asyncio.sleep(0.007)
            await cluster.until(
                lambda: (
                    cluster.heard[-1][1] == "beats"
                    and len(cluster.heard[-1][2].beats) >= len(NAMES) // 2
                )
            )

    run(scene)


def test_when_their_node_stops_all_go_on_with_another() -> None:
    async def scene() -> None:
        async with Cluster(nodes=2) as cluster, AsyncExitStack() as stack:
            company = coord.SharedConnection(endpoints=cluster.endpoints, rng=InOrder())
            members = await joined(company, stack)
            sessions = set(cluster.sessions)
            await cluster.nodes[0].stop()
            cluster.heard.clear()
            await cluster.until(
                lambda: (
                    {
                        beat.session_id
                        for _, kind, told in cluster.heard
                        if kind == "beats"
                        for beat in told.beats
                    }
                    == sessions
                )
            )
            assert set(cluster.sessions) == sessions
            # They come together, not each with a message of its own.
            seen: set[bytes] = set()
            arrivals = 0
            for told in [told for _, kind, told in cluster.heard if kind == "beats"]:
                new = {beat.session_id for beat in told.beats} - seen
                seen |= new
                arrivals += bool(new)
            assert arrivals <= len(NAMES) // 2
            await cluster.until(lambda: all(one.lease_left_ms() for one in members.values()))

    run(scene)


def test_only_what_a_node_refuses_parts_members_from_each_other() -> None:
    async def scene() -> None:
        async with Cluster(nodes=1) as cluster, AsyncExitStack() as stack:
            company = coord.SharedConnection(endpoints=cluster.endpoints)
            await joined(company, stack)

            async def part(error: CoordError, lines: int) -> None:
                for line in list(company._lines.values()):
                    line.stream.close()
                    line._ended(line.stream, error)
                cluster.heard.clear()
                cluster.lines.clear()
                # A busy machine makes some ask again on a line of their own, for a while.
                await cluster.until(
                    lambda: (
                        len(cluster.lines) == len(NAMES)
                        and len(set(cluster.lines.values())) == lines
                    )
                )

            # What gRPC says, at times, when a node's process has been killed.
            await part(CoordError("Internal error from Core"), 1)
            await part(InvalidArgument("a heartbeat's numbers"), len(NAMES))

    run(scene)


def test_one_that_leaves_or_is_refused_disturbs_nobody() -> None:
    async def scene() -> None:
        async with Cluster(nodes=1) as cluster, AsyncExitStack() as stack:
            company = coord.SharedConnection(endpoints=cluster.endpoints)
            stays = await stack.enter_async_context(company.member("payments", "stays"))
            async with company.member("payments", "goes"):
                pass
            with pytest.raises(NotFound):
                await stack.enter_async_context(company.member("nowhere", "lost"))
            await stays.until_primary()
            assert [one.wish.member for one in cluster.sessions.values()] == ["stays"]

    run(scene)


def test_where_a_connection_is_slow_only_the_newest_heartbeats_wait() -> None:
    async def scene() -> None:
        async with Cluster(nodes=1) as cluster, AsyncExitStack() as stack:
            company = coord.SharedConnection(endpoints=cluster.endpoints)
            await joined(company, stack)
            (line,) = company._lines.values()
            write, gate = line.stream._call.write, asyncio.Event()

            async def slow(request: object) -> None:
                await gate.wait()
                await write(request)

            line.stream._call.write = slow
            sent = {session: one.sequence for session, one in cluster.sessions.items()}
            await cluster.until(
                lambda: (
                    len(line._beats) == len(NAMES)
                    and all(beat.sequence > sent[one] + 3 for one, beat in line._beats.items())
                )
            )
            assert line.stream._unsent.qsize() <= 2
            gate.set()
            cluster.heard.clear()
            await cluster.until(lambda: cluster.count("beats") > 5)

    run(scene)
