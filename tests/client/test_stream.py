"""coord.client.stream: when a second node is asked, and when that would only make things worse."""

import asyncio
from typing import Any

from coord.api.v1 import member_pb2
from coord.client.endpoints import PREFERRED_RETRY_MS, Endpoints
from coord.client.stream import SPARE_IDLE_MS, Streams
from tests.client.test_endpoints import Dice

Response = member_pb2.SessionResponse
ACKED = Response(acks=member_pb2.Acks(acks=[member_pb2.Ack(sequence=1)]))


class Stream:
    """To a node that answers when the test says so."""

    def __init__(self, endpoint: str, on_message: Any, on_end: Any) -> None:
        self.endpoint = endpoint
        self.heard: list[member_pb2.Beat] = []
        self.answering = 0.0
        self.closed = False
        self._on_message, self._on_end = on_message, on_end

    def put(self, request: member_pb2.SessionRequest) -> None:
        self.heard += request.beats.beats

    def answering_s(self) -> float:
        return self.answering

    def answer(self, response: Response = ACKED) -> None:
        self._on_message(self, response)

    def end(self) -> None:
        self._on_end(self, None)

    def close(self) -> None:
        self.closed = True


class Nodes:
    def __init__(self, *names: str) -> None:
        self.endpoints = Endpoints(names, Dice())
        self.clock = self
        self.now = 0
        self.streams: dict[str, Stream] = {}

    def member_ms(self) -> int:
        return self.now

    def stream(self, endpoint: str, on_message: Any, on_end: Any) -> Stream:
        self.streams[endpoint] = Stream(endpoint, on_message, on_end)
        return self.streams[endpoint]


def streams(nodes: Any) -> Streams:
    made = Streams(
        nodes,
        on_message=lambda response: None,
        on_fresh=lambda: None,
        on_error=lambda error: None,
    )
    made.connect()
    return made


def beat(sequence: int = 1) -> member_pb2.SessionRequest:
    beats = member_pb2.Beats(beats=[member_pb2.Beat(session_id=b"s", sequence=sequence)])
    return member_pb2.SessionRequest(beats=beats)


async def until(true: Any) -> None:
    async with asyncio.timeout(30):
        while not true():  # noqa: ASYNC110 -- told by timers
            await asyncio.sleep(0.001)


async def test_who_gets_no_answer_asks_another_node_and_stays_with_the_quicker_one() -> None:
    nodes = Nodes("a", "b")
    member = streams(nodes)
    member.send(beat(2), hedge=True)
    await until(lambda: "b" in nodes.streams)
    nodes.streams["b"].answer()
    member.send(beat(3))
    assert [one.sequence for one in nodes.streams["b"].heard] == [2, 3]


async def test_an_answer_that_was_not_read_yet_saves_the_question() -> None:
    nodes = Nodes("a", "b")
    member = streams(nodes)
    member.send(beat(2), hedge=True)
    assert member._hedge is not None
    nodes.streams["a"].answer()
    assert member._hedge is None, "the second node will not be asked"
    assert "b" not in nodes.streams


async def test_a_node_that_answers_others_is_busy_and_only_a_whole_interval_overrules_that() -> (
    None
):
    nodes = Nodes("a", "b")
    member = streams(nodes)
    nodes.streams["a"].answering = 60.0
    member.send(beat(2), hedge=True)
    later_s = asyncio.get_running_loop().time() + 30
    await until(lambda: member._hedge is None or member._hedge.when() > later_s)
    assert "b" not in nodes.streams, "it was put off, for as long as the node is busy"
    member.send(beat(4), hedge=True)
    assert [one.sequence for one in nodes.streams["b"].heard] == [4]


async def test_once_the_first_node_answers_a_late_answer_of_the_second_changes_nothing() -> None:
    nodes = Nodes("a", "b")
    member = streams(nodes)
    member.send(beat(2), hedge=True)
    await until(lambda: "b" in nodes.streams)
    nodes.streams["a"].answer()
    nodes.streams["b"].answer()
    member.send(beat(3))
    assert [one.sequence for one in nodes.streams["a"].heard] == [3]


async def test_a_member_goes_back_to_its_first_node_when_that_works_again() -> None:
    nodes = Nodes("a", "b")
    member = streams(nodes)
    nodes.streams["a"].end()
    member.send(beat(1))
    assert [one.sequence for one in nodes.streams["b"].heard] == [1]
    nodes.now += PREFERRED_RETRY_MS
    member.send(beat(2))
    # Both hear it: the first node may still be unwell.
    assert [one.sequence for one in nodes.streams["b"].heard] == [1, 2]
    assert [one.sequence for one in nodes.streams["a"].heard] == [2]
    nodes.streams["a"].answer()
    member.send(beat(3))
    assert [one.sequence for one in nodes.streams["a"].heard] == [2, 3]
    nodes.now += SPARE_IDLE_MS + 1
    nodes.streams["a"].answer()
    assert nodes.streams["b"].closed


async def test_heartbeats_tell_which_roles_are_known_until_the_next_session() -> None:
    nodes = Nodes("a")
    member = streams(nodes)
    stream = nodes.streams["a"]
    stream.answer(Response(roles=member_pb2.Roles(mark=7)))
    member.send(beat(1))
    stream.answer(Response(opened=member_pb2.Opened()))
    member.send(beat(2))
    assert [one.roles_mark for one in stream.heard] == [7, 0]
