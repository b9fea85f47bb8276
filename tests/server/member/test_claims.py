"""Identical Opens, which may be retries or come from two processes."""

import asyncio

import grpc
import pytest

from coord.api.v1 import member_pb2 as pb
from coord.core import invariants
from coord.core.commands import Claim, Ending, RaiseLevel, Refuse, Renew, Transfer
from coord.core.fsm.machine import apply
from coord.core.levels import CLAIM_LEVEL
from coord.core.state import Cause
from coord.errors import AlreadyExists, PermissionDenied, SessionLost
from tests.support.server.sessions import Node, called_by
from tests.support.waiting import until

SDK_LOCK = {
    "member": "lock-host-7-0123abcd",
    "request_id": "5e" * 16,
    "incarnation": "host pid 7",
    "capacity": 1,
    "host_clock": "rtc",
    "lock": pb.LOCK_MODE_NO_WAIT,
    "random_request_id": True,
}


@pytest.fixture
async def env(serving):
    async with serving() as env:
        env.node.apply(RaiseLevel(level=CLAIM_LEVEL))
        env.node.create("g", lease_ms=30_000)
        yield env


@pytest.fixture
def node():
    node = Node()
    node.apply(RaiseLevel(level=CLAIM_LEVEL))
    return node


async def copies(node, count=2, **fields):
    return [await node.open(**{"request_id": "r"} | fields) for _ in range(count)]


@pytest.mark.parametrize("winner", range(3))
async def test_only_the_first_to_send_a_heartbeat_gets_a_lease(env, winner):
    streams = [env.connect() for _ in range(3)]
    answers = [(stream, (await stream.join("g", "a")).session_id) for stream in streams]
    await until(lambda: env.node.state.owner_of("g"))
    history = env.node.state.history["g"]
    stream, own = answers.pop(winner)
    assert (await stream.read("roles")).session_id == own
    await stream.beat(own)
    assert (await stream.read("acks")).acks[0].session_id == own
    for stream, session in answers:
        assert session != own
        await stream.beat(session)
        assert (await stream.read("closed")).session_id == session
    assert env.node.state.owner_of("g").id == own
    assert env.node.state.history["g"] == history
    assert not list(invariants.check(env.node.state))


async def test_all_copies_on_one_stream_get_one_id(env):
    for stream in (env.connect(), env.connect()):
        assert await stream.join("g", "a") == await stream.join("g", "a")


async def test_the_retry_of_a_queued_request_gets_a_working_session(env):
    first, second = env.connect(), env.connect()
    old = await first.join("g", "a")
    request = pb.Open(
        group="g", member="a", request_id="r", incarnation="p", resume_token=old.resume_token
    )
    await first.send(open=request)
    await until(lambda: env.node.state.members["g"]["a"].queued)
    queued, barriers = env.node.state.members["g"]["a"].queued, env.node.read_barriers
    await second.send(open=request)
    await until(lambda: env.node.read_barriers > barriers)
    await first.send(close={"session_id": old.session_id})
    session = (await second.read("opened")).session_id
    assert session != queued.id
    await second.beat(session)
    assert (await second.read("acks")).acks[0].session_id == session


async def test_a_unary_retry_gets_the_session_only_if_it_had_no_heartbeat(env):
    def call(member, **parts):
        request = {"group": "g", "member": member, "request_id": "r"}
        return env.members.Heartbeat(pb.HeartbeatRequest(open=request, **parts))

    await call("a")
    await until(lambda: env.node.state.owner_of("g"))
    reply = await call("a")
    assert reply.roles.session_id == reply.opened.session_id
    reply = await call("a", beat={"sequence": 2})
    assert (reply.ack.session_id, reply.roles.owned[0].term) == (reply.opened.session_id, 1)

    await call("b", beat={"sequence": 1})
    with pytest.raises(grpc.aio.AioRpcError, match="ALREADY_EXISTS"):
        await call("b", beat={"sequence": 2})


async def test_requests_that_are_on_their_way_under_the_old_id_have_no_effect(node):
    first, second, third = await copies(node, 3)
    await asyncio.gather(*(node.commands.claim([one.id], 700) for one in (second, third)))
    node.apply(Claim(request_id="late", alias=third.id))
    apply(node.state, node.state.applied + 1, Renew(handles=(first.handle,), sequences=(7,)))
    node.apply(Transfer(endings=(Ending(handle=first.handle, cause=Cause.CLOSED),)))
    live = node.state.session_of("g", "a")
    assert (live.id, node.state.renewed[live.handle][1]) == (second.id, 0)


@pytest.mark.parametrize("refused", [False, True])
async def test_a_claim_after_a_renewal_or_refusal_has_no_effect(node, refused):
    first, second = await copies(node)
    refusal = Refuse(request_id="x", handle=first.handle, reason="test")
    node.apply(refusal if refused else Renew(handles=(first.handle,), sequences=(1,)))
    node.apply(Claim(request_id="late", alias=second.id))
    with pytest.raises(SessionLost):
        await node.commands.close(second.id)
    assert node.state.session_of("g", "a").id == first.id


async def test_its_own_identity_can_close_an_alias_at_a_node_that_lags(node):
    with node.lagging(), called_by("svc"):
        _, second = await copies(node)
    with called_by("other"), pytest.raises(PermissionDenied):
        await node.commands.close(second.id)
    assert second.id not in node.state.handles
    with called_by("svc"):
        await node.commands.close(second.id)
    assert not node.state.sessions


async def test_an_alias_is_the_resume_token_of_its_session(node):
    _, second = await copies(node)
    await node.commands.claim([second.id], 700)
    assert await node.open(resume_token=second.id) == node.state.members["g"]["a"].queued.id


async def test_the_sdks_locks_have_no_aliases(node):
    first, second = await copies(node, **SDK_LOCK)
    await node.commands.claim([first.id + bytes(16)], 700)
    assert first == second == node.state.session_of("g", first.member)
    assert not any(isinstance(command, Claim) for command in node.submitted)


async def test_a_copy_from_another_client_neither_gets_nor_ends_a_lock(node):
    request = SDK_LOCK | {"random_request_id": False}
    first, second = await asyncio.gather(
        node.open(**request), node.open(**request), return_exceptions=True
    )
    assert isinstance(second, AlreadyExists)
    with pytest.raises(SessionLost):
        await node.open(**request, withdrawn=True)
    assert node.state.owner_of("g") == first
