"""Which streams a node ends when it makes no progress."""

import grpc
import pytest

from coord.server import serve
from coord.server.rpc.admission import CallAdmission
from tests.support.server.one_node import OneNode

UNAVAILABLE = grpc.StatusCode.UNAVAILABLE


@pytest.fixture
def node(monkeypatch):
    """Its clock also measures how long a stream has been idle."""
    node, admission = OneNode(), CallAdmission()
    admission.clock = node.clock
    monkeypatch.setattr(serve, "CallAdmission", lambda: admission)
    return node


async def stall(env, trouble):
    """Returns a stream that was idle when the trouble began, and the id of its session."""
    env.node.create("payments", lease_ms=3000)
    idle, active = env.connect(), env.connect()
    session = (await idle.join("payments", "a")).session_id
    env.node.pass_ms(200)
    await active.join("payments", "b")
    env.node.pass_ms(1400)  # A stream is idle after half a lease without a message.
    setattr(env.node.apply_monitor, trouble, True)
    assert await active.end() is UNAVAILABLE
    return idle, session


@pytest.mark.parametrize("trouble", ["behind", "isolated"])
async def test_an_idle_stream_stays_open_and_serves_again_afterwards(serving, node, trouble):
    async with serving(node) as env:
        idle, session = await stall(env, trouble)
        setattr(env.node.apply_monitor, trouble, False)
        sequence = await idle.beat(session)
        assert [ack.sequence for ack in (await idle.read("acks")).acks] == [sequence]


async def test_a_node_that_is_behind_ends_an_idle_stream_with_its_next_message(serving, node):
    async with serving(node) as env:
        idle, session = await stall(env, "behind")
        await idle.beat(session)
        with pytest.raises(grpc.aio.AioRpcError, match="makes no progress") as ended:
            await idle.read("acks")
        assert ended.value.code() is UNAVAILABLE
