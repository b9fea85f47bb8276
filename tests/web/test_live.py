"""The stream of events behind the dashboard."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from coord.api.v1 import types_pb2
from coord.core.events import GroupChanged
from coord.core.ids import GroupName
from coord.errors import Unavailable
from coord.web import events as live
from coord.wire.api import duration_to_proto

TIMEOUT_S = 20


class Stream:
    def __init__(self, content: Any) -> None:
        self._content = content

    async def next(self) -> dict[str, Any]:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                line = (await self._content.readline()).decode()
                assert line, "the stream ended"
                if line.startswith("data: "):
                    return dict(json.loads(line.removeprefix("data: ")))

    async def until(self, key: str, value: Any) -> dict[str, Any]:
        while True:
            told = await self.next()
            if told[key] == value:
                return told


@asynccontextmanager
async def watching(port: Any) -> AsyncIterator[Stream]:
    async with port.client.get("/events") as response:
        assert response.content_type == "text/event-stream"
        yield Stream(response.content)


def group(name: str, left_ms: int = 2000, **said: Any) -> types_pb2.Group:
    member = types_pb2.Member(
        id="a", lease_left=duration_to_proto(left_ms), silent_for=duration_to_proto(10)
    )
    return types_pb2.Group(name=name, members=[member], **said)


async def test_first_everything_is_told_and_then_what_changed(serving: Any) -> None:
    async with serving() as port:
        port.api.show(group("payments"), group("orders"), group("old"))
        async with watching(port) as stream:
            first = await stream.next()
            assert first["complete"]
            assert [told["name"] for told in first["groups"]] == ["payments", "orders", "old"]
            assert first["leases"]["payments"] == {"a": [2000, 10, None]}

            port.api.show(group("payments", left_ms=900), group("orders", generation=2))
            port.node.tell(GroupChanged(GroupName("orders")))
            change = await stream.until("gone", ["old"])
            assert not change["complete"]
            assert [told["name"] for told in change["groups"]] == ["orders"]
            assert change["leases"]["payments"] == {"a": [900, 10, None]}


async def test_a_cut_off_node_says_so_and_for_how_long(serving: Any) -> None:
    async with serving() as port:
        port.api.show(group("payments"))
        async with watching(port) as stream:
            assert (await stream.next())["quorum"]
            port.node.cut_off(for_ms=4000)
            told = await stream.until("quorum", False)
            assert told["cut_off_ms"] == 4000


async def test_a_node_that_cannot_answer_says_why(serving: Any) -> None:
    async with serving() as port:
        port.api.show(group("payments"))
        async with watching(port) as stream:
            await stream.next()
            port.api.answers["GetStatus"] = Unavailable("no leader")
            await stream.until("trouble", "no leader")
        async with watching(port) as stream:
            assert (await stream.next())["trouble"] == "no leader", "also to who comes now"


async def test_all_viewers_share_one_picture(serving: Any) -> None:
    async with serving() as port:
        port.api.show(group("payments"))
        async with watching(port) as one, watching(port) as other:
            assert (await one.next())["groups"] == (await other.next())["groups"]
            asked = sum(method == "GetStatus" for method, _ in port.api.asked)
            assert asked <= 2


async def test_viewers_are_bounded(serving: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live, "VIEWERS_MAX", 1)
    async with serving() as port, watching(port):
        status, text = await port.get("/events")
        assert status == 429
        assert "ask another" in text


async def test_a_closing_node_lets_its_viewers_go(serving: Any) -> None:
    async with serving() as port, watching(port) as stream:
        await stream.next()
        async with asyncio.timeout(TIMEOUT_S):
            await port.server.close()
            with pytest.raises(AssertionError, match="the stream ended"):
                await stream.until("node", "no such node")
