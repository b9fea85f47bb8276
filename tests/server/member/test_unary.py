"""The unary Heartbeat: when a call returns, what it contains, and what its errors claim."""

import asyncio

import pytest

from coord.api.v1 import member_pb2 as pb
from coord.core.commands import AskedRelease, AskRelease
from coord.errors import (
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    SessionLost,
    TooMuch,
)
from coord.server.member import unary
from coord.server.member.registry import StreamRegistry
from coord.server.member.roles import RoleEncoder
from coord.server.rpc.headers import Headers
from tests.support.server.sessions import UNKNOWN, Node, called_by

OPEN = {"group": "g", "member": "a"}


@pytest.fixture
def node():
    return Node()


@pytest.fixture
def handler(node):
    return unary.UnaryHandler(
        node,
        Headers(node),
        registry=StreamRegistry(node),
        sessions=node.commands,
        roles=RoleEncoder(node),
        heartbeat_ms=70,
    )


def serve(handler, timeout_ms=3000, **parts):
    return asyncio.ensure_future(handler.serve(pb.HeartbeatRequest(**parts), timeout_ms))


def beat(session, sequence=1, **fields):
    return pb.Beat(session_id=session.id, sequence=sequence, **fields)


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_one_call_opens_renews_and_returns_the_roles(node, handler):
    response = await serve(handler, open=OPEN, beat={"sequence": 4, "progress": 9})
    session = node.state.session_of("g", "a")
    assert response.opened.heartbeat.ToMilliseconds() == 70
    assert response.ack == pb.Ack(session_id=session.id, sequence=4)
    assert list(response.roles.owned) == [pb.SlotTerm(slot=0, term=1)]
    assert response.header.applied_index == node.state.applied
    assert (node.member_reports[session.handle].progress, node.timeouts_ms) == (9, [3000])

    node.apply(AskRelease(asked=(AskedRelease(group="g", slot=0, term=1),), reason="why"))
    taken = [{"slot": 0, "term": 1}]
    response = await serve(handler, open=OPEN, beat=beat(session, 5, taken=taken))
    assert not response.HasField("opened")
    assert [request.reason for request in response.release_requested] == ["why"]
    assert node.state.history["g"][0].acknowledged_ms


async def test_a_close_replaces_the_heartbeat(node, handler):
    session = await node.open()
    with pytest.raises(InvalidArgument, match="starts at 1"):
        await serve(handler, beat=beat(session, 0))
    response = await serve(handler, beat=beat(session, 0), close={"session_id": session.id})
    assert [field.name for field, _ in response.ListFields()] == ["header"]
    assert (node.state.sessions, node.heartbeats_received) == ({}, 0)


async def test_a_queued_open_returns_when_the_previous_session_has_ended(node, handler):
    old = await node.open()
    call = serve(handler, open=OPEN | {"resume_token": old.id})
    await settle()
    assert not call.done()
    node.end(old)
    assert (await call).opened.session_id == node.state.session_of("g", "a").id


async def test_a_queued_session_that_ends_as_it_starts_is_lost(node, handler):
    old = await node.open()
    call = serve(handler, open=OPEN | {"resume_token": old.id})
    await settle()
    node.end(old)
    node.end(node.state.session_of("g", "a"))
    with pytest.raises(SessionLost, match="right after"):
        await call


async def test_an_ack_answers_no_later_heartbeat(node, handler):
    session, node.quorum = await node.open(), False
    first, second, third = (serve(handler, beat=beat(session, number)) for number in (1, 2, 3))
    await settle()
    handler.opened(session)
    handler.acked([(UNKNOWN, 9)])
    await settle()
    assert not first.done()
    handler.acked([(session.id, 2), (session.id, 2)])
    assert [(await call).ack.sequence for call in (first, second)] == [2, 2]
    assert not third.done()
    handler.acked([(session.id, 3)])
    handler.closed(session.id, "expired", "")
    assert (await third).ack.sequence == 3


@pytest.mark.parametrize(("reason", "text"), [("", r"\(refused\)"), ("late", r"\(refused: late\)")])
async def test_the_end_of_a_session_fails_its_waiting_calls(node, handler, reason, text):
    session, node.quorum = await node.open(), False
    call = serve(handler, beat=beat(session))
    await settle()
    handler.closed(session.id, "refused", reason)
    with pytest.raises(SessionLost, match=text) as lost:
        await call
    assert lost.value.facts == {"cause": "refused"}


@pytest.mark.parametrize("leader", ["n1", ""])
async def test_the_outcome_of_an_unconfirmed_heartbeat_is_unknown(node, handler, leader):
    session, node.quorum = await node.open(), False
    node.leader = node if leader else None
    with pytest.raises(OutcomeUnknown, match="within 5 ms") as unknown:
        await serve(handler, 5, beat=beat(session))
    assert unknown.value.facts == {"leader": leader}


async def test_an_error_after_a_completed_part_does_not_claim_that_nothing_changed(node, handler):
    with pytest.raises(NotFound):
        await serve(handler, open=OPEN | {"group": "other"})
    node.heartbeats_max = 0
    with pytest.raises(OutcomeUnknown, match=r"session was accepted.*too many heartbeats"):
        await serve(handler, open=OPEN, beat={"sequence": 1})
    session = node.state.session_of("g", "a")
    with pytest.raises(OutcomeUnknown, match="slots were released"):
        await serve(handler, released={"session_id": session.id}, beat=beat(session))
    with pytest.raises(SessionLost):
        await serve(handler, released={"session_id": session.id}, close={"session_id": UNKNOWN})


@pytest.mark.parametrize("part", ["beat", "close"])
async def test_no_part_runs_if_one_names_the_session_of_another_identity(node, handler, part):
    theirs = await node.open("b")
    parts = {"beat": beat(theirs), "close": {"session_id": theirs.id}}
    with called_by("svc"):
        own = await node.open()
        with pytest.raises(PermissionDenied):
            await serve(handler, released={"session_id": own.id}, **{part: parts[part]})
        await serve(handler, beat=beat(own))
    assert (len(node.submitted), node.read_barriers) == (2, 0)


async def test_waiting_calls_and_sessions_are_bounded_and_their_places_reused(
    node, handler, monkeypatch
):
    monkeypatch.setattr(unary, "WAITING_MAX", 2)
    monkeypatch.setattr(unary, "UNARY_SESSIONS_MAX", 1)
    session, other = await node.open(), await node.open("b")
    for sequence in (1, 2):
        *served, refused = (serve(handler, beat=beat(session, sequence)) for _ in range(3))
        with pytest.raises(TooMuch, match="2 calls"):
            await refused
        await asyncio.gather(*served)
    with pytest.raises(TooMuch, match="1 sessions"):
        await serve(handler, beat=beat(other))
    node.end(session)
    assert (await serve(handler, beat=beat(other))).ack.sequence == 1
