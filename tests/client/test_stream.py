"""coord.client.stream: when heartbeats are hedged to a second node, and when they are not."""

import asyncio
from typing import Any

from coord.api.v1 import member_pb2
from coord.client.endpoints import PREFERRED_RETRY_MS, Endpoints
from coord.client.stream import SPARE_IDLE_MS, HedgedStreams
from tests.client.test_endpoints import FixedRandom

Response = member_pb2.SessionResponse
ACKED = Response(acks=member_pb2.Acks(acks=[member_pb2.Ack(sequence=1)]))


class FakeStream:
    """A stream whose replies the test controls."""

    def __init__(self, endpoint: str, on_message: Any, on_end: Any) -> None:
        self.endpoint = endpoint
        self.received: list[member_pb2.Beat] = []
        self.responsive_for_s = 0.0
        self.closed = False
        self._on_message, self._on_end = on_message, on_end

    def put(self, request: member_pb2.SessionRequest) -> None:
        self.received += request.beats.beats

    def responsive_s(self) -> float:
        return self.responsive_for_s

    def reply(self, response: Response = ACKED) -> None:
        self._on_message(self, response)

    def end(self) -> None:
        self._on_end(self, None)

    def close(self) -> None:
        self.closed = True


class FakePool:
    def __init__(self, *names: str) -> None:
        self.endpoints = Endpoints(names, FixedRandom())
        self.clock = self
        self.now = 0
        self.streams: dict[str, FakeStream] = {}

    def member_ms(self) -> int:
        return self.now

    def stream(self, endpoint: str, on_message: Any, on_end: Any) -> FakeStream:
        self.streams[endpoint] = FakeStream(endpoint, on_message, on_end)
        return self.streams[endpoint]


def streams(pool: Any) -> HedgedStreams:
    hedged = HedgedStreams(
        pool,
        on_message=lambda response: None,
        on_connected=lambda: None,
        on_error=lambda error: None,
    )
    hedged.connect()
    return hedged


def heartbeat(sequence: int = 1) -> member_pb2.SessionRequest:
    beats = member_pb2.Beats(beats=[member_pb2.Beat(session_id=b"s", sequence=sequence)])
    return member_pb2.SessionRequest(beats=beats)


async def until(condition: Any) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 -- there is no event to wait for
            await asyncio.sleep(0.001)


async def test_a_hedge_switches_to_the_faster_node() -> None:
    pool = FakePool("a", "b")
    member = streams(pool)
    member.send(heartbeat(2), hedge=True)
    await until(lambda: "b" in pool.streams)
    pool.streams["b"].reply()
    member.send(heartbeat(3))
    assert [one.sequence for one in pool.streams["b"].received] == [2, 3]


async def test_a_reply_cancels_the_pending_hedge() -> None:
    pool = FakePool("a", "b")
    member = streams(pool)
    member.send(heartbeat(2), hedge=True)
    assert member._hedge is not None
    pool.streams["a"].reply()
    assert member._hedge is None, "the hedge is cancelled"
    assert "b" not in pool.streams


async def test_a_busy_node_postpones_the_hedge_for_at_most_one_interval() -> None:
    pool = FakePool("a", "b")
    member = streams(pool)
    pool.streams["a"].responsive_for_s = 60.0
    member.send(heartbeat(2), hedge=True)
    later_s = asyncio.get_running_loop().time() + 30
    await until(lambda: member._hedge is None or member._hedge.when() > later_s)
    assert "b" not in pool.streams, "the hedge is postponed while the node is busy"
    member.send(heartbeat(4), hedge=True)
    assert [one.sequence for one in pool.streams["b"].received] == [4]


async def test_a_late_reply_to_the_hedge_does_not_switch_nodes() -> None:
    pool = FakePool("a", "b")
    member = streams(pool)
    member.send(heartbeat(2), hedge=True)
    await until(lambda: "b" in pool.streams)
    pool.streams["a"].reply()
    pool.streams["b"].reply()
    member.send(heartbeat(3))
    assert [one.sequence for one in pool.streams["a"].received] == [3]


async def test_a_member_returns_to_its_preferred_node() -> None:
    pool = FakePool("a", "b")
    member = streams(pool)
    pool.streams["a"].end()
    member.send(heartbeat(1))
    assert [one.sequence for one in pool.streams["b"].received] == [1]
    pool.now += PREFERRED_RETRY_MS
    member.send(heartbeat(2))
    # Both receive it: the preferred node may still be down.
    assert [one.sequence for one in pool.streams["b"].received] == [1, 2]
    assert [one.sequence for one in pool.streams["a"].received] == [2]
    pool.streams["a"].reply()
    member.send(heartbeat(3))
    assert [one.sequence for one in pool.streams["a"].received] == [2, 3]
    pool.now += SPARE_IDLE_MS + 1
    pool.streams["a"].reply()
    assert pool.streams["b"].closed


async def test_heartbeats_carry_the_roles_mark_until_the_next_session() -> None:
    pool = FakePool("a")
    member = streams(pool)
    stream = pool.streams["a"]
    stream.reply(Response(roles=member_pb2.Roles(mark=7)))
    member.send(heartbeat(1))
    stream.reply(Response(opened=member_pb2.Opened()))
    member.send(heartbeat(2))
    assert [one.roles_mark for one in stream.received] == [7, 0]
