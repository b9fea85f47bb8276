"""The `/events` stream that feeds the dashboard."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.events import GroupChanged
from coord.core.ids import GroupName
from coord.errors import Unavailable
from coord.web import events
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
            event = await self.next()
            if event[key] == value:
                return event


@asynccontextmanager
async def watching(port: Any) -> AsyncIterator[Stream]:
    async with port.client.get("/events") as response:
        assert response.content_type == "text/event-stream"
        yield Stream(response.content)


def group(name: str, left_ms: int = 2000, **fields: Any) -> types_pb2.Group:
    member = types_pb2.Member(
        id="a", lease_left=duration_to_proto(left_ms), silent_for=duration_to_proto(10)
    )
    return types_pb2.Group(name=name, members=[member], **fields)


async def test_first_event_is_complete_and_later_ones_are_deltas(serving: Any) -> None:
    async with serving() as port:
        port.api.set_status(group("payments"), group("orders"), group("old"))
        async with watching(port) as stream:
            first = await stream.next()
            assert first["complete"]
            request = admin_pb2.GetStatusRequest.FromString(dict(port.api.requests)["GetStatus"])
            assert request.omit_healthy_locks
            assert [event["name"] for event in first["groups"]] == ["payments", "orders", "old"]
            assert first["leases"]["payments"] == {"a": [2000, 10, None]}

            port.api.set_status(group("payments", left_ms=900), group("orders", generation=2))
            port.node.emit(GroupChanged(GroupName("orders")))
            change = await stream.until("gone", ["old"])
            assert not change["complete"]
            assert [event["name"] for event in change["groups"]] == ["orders"]
            assert change["leases"]["payments"] == {"a": [900, 10, None]}


@pytest.mark.slow
async def test_event_reports_how_long_the_quorum_has_been_lost(serving: Any) -> None:
    async with serving() as port:
        port.api.set_status(group("payments"))
        async with watching(port) as stream:
            assert (await stream.next())["quorum"]
            port.node.cut_off(for_ms=4000)
            event = await stream.until("quorum", False)
            assert event["cut_off_ms"] == 4000


@pytest.mark.slow
async def test_failed_update_is_reported_with_its_cause(serving: Any) -> None:
    async with serving() as port:
        port.api.set_status(group("payments"))
        async with watching(port) as stream:
            await stream.next()
            port.api.responses["GetStatus"] = Unavailable("no leader")
            await stream.until("trouble", "no leader")
        async with watching(port) as stream:
            assert (await stream.next())["trouble"] == "no leader", "new viewers get the error too"


@pytest.mark.slow
async def test_viewers_share_one_state(serving: Any) -> None:
    async with serving() as port:
        port.api.set_status(group("payments"))
        async with watching(port) as first, watching(port) as second:
            assert (await first.next())["groups"] == (await second.next())["groups"]
            calls = sum(method == "GetStatus" for method, _ in port.api.requests)
            assert calls <= 2


async def test_viewers_are_bounded(serving: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events, "VIEWERS_MAX", 1)
    async with serving() as port, watching(port):
        status, text = await port.get("/events")
        assert status == 429
        assert "use another node" in text


async def test_closing_the_server_ends_the_streams(serving: Any) -> None:
    async with serving() as port, watching(port) as stream:
        await stream.next()
        async with asyncio.timeout(TIMEOUT_S):
            await port.server.close()
            with pytest.raises(AssertionError, match="the stream ended"):
                await stream.until("node", "no such node")
