"""Calls that a follower forwards to the leader."""

from random import Random

import pytest

from coord.api.v1.admin_pb2 import GetStatusResponse
from coord.core.warnings import DatabaseCode
from coord.engine.transport.connection import FRAME_BYTES
from coord.errors import Unavailable
from coord.node.forwarding import Forwarder
from coord.wire.warnings import add_warnings

WARNINGS = [DatabaseCode.WAL_KEPT(f"{number} " + "x" * 500) for number in range(4)]


async def forward(method: str, reply: bytes) -> bytes:
    async def handler(*_):
        return reply

    def to_leader(_, node_message):
        leader.handle_call("n2", node_message.call)
        return True

    def to_follower(_, node_message):
        if node_message.ByteSize() > FRAME_BYTES:
            follower.on_disconnect("n1")
        follower.handle_response(node_message.answered)

    leader, follower = Forwarder(to_follower, lambda: True), Forwarder(to_leader, lambda: False)
    leader.handler = handler
    return await follower.forward("n1", 1, method, b"", "", 0)


async def test_a_reply_above_the_limit_of_a_peer_message_arrives_whole():
    status = GetStatusResponse()
    add_warnings(status, WARNINGS * 2000)
    reply = status.SerializeToString()
    assert len(reply) > FRAME_BYTES
    assert await forward("GetStatus", reply) == reply


async def test_a_reply_that_would_close_the_peer_link_becomes_an_error():
    noise = Random(0).randbytes(FRAME_BYTES)
    assert await forward("Explain", noise[:8_000_000]) == noise[:8_000_000]
    with pytest.raises(Unavailable, match="too large to forward"):
        await forward("Explain", noise)
