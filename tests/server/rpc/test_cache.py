"""Equal reads share a reply, but never one that is older than the request."""

import asyncio

import pytest

from coord.api.v1 import admin_pb2
from coord.server.rpc import cache
from coord.server.rpc.cache import ReplyCache
from coord.system import SystemClock


async def test_a_request_gets_no_reply_that_was_started_before_it_arrived():
    clock, started, finish = SystemClock(), [], asyncio.Event()
    replies = ReplyCache(clock)

    async def compute():
        started.append(None)
        number = len(started)
        await finish.wait()
        return bytes([number]) * cache.REPLY_MIN_BYTES

    def read():
        return asyncio.create_task(replies.get("key", clock.engine_s(), compute))

    early = [read() for _ in range(50)]
    await asyncio.sleep(0)
    late = [read() for _ in range(50)]
    await asyncio.sleep(0)
    finish.set()
    assert {reply[0] for reply in await asyncio.gather(*early)} == {1}
    assert {reply[0] for reply in await asyncio.gather(*late)} == {2}


async def test_a_cancelled_request_does_not_fail_those_that_share_its_reply():
    replies, finish = ReplyCache(SystemClock()), asyncio.Event()

    async def compute():
        await finish.wait()
        return b"reply"

    first, second = (asyncio.create_task(replies.get("key", 0.0, compute)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    finish.set()
    assert await second == b"reply"


@pytest.mark.slow
async def test_a_large_group_is_converted_once_per_change(serving, monkeypatch: pytest.MonkeyPatch):
    converted, convert = [], cache.group_to_proto
    monkeypatch.setattr(
        cache, "group_to_proto", lambda *args: converted.append(1) or convert(*args)
    )
    async with serving() as env:
        env.node.create("big", slots=1000)

        async def owners():
            status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
            return {slot.owner for slot in status.groups[0].slots}

        assert [await owners() for _ in range(5)] == [{""}] * 5
        assert len(converted) == 1
        await env.connect().join("big", "worker")
        assert await owners() == {"worker"}
