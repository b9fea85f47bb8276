"""Orders of messages that real nodes produce only rarely."""

import asyncio
from datetime import timedelta

import pytest

import coord
from tests.support.client.scripted_nodes import ScriptedNodes


@pytest.mark.slow
async def test_a_repeated_opened_of_an_ended_session_does_not_answer_the_next_open():
    old = b"o" * 16
    opened = {
        "session_id": old,
        "resume_token": old,
        "lease": timedelta(minutes=1),
        "heartbeat": timedelta(seconds=1),
    }
    async with ScriptedNodes(1) as nodes:
        member = coord.Member("payments", "a", endpoints=[nodes.all[0].endpoint])
        starting = asyncio.create_task(member.start())
        try:
            stream, _ = await nodes.next("open")
            stream.send(opened=opened)
            await starting
            stream.send(closed={"session_id": old, "cause": "expired"})
            stream, pending = await nodes.next("open")
            stream.send(opened=opened)
            stream.end()
            _, again = await nodes.next("open")
            assert again.request_id == pending.request_id
        finally:
            await member.close()
