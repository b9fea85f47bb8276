"""Calls that a follower forwards to the leader."""

from random import Random

import pytest

from coord.api.v1.admin_pb2 import GetStatusResponse, ListGroupsResponse
from coord.api.v1.discovery_pb2 import ListMembersResponse
from coord.core.warnings import DatabaseCode
from coord.engine.transport.connection import FRAME_BYTES
from coord.errors import Unavailable
from coord.node.forwarding import Forwarder
from coord.store.v1 import peer_pb2
from coord.wire.warnings import add_warnings

WARNINGS = [DatabaseCode.WAL_KEPT(f"{number} " + "x" * 500) for number in range(4)]


async def forward(method: str, reply: bytes, *, released: bool = False) -> bytes:
    """`released`: the follower knows only the fields of release 0.2.0."""

    async def handler(*_):
        return reply

    def to_leader(_, node_message):
        call = (
            peer_pb2.Call(id=node_message.call.id, method=method) if released else node_message.call
        )
        leader.handle_call("n2", call)
        return True

    def to_follower(_, node_message):
        answer = node_message.answered
        if released:
            known = ("id", "response", "error", "message")
            answer = peer_pb2.Answered(**{name: getattr(answer, name) for name in known})
        if node_message.ByteSize() > FRAME_BYTES:
            follower.on_disconnect("n1")
        follower.handle_response(answer)

    leader, follower = Forwarder(to_follower, lambda: True), Forwarder(to_leader, lambda: False)
    leader.handler = handler
    return await follower.forward("n1", 1, method, b"", "", 0)


def large_reply(kind, *, details: bool) -> bytes:
    """Just fits into a peer message without the details."""
    reply = kind()
    if kind is ListMembersResponse:
        parts = [reply.members.add() for _ in range(3900)]
    else:
        parts = [reply.groups.add() for _ in range(1300)]
        parts += [group.members.add() for group in parts]
        parts += [reply] * 1300 if kind is GetStatusResponse else parts[:1300]
    for part in parts:
        add_warnings(part, WARNINGS)
        if not details:
            part.ClearField("warning_details")
    assert (reply.ByteSize() > FRAME_BYTES) == details
    return reply.SerializeToString()


@pytest.mark.slow
@pytest.mark.parametrize("released", [False, True])
@pytest.mark.parametrize("kind", [GetStatusResponse, ListGroupsResponse, ListMembersResponse])
async def test_warning_details_do_not_make_a_reply_too_large(kind, released):
    method = kind.__name__.removesuffix("Response")
    received = await forward(method, large_reply(kind, details=True), released=released)
    assert received == large_reply(kind, details=not released)


@pytest.mark.parametrize("released", [False, True])
async def test_a_reply_that_would_close_the_peer_link_becomes_an_error(released):
    noise = Random(0).randbytes(FRAME_BYTES)
    assert await forward("Explain", noise[:8_000_000], released=released) == noise[:8_000_000]
    with pytest.raises(Unavailable, match="too large to forward"):
        await forward("Explain", noise, released=released)
