"""Renewals go first on the gRPC port, and everything else is bounded."""

import asyncio
import logging

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2_grpc

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.client.transport.channel import error_of
from coord.limits import scheduler
from coord.limits.quota import Quota
from coord.server import serve
from coord.server.member.service import BACKLOG_MAX
from coord.server.rpc import context, interceptor
from coord.server.rpc.admission import CallAdmission
from coord.server.rpc.auth import REQUEST_BYTES_MAX
from tests.support.server.calls import code, rpc_error
from tests.support.server.one_node import Clock
from tests.support.waiting import until

EXHAUSTED = grpc.StatusCode.RESOURCE_EXHAUSTED


@pytest.fixture
def clock(monkeypatch):
    """The shares' clock. It stands still, so an exhausted share stays exhausted."""
    clock = Clock()
    monkeypatch.setattr("coord.server.rpc.admission.SystemClock", lambda: clock)
    return clock


@pytest.fixture
def admission(monkeypatch):
    """The budgets of the next server, for a test to change before it starts."""
    admission = CallAdmission()
    monkeypatch.setattr(serve, "CallAdmission", lambda: admission)
    return admission


async def test_renewals_are_served_while_every_share_is_exhausted(
    clock, admission, serving, monkeypatch
):
    monkeypatch.setattr(context, "WAIT_MAX_S", 0.05)
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        session = (await stream.join("payments", "streaming")).session_id
        other = (await stream.join("payments", "unary")).session_id
        for share in (admission.reads, admission.commands, admission.excess):
            share.charge("other client", 10)

        sequence = await stream.beat(session)
        assert (await stream.read("acks")).acks[0].sequence == sequence
        renewal = member_pb2.HeartbeatRequest(beat=member_pb2.Beat(session_id=other, sequence=1))
        assert (await env.members.Heartbeat(renewal)).ack.sequence == 1

        assert await code(env.members.Heartbeat(renewal)) is EXHAUSTED, "too soon after the first"
        assert (await env.admin.GetStatus(admin_pb2.GetStatusRequest())).groups, "one is exempt"
        assert await code(env.admin.GetStatus(admin_pb2.GetStatusRequest())) is EXHAUSTED
        assert await code(env.admin.Pause(admin_pb2.PauseRequest(group="payments"))) is EXHAUSTED
        assert env.node.state.groups["payments"].pause is None
        clock.ms += 1000 * (1 + int(scheduler.PAUSE_MAX_S))
        await env.admin.Pause(admin_pb2.PauseRequest(group="payments"))


async def test_a_flood_of_heartbeats_delays_only_its_own_stream(clock, admission, serving):
    async with serving() as env:
        env.node.create("payments")
        flooding, calm = env.connect(), env.connect()
        noisy = (await flooding.join("payments", "noisy")).session_id
        quiet = (await calm.join("payments", "quiet")).session_id
        admission.excess.charge("other client", 0.03)
        for _ in range(50):
            await flooding.beat(noisy)
        await until(lambda: env.node.heartbeats_received == 1 + BACKLOG_MAX)
        sequence = await calm.beat(quiet)
        assert (await calm.read("acks")).acks[0].sequence == sequence
        assert env.node.heartbeats_received == 2 + BACKLOG_MAX
        clock.ms += 1000
        await until(lambda: env.node.heartbeats_received == 51)


def test_reads_pause_while_members_reconnect_but_not_for_ever(clock, admission):
    def reads_run():
        return bool(admission.reads.try_call("viewer", lambda: True))

    admission.session_stream_opened()
    assert reads_run(), "a single stream pauses nothing"
    paused = []
    for _ in range(6000):
        clock.ms += 10
        admission.session_stream_opened()
        paused.append(not reads_run())
    assert all(paused[:250])
    assert sum(paused[3000:]) < 0.4 * 3000


async def test_streams_are_counted_until_they_end(admission, serving):
    admission.watches = Quota("streams", per_client=2, total=10)
    async with serving() as env:

        async def watch():
            call = env.discovery.Watch(discovery_pb2.WatchRequest())
            return call, await code(call.read())

        (first, _), _, (_, third) = await watch(), (second := await watch()), await watch()
        assert (second[1], third) == (grpc.StatusCode.OK, EXHAUSTED)
        first.cancel()
        async with asyncio.timeout(20):
            while (await watch())[1] is EXHAUSTED:
                pass


@pytest.mark.slow
async def test_health_watches_are_bounded_and_leave_health_checks_working(serving):
    async with serving() as env:
        health, request = health_pb2_grpc.HealthStub(env.channel), health_pb2.HealthCheckRequest()
        watches = [health.Watch(request) for _ in range(250)]
        codes = [await code(watch.read()) for watch in watches]
        assert (codes.count(grpc.StatusCode.OK), codes.count(EXHAUSTED)) == (200, 50)
        await health.Check(request)


@pytest.mark.slow
async def test_calls_without_a_request_are_bounded_and_time_out(serving, monkeypatch):
    monkeypatch.setattr(interceptor, "REQUEST_TIMEOUT_S", 3.0)
    async with serving() as env:
        reflection = reflection_pb2_grpc.ServerReflectionStub(env.channel)
        silent = [reflection.ServerReflectionInfo() for _ in range(20)]
        unary = env.channel.stream_unary("/coord.api.v1.AdminService/GetStatus")()
        codes = [await call.code() for call in silent]
        assert (codes.count(EXHAUSTED), codes.count(grpc.StatusCode.UNAVAILABLE)) == (4, 16)
        assert await unary.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.slow
async def test_replies_that_are_not_read_are_bounded_per_client(admission, serving):
    admission.buffers = Quota("bytes", per_client=500_000, total=10 << 20)
    async with serving() as env:
        for name in "abc":
            env.node.create(name, slots=20_000)
        channel = await env.new_channel(
            ("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1)
        )
        watch = channel.unary_stream("/coord.api.v1.DiscoveryService/Watch")
        unread = [watch(b"") for _ in range(5)]
        endings = [asyncio.create_task(call.code()) for call in unread]
        ended, _ = await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)
        assert ended.pop().result() is EXHAUSTED
        assert len((await env.admin.ListGroups(admin_pb2.ListGroupsRequest())).groups) == 3


async def test_malformed_and_refused_calls_write_one_line_and_no_traceback(serving, caplog):
    async with serving() as env:
        check = env.channel.unary_unary("/grpc.health.v1.Health/Check")
        with caplog.at_level(logging.INFO):
            for _ in range(20):
                assert await code(check(b"\xff\xff")) is grpc.StatusCode.INVALID_ARGUMENT
                assert await code(check(bytes(10_000))) is EXHAUSTED
        assert [(one.message, one.exc_info) for one in caplog.records] == [
            ("request refused: over a limit", None)
        ]


async def test_a_large_message_of_renewals_is_not_queued(clock, admission, serving):
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        clock.ms += 1000
        sessions = [(await stream.join("payments", f"m{n}")).session_id for n in range(60)]
        for share in (admission.commands, admission.excess):
            share.charge("other client", 10)
        await stream.beat(*sessions, detail="x" * 200)
        assert (await stream.read("acks")).acks


async def test_an_open_does_not_overtake_the_close_before_it(clock, admission, serving):
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        session = (await stream.join("payments", "a")).session_id
        client = next(key for key in admission.commands._clients if key[1] is False)[0]
        admission.commands.charge((client, True), 0.1)
        await stream.send(close=member_pb2.Close(session_id=session))
        await stream.send(open=member_pb2.Open(group="payments", member="a", request_id="again"))
        await until(lambda: admission.commands._queued == 2)
        clock.ms += 1000
        await stream.read("closed")
        assert (await stream.read("opened")).session_id != session


async def test_a_change_that_is_still_queued_when_the_node_stops_is_not_executed(
    clock, admission, serving
):
    async with serving() as env:
        env.node.create("payments")
        admission.commands.charge("other client", 0.03)
        pause = env.admin.Pause(admin_pb2.PauseRequest(group="payments"))
        await until(lambda: admission.commands._queued)
        stopping = asyncio.create_task(env.server.stop(10))
        await asyncio.sleep(0)
        clock.ms += 1000
        assert await code(pause) is grpc.StatusCode.UNAVAILABLE
        assert env.node.state.groups["payments"].pause is None
        await stopping


@pytest.mark.slow
async def test_an_error_right_after_a_streams_first_reply_is_delivered(serving):
    async with serving() as env:
        env.node.create("payments")
        session = (await env.connect().join("payments", "a")).session_id
        good = member_pb2.Beats(beats=[member_pb2.Beat(session_id=session, sequence=1)])
        messages = [member_pb2.SessionRequest(beats=good), member_pb2.SessionRequest()]
        for _ in range(50):
            call = env.members.Session(messages, timeout=10)
            with pytest.raises(grpc.aio.AioRpcError, match="INVALID_ARGUMENT"):
                [response async for response in call]


@pytest.mark.parametrize("part", ["released", "close", "exited"])
async def test_excess_heartbeats_do_not_hold_up_a_member_that_stops(
    clock, admission, serving, monkeypatch, part
):
    monkeypatch.setattr(context, "WAIT_MAX_S", 0.05)
    async with serving() as env:
        admission.excess.charge("other client", 10)
        for name in ("beat", part):
            request = member_pb2.HeartbeatRequest(**{name: {"session_id": bytes(16)}})
            assert (await env.members.Heartbeat(request).code() is EXHAUSTED) == (name == "beat")


async def test_the_refusal_of_a_large_request_states_its_size_and_the_limit(serving):
    request = discovery_pb2.GetPrimaryRequest(group="g" * REQUEST_BYTES_MAX)
    async with serving() as env:
        error = error_of(await rpc_error(env.discovery.GetPrimary(request)))
    assert "a request of this kind" in error.message
    assert (error.facts["size"], error.facts["limit"]) == (
        str(request.ByteSize()),
        str(REQUEST_BYTES_MAX),
    )
