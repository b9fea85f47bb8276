"""Calls that a follower forwards to the leader."""

import pytest

from coord.engine.transport.connection import FRAME_BYTES
from coord.errors import Unavailable
from coord.node.forwarding import Forwarder


async def test_a_reply_that_would_close_the_peer_link_becomes_an_error():
    async def reply(_method, size, *_):
        return bytes(int(size))

    leader = Forwarder(lambda _, talk: follower.handle_response(talk.answered), lambda: True)
    follower = Forwarder(lambda _, talk: not leader.handle_call("n2", talk.call), lambda: False)
    leader.handler = reply
    assert await follower.forward("n1", 1, "GetStatus", b"8000000", "", 0)
    with pytest.raises(Unavailable, match="too large to forward"):
        await follower.forward("n1", 2, "GetStatus", b"%d" % FRAME_BYTES, "", 0)
