"""MemberService, against a real server on loopback."""

import asyncio
from typing import Any

import grpc
import pytest

from coord.api.v1 import member_pb2, member_pb2_grpc, types_pb2
from coord.client.lease.handoff import HandoffTracker
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.core.commands import Renew
from coord.errors import AlreadyExists
from coord.server.admin.switchover import run_switchover
from tests.support.server.member_stream import SessionClient
from tests.support.waiting import until


def open_of(group: str, member: str, request_id: str = "r", **fields: Any) -> member_pb2.Open:
    return member_pb2.Open(group=group, member=member, request_id=request_id, **fields)


async def owned(stream: Any) -> list[tuple[int, int]]:
    """Waits until the member owns something, and returns the (slot, term) pairs."""
    while not (roles := await stream.read("roles")).owned:
        pass
    return [(entry.slot, entry.term) for entry in roles.owned]


async def test_the_first_member_becomes_primary_and_its_heartbeats_are_acked(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=900)
        stream = env.connect()
        opened = await stream.join("payments", "gateway-1", address="127.0.0.1:9001")
        assert len(opened.session_id) == 16
        assert opened.lease.ToMilliseconds() == 900
        assert opened.heartbeat.ToMilliseconds() == 300

        assert await owned(stream) == [(0, 1)]
        sequence = await stream.beat(opened.session_id)
        acks = await stream.read("acks")
        assert [(a.session_id, a.sequence) for a in acks.acks] == [(opened.session_id, sequence)]


async def test_a_hedged_heartbeat_behind_the_next_one_does_not_cost_the_ack(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        session = (await stream.join("payments", "gateway-1")).session_id
        beats = [member_pb2.Beat(session_id=session, sequence=number) for number in (8, 7)]
        await stream.send(beats=member_pb2.Beats(beats=beats))
        assert [ack.sequence for ack in (await stream.read("acks")).acks] == [8]


async def test_members_get_the_configured_heartbeat_unless_their_lease_is_too_short(
    serving: Any,
) -> None:
    async with serving(heartbeat_ms=500) as env:
        env.node.create("calm", lease_ms=3000)
        env.node.create("quick", lease_ms=600)
        stream = env.connect()
        assert (await stream.join("calm", "m")).heartbeat.ToMilliseconds() == 500
        assert (await stream.join("quick", "m")).heartbeat.ToMilliseconds() == 200


async def test_a_group_that_does_not_exist_is_named_in_the_refusal(serving: Any) -> None:
    async with serving() as env:
        stream = env.connect()
        await stream.send(open=open_of("nowhere", "m"))
        failed = await stream.read("open_failed")
        assert (failed.reason, failed.request_id) == ("NOT_FOUND", "r")
        assert "coordctl group create nowhere" in failed.message


async def test_an_oversized_name_is_refused_and_the_stream_continues(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        await stream.send(open=open_of("payments", "m" * 100_000))
        failed = await stream.read("open_failed")
        assert failed.reason == "INVALID_ARGUMENT"
        assert "100000 characters" in failed.message
        assert len(failed.message) < 1000
        await stream.join("payments", "m")


async def test_a_duplicate_member_id_is_refused_with_the_address_of_the_first(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        first, second = env.connect(), env.connect()
        await first.join("payments", "gateway-1", address="10.0.0.1:9001")
        await second.send(open=open_of("payments", "gateway-1", "another"))
        failed = await second.read("open_failed")
        assert failed.reason == "ALREADY_EXISTS"
        assert "10.0.0.1:9001" in failed.message


async def test_the_refusal_of_a_duplicate_id_brings_the_lease_to_the_sdk(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1200)
        await env.connect().join("payments", "gateway-1")
        # With this tracker, as under an agent, the first refusal is raised.
        endpoint, tracker = f"127.0.0.1:{env.server.port}", HandoffTracker(lambda state: None)
        request = member_pb2.Open(group="payments", member="gateway-1")
        options = SessionOptions(open_timeout_ms=30_000, stop_margin_ms=0, tracker=tracker)
        with pytest.raises(AlreadyExists) as refused:
            await MemberSession(request, Connector(endpoint), options).start()
        assert refused.value.facts["lease_ms"] == "1200"


async def test_a_retried_open_gets_the_session_of_the_first_attempt(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        opened = await env.connect().join("payments", "gateway-1", request_id="same")
        again = await env.connect().join("payments", "gateway-1", request_id="same")
        assert again.session_id.startswith(opened.session_id)
        assert len(env.node.state.sessions) == 1


async def test_two_members_with_one_request_id_never_share_a_session(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        one = await stream.join("payments", "gateway-1", request_id="1")
        two = await stream.join("payments", "gateway-2", request_id="1")
        assert one.session_id != two.session_id


async def test_a_restarted_member_gets_a_session_after_its_old_lease_expires(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000)
        before = await env.connect().join("payments", "gateway-1", request_id="1")
        open_request = open_of(
            "payments",
            "gateway-1",
            "2",
            resume_token=before.resume_token,
            incarnation="host-1 pid 7",
        )
        after = env.connect()
        await after.send(open=open_request)
        await until(lambda: len(env.node.streams) == 2)

        # The stream breaks while the session is queued, and the member retries the open.
        after.call.cancel()
        await until(lambda: len(env.node.streams) == 1)
        retried = env.connect()
        await retried.send(open=open_request)
        await until(lambda: len(env.node.streams) == 2)
        env.node.pass_ms(1100)
        opened = await retried.read("opened")
        [current] = env.node.state.handles
        assert opened.session_id.startswith(current)
        assert current != before.session_id


async def test_a_session_survives_its_stream_and_gets_its_roles_on_the_next(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        first = env.connect()
        opened = await first.join("payments", "gateway-1")
        first.call.cancel()
        await until(lambda: env.server.streams == 0)
        assert len(env.node.state.sessions) == 1

        second = env.connect()
        sequence = await second.beat(opened.session_id)
        assert await owned(second) == [(0, 1)]
        assert (await second.read("acks")).acks[0].sequence == sequence


async def test_roles_are_not_resent_if_the_mark_is_current(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        first = env.connect()
        opened = await first.join("payments", "gateway-1")
        while not (roles := await first.read("roles")).owned:
            pass
        second = env.connect()
        await second.beat(opened.session_id, roles_mark=roles.mark)
        assert (await second.read()).acks
        await second.join("payments", "gateway-2")
        third = env.connect()
        await third.beat(opened.session_id, roles_mark=roles.mark + 2)
        assert await owned(third) == [(0, 1)]


@pytest.mark.parametrize(("renewals", "is_told"), [(1, True), (5, False)])
async def test_a_member_that_has_moved_hears_of_changes_when_it_returns(serving, renewals, is_told):
    async with serving() as env:
        env.node.create("payments")
        first, second = env.connect(), env.connect()
        primary = await first.join("payments", "gateway-1")
        standby = (await second.join("payments", "gateway-2")).session_id
        await second.beat(standby)
        await second.read("acks")
        for _ in range(renewals):
            env.node.apply(Renew(handles=(env.node.state.handles[standby],), sequences=(2,)))
        await first.send(close=member_pb2.Close(session_id=primary.session_id))
        await first.read("closed")

        await second.send(open=open_of("missing", "gateway-3"))
        assert isinstance(await second.read(), member_pb2.Roles) == is_told
        if not is_told:
            await second.beat(standby)
            assert await owned(second) == [(0, 2)]


async def test_the_heartbeats_of_many_members_are_acked_in_one_message(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        agent = env.connect()
        sessions = [(await agent.join("payments", f"m{i}")).session_id for i in range(20)]
        await agent.beat(*sessions)
        acks = await agent.read("acks")
        assert [ack.session_id for ack in acks.acks] == sessions


async def test_a_member_report_reaches_the_node(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        opened = await stream.join("payments", "gateway-1")
        await stream.beat(
            opened.session_id,
            health=types_pb2.HEALTH_DEGRADED,
            detail="slow disk",
            progress=0,
        )
        await stream.read("acks")
        [report] = env.node.member_reports.values()
        assert (report.health, report.detail, report.progress) == (1, "slow disk", 0)
        await stream.beat(opened.session_id)
        await stream.read("acks")
        [report] = env.node.member_reports.values()
        assert (report.health, report.detail, report.progress) == (0, "", -1)


async def test_a_slot_moves_after_its_owner_releases_it(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", release_timeout_ms=4000)
        old, new = env.connect(), env.connect()
        session = (await old.join("payments", "gateway-1")).session_id
        assert await owned(old) == [(0, 1)]
        await new.join("payments", "gateway-2")
        moving = asyncio.create_task(
            run_switchover(env.node, "payments", 0, "", reason="deploy", actor="", request_id="s")
        )
        request = await old.read("release_requested")
        assert (request.slot_term.slot, request.slot_term.term, request.reason) == (0, 1, "deploy")
        assert request.timeout.ToMilliseconds() == 4000
        released = member_pb2.Released(session_id=session, slot_terms=[request.slot_term])
        await old.send(released=released)
        assert await owned(new) == [(0, 2)]
        await moving


async def test_an_owner_that_reconnects_is_asked_again_to_release(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        old = env.connect()
        session = (await old.join("payments", "gateway-1")).session_id
        await env.connect().join("payments", "gateway-2")
        moving = asyncio.create_task(
            run_switchover(env.node, "payments", 0, "", reason="deploy", actor="", request_id="s")
        )
        await old.read("release_requested")
        old.call.cancel()
        back = env.connect()
        await back.beat(session)
        assert (await back.read("release_requested")).slot_term.term == 1
        moving.cancel()


async def test_a_close_is_confirmed(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        opened = await stream.join("payments", "gateway-1")
        await stream.send(close=member_pb2.Close(session_id=opened.session_id))
        await stream.call.done_writing()
        closed = await stream.read("closed")
        assert (closed.session_id, closed.cause) == (opened.session_id, "closed")
        assert not env.node.state.sessions


async def test_a_session_that_the_cluster_does_not_know_is_closed(serving: Any) -> None:
    async with serving() as env:
        stream = env.connect()
        await stream.beat(b"x" * 16)
        assert (await stream.read("closed")).session_id == b"x" * 16
        await stream.send(close=member_pb2.Close(session_id=b"y" * 16))
        assert (await stream.read("closed")).session_id == b"y" * 16


@pytest.mark.slow
async def test_too_many_heartbeats_in_one_message_end_the_stream(serving: Any) -> None:
    async with serving() as env:
        stream = env.connect()
        await stream.beat(*(number.to_bytes(16, "big") for number in range(100_000)))
        with pytest.raises(grpc.aio.AioRpcError, match="100000 heartbeats in one message") as ended:
            await stream.read()
        assert ended.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert env.node.heartbeats_received == 0


@pytest.mark.slow
async def test_one_connection_carries_a_bounded_number_of_sessions(serving: Any) -> None:
    async with serving() as env:
        stream = env.connect()
        env.node.quorum = False  # Without a majority these sessions are not closed as unknown.
        for start in range(0, 8000, 4000):
            await stream.beat(*(n.to_bytes(16, "big") for n in range(start, start + 4000)))
        with pytest.raises(grpc.aio.AioRpcError, match="at most 5000 sessions"):
            await stream.read()


async def test_heartbeats_are_dropped_silently_while_the_buffer_is_full(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        opened = await stream.join("payments", "gateway-1")
        env.node.heartbeats_max = 0
        await stream.beat(opened.session_id)
        await until(lambda: env.node.heartbeats_refused)
        env.node.heartbeats_max = 10
        later = await stream.beat(opened.session_id)
        assert [ack.sequence for ack in (await stream.read("acks")).acks] == [later]


@pytest.mark.parametrize("payload", [b"\xff\xff\xff", b""])
async def test_an_invalid_message_ends_the_stream_with_an_error(
    serving: Any, payload: bytes
) -> None:
    async with serving() as env:
        call = env.channel.stream_stream("/coord.api.v1.MemberService/Session")()
        await call.write(payload)
        assert await call.code() == grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.slow
async def test_a_client_that_does_not_read_is_disconnected_and_keeps_its_session(
    serving: Any,
) -> None:
    async with serving(waiting_max=100) as env:
        env.node.create("payments")
        # Without probing the client takes 64 KiB off the wire before it reads.
        channel = await env.new_channel(("grpc.http2.bdp_probe", 0))
        stream = SessionClient(member_pb2_grpc.MemberServiceStub(channel))
        await stream.join("payments", "gateway-1")
        for number in range(3000):
            if env.server.streams == 0:
                break
            await stream.send(open=open_of("payments", "gateway-1", f"r{number}"))
        await until(lambda: env.server.streams == 0)
        assert len(env.node.state.sessions) == 1
        assert await stream.end() == grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_members_are_redirected_before_a_node_stops(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        stream = env.connect()
        await stream.join("payments", "gateway-1")
        env.node.draining = True
        with pytest.raises(grpc.aio.AioRpcError, match=r"use another node: 127.0.0.1:7102"):
            await env.connect().read()
        stopping = asyncio.create_task(env.server.drain())
        redirect = await stream.read("redirect")
        assert list(redirect.endpoints) == ["127.0.0.1:7102", "127.0.0.1:7103"]
        await stopping


# ---- the unary form ----


async def test_one_unary_call_opens_a_session_and_starts_its_lease(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        response = await env.members.Heartbeat(
            member_pb2.HeartbeatRequest(
                open=open_of("payments", "cron"), beat=member_pb2.Beat(sequence=1)
            )
        )
        assert response.ack == member_pb2.Ack(session_id=response.opened.session_id, sequence=1)
        assert [entry.slot for entry in response.roles.owned] == [0]
        response = await env.members.Heartbeat(
            member_pb2.HeartbeatRequest(
                close=member_pb2.Close(session_id=response.opened.session_id)
            )
        )
        assert not env.node.state.sessions


async def test_one_ack_answers_all_unary_heartbeats_before_it(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        request = member_pb2.HeartbeatRequest(open=open_of("payments", "cron"))
        session = (await env.members.Heartbeat(request)).opened.session_id

        def beat(sequence: int) -> Any:
            heartbeat = member_pb2.Beat(session_id=session, sequence=sequence)
            return env.members.Heartbeat(member_pb2.HeartbeatRequest(beat=heartbeat), timeout=10)

        responses = await asyncio.gather(*map(beat, range(1, 21)))
        for sequence, response in enumerate(responses, 1):
            assert response.ack.sequence >= sequence


async def test_unary_refusals_are_statuses(serving: Any) -> None:
    async with serving() as env:
        for request, code in (
            (
                member_pb2.HeartbeatRequest(beat=member_pb2.Beat(session_id=b"x" * 16, sequence=1)),
                grpc.StatusCode.ABORTED,
            ),
            (member_pb2.HeartbeatRequest(open=open_of("nowhere", "m")), grpc.StatusCode.NOT_FOUND),
            (
                member_pb2.HeartbeatRequest(beat=member_pb2.Beat(session_id=b"short", sequence=1)),
                grpc.StatusCode.INVALID_ARGUMENT,
            ),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await env.members.Heartbeat(request)
            assert refused.value.code() == code


async def test_a_unary_heartbeat_without_a_majority_ends_with_its_deadline(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        request = member_pb2.HeartbeatRequest(open=open_of("payments", "cron"))
        session = (await env.members.Heartbeat(request)).opened.session_id
        env.node.quorum = False
        beat = member_pb2.Beat(session_id=session, sequence=1)
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await env.members.Heartbeat(member_pb2.HeartbeatRequest(beat=beat), timeout=0.3)
        assert refused.value.code() in (
            grpc.StatusCode.UNAVAILABLE,
            grpc.StatusCode.DEADLINE_EXCEEDED,
        )
