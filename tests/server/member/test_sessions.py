"""Members' requests become commands: whose session a caller gets, and what it may do with it."""

import asyncio
import hashlib

import pytest

from coord.api.v1 import failsafe_pb2
from coord.api.v1 import member_pb2 as pb
from coord.config.access import Role
from coord.core.commands import Ending, RaiseLevel, Release, Transfer
from coord.core.levels import FAILSAFE_LEVEL, LOCK_LEVEL
from coord.core.state import Cause, Lineage, Session
from coord.errors import (
    AlreadyExists,
    Conflict,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    SessionLost,
    TooMuch,
    settles_request,
)
from coord.server.member import sessions
from coord.wire.api import NUMBER_MAX
from tests.support.server.sessions import REGISTRATION, UNKNOWN, Node, called_by
from tests.support.waiting import until


@pytest.fixture
def node():
    return Node()


# ---- open ----


async def test_an_open_records_its_caller_and_time_and_keeps_to_the_deadline(node):
    with called_by("svc", "g"):
        session = await node.open()
    assert (session.identity, session.opened_at_ms) == ("svc", node.clock.wall_ms())
    assert node.timeouts_ms == [700]
    with called_by("svc", "other"), pytest.raises(PermissionDenied):
        await node.open("b")
    assert len(node.submitted) == 1


@pytest.mark.parametrize("arrived", [False, True])
async def test_a_withdrawn_open_leaves_no_session_even_if_it_arrives_later(node, arrived):
    if arrived:
        await node.open(request_id="r")
    for withdrawn in (True, False):
        with pytest.raises(SessionLost):
            await node.open(request_id="r", withdrawn=withdrawn)
        assert not node.state.sessions


async def test_a_withdrawn_open_does_not_end_a_session_that_was_renewed(node):
    session = await node.open(request_id="r")
    node.state.renewed[session.handle] = (session.opened_index + 1, 1)
    with pytest.raises(SessionLost):
        await node.open(request_id="r", withdrawn=True)
    assert node.state.session_of("g", "a") == session


async def test_a_withdrawn_open_that_is_queued_ends_when_it_starts(node):
    old = await node.open()
    request = {"request_id": "r", "incarnation": "pid 1", "resume_token": old.id}
    await node.open(**request)
    withdrawing = asyncio.create_task(node.open(**request, withdrawn=True))
    await until(lambda: len(node.submitted) == 3)
    node.end(old)
    with pytest.raises(SessionLost):
        await withdrawing
    assert not node.state.sessions


@pytest.mark.parametrize("lock", [pb.LOCK_MODE_UNSPECIFIED, pb.LOCK_MODE_WAIT])
@pytest.mark.parametrize("field", ["incarnation", "address", "witness"])
async def test_a_second_process_with_the_same_request_id_neither_gets_nor_ends_the_session(
    node, field, lock
):
    first, second = (
        {"request_id": "r", "lock": lock, "random_request_id": True, field: text} for text in "12"
    )
    session = await node.open(**first)
    with pytest.raises(AlreadyExists, match="same request id") as refused:
        await node.open(**second)
    assert refused.value.facts["lease_ms"] == str(session.ttl_ms)
    with pytest.raises(SessionLost):
        await node.open(**second, withdrawn=True)
    assert (await node.open(**first)).handle == session.handle


async def test_a_locks_retry_gets_its_session_only_if_its_request_id_is_declared_random(node):
    node.state.feature_level = LOCK_LEVEL
    request = {"request_id": "r", "lock": pb.LOCK_MODE_NO_WAIT}
    await node.open("b", request_id="r", lock=pb.LOCK_MODE_WAIT)
    with pytest.raises(AlreadyExists):
        await node.open("b", request_id="r", lock=pb.LOCK_MODE_WAIT)
    node.end(node.state.session_of("g", "b"))

    session = await node.open(**request, random_request_id=True)
    assert await node.open(**request, random_request_id=True) == session
    with pytest.raises(SessionLost):
        await node.open(**request, random_request_id=True, withdrawn=True)
    assert not node.state.sessions


async def test_an_identical_request_does_not_get_a_session_that_is_in_use(node):
    request = pb.Open(group="g", member="a", request_id="r")
    session = await node.commands.open(request, 700)
    node.state.renewed[session.handle] = (session.opened_index + 1, 1)
    with pytest.raises(AlreadyExists):
        await node.commands.open(request, 700)
    assert node.read_barriers == 1


async def test_opens_without_a_request_id_are_different_requests(node):
    first = await node.open()
    node.end(first)
    assert (await node.open()).id != first.id


async def test_a_retried_open_does_not_get_a_later_session_of_its_member(node):
    node.end(await node.open(request_id="first", incarnation="pid 1"))
    await node.open(request_id="second", incarnation="pid 2")
    with pytest.raises(SessionLost, match="member 'a' of group 'g'"):
        await node.open(request_id="first", incarnation="pid 1")


@pytest.mark.parametrize("started", [False, True])
async def test_a_retried_queued_open_gets_the_session_of_its_own_process(node, started):
    old = await node.open()
    request = {"request_id": "r", "incarnation": "pid 1", "resume_token": old.id}
    queued = await node.open(**request)
    assert queued == node.state.members["g"]["a"].queued.id != old.id
    await node.open("b")
    if started:
        node.end(old)
    again = await node.open(**request)
    assert (again.id if started else again).startswith(queued)


@pytest.mark.parametrize("started", [False, True])
@pytest.mark.parametrize(
    ("predecessor", "own", "rival"),
    [
        ("pid 0", "pid 1", "pid 2"),
        ("pid 1", "pid 1", "pid 2"),
        ("", "", ""),
        ("", "pid 1", ""),
        ("pid 1", "pid 1", "pid 1"),
    ],
)
async def test_a_retried_open_does_not_get_the_session_of_another_process(
    node, started, predecessor, own, rival
):
    """Two processes have the resume token, and the second has replaced the first in the queue."""
    old = await node.open(incarnation=predecessor)
    request = {"request_id": "mine", "incarnation": own, "resume_token": old.id}
    assert not isinstance(await node.open(**request), Session)
    await node.open(request_id="theirs", incarnation=rival, resume_token=old.id)
    if started:
        node.end(old)
    with pytest.raises(SessionLost):
        await node.open(**request)


@pytest.mark.parametrize("stage", ["opened", "queued", "started"])
async def test_another_identity_gets_no_session_by_repeating_a_request(node, stage):
    request = {"request_id": "r", "incarnation": "pid 1"}
    with called_by("svc"):
        old = await node.open(**request)
        if stage != "opened":
            request["request_id"] = "s"
            await node.open(**request, resume_token=old.id)
        if stage == "started":
            node.end(old)
    with called_by("other"), pytest.raises(PermissionDenied):
        await node.open(**request)


async def test_not_even_an_admin_gets_a_session_by_repeating_its_request(node):
    request = {"request_id": "r", "incarnation": "pid 1"}
    with called_by("svc"):
        await node.open(**request)
    with called_by("root", role=Role.ADMIN), pytest.raises(AlreadyExists, match="pid 1"):
        await node.open(**request)


async def test_a_retry_gets_its_session_at_a_node_that_does_not_identify_callers(node):
    with called_by("svc"):
        session = await node.open(request_id="r")
    assert (await node.open(request_id="r")).handle == session.handle


@pytest.mark.parametrize("deleted", [False, True])
async def test_a_retried_queued_open_learns_that_its_session_has_ended(node, deleted):
    old = await node.open()
    request = {"request_id": "r", "incarnation": "pid 1", "resume_token": old.id}
    await node.open(**request)
    node.end(old)
    node.end(node.state.session_of("g", "a"))
    if deleted:
        del node.state.groups["g"], node.state.members["g"]
    with pytest.raises(SessionLost):
        await node.open(**request)


async def test_a_resume_token_is_checked_with_a_majority_unless_its_session_has_ended(node):
    with node.lagging(), called_by("svc"):
        old = await node.open()
    with called_by("other"), pytest.raises(PermissionDenied):
        await node.open(resume_token=old.id)
    assert (node.read_barriers, node.timeouts_ms[-1], len(node.submitted)) == (1, 700, 1)
    node.end(old)
    with called_by("svc"):
        await node.open(resume_token=old.id)
        await node.open("b")
    with called_by("anna", role=Role.ADMIN):
        await node.open("c", resume_token=UNKNOWN)  # An admin may use any session.
    assert node.read_barriers == 1


async def test_a_full_cluster_refuses_new_opens_outside_the_log(node, monkeypatch):
    monkeypatch.setattr(sessions, "SESSIONS_MAX", 1)
    session = await node.open(request_id="r")
    with pytest.raises(TooMuch, match="1 sessions"):
        await node.open("b")
    assert len(node.submitted) == 1
    assert (await node.open(request_id="r")).handle == session.handle


# ---- release and close ----


async def test_a_release_names_each_existing_slot_once(node):
    session = await node.open()
    await node.release(session, (0, NUMBER_MAX), (0, 1), (0, 1))
    assert node.read_barriers == 0
    assert node.submitted[-1].releases == tuple(
        Release(handle=session.handle, slot=0, term=term) for term in (NUMBER_MAX, 1)
    )
    assert node.submitted[-1].at_ms == node.clock.wall_ms()
    assert node.timeouts_ms[-1] == sessions.RELEASE_TIMEOUT_MS
    await node.release(session, (1, 2))
    assert (node.submitted[-1].releases, node.read_barriers) == ((), 1)
    assert node.submitted[-1].request_id != node.submitted[-2].request_id


@pytest.mark.parametrize(("slots", "limit"), [(1, 2), (3, 3)])
async def test_a_release_of_too_many_slots_or_too_high_a_term_is_refused(
    node, monkeypatch, slots, limit
):
    monkeypatch.setattr(sessions, "RELEASED_STALE_MAX", 2)
    node.create("h", slots=slots)
    session = await node.open(group="h")
    await node.release(session, *[(0, 99)] * limit)
    assert node.read_barriers == 0
    for pairs, text in ([(0, 99)] * (limit + 1), "entries"), ([(0, NUMBER_MAX + 1)], "at most"):
        with pytest.raises(InvalidArgument, match=text) as refused:
            await node.release(session, *pairs)
        assert refused.value.facts == {"field": "slot_terms"}
    assert node.read_barriers == 1


async def test_a_lagging_node_closes_a_session_that_it_has_yet_to_apply(node):
    with node.lagging():
        session = await node.open()
    await node.commands.close(session.id)
    assert node.state.members["g"]["a"].ended_cause is Cause.CLOSED
    with pytest.raises(SessionLost, match="already ended"):
        await node.commands.close(session.id)


# ---- witness ----


async def witness(node, secret=b"secret", member="a"):
    request = pb.WitnessRequest(group="g", member=member, secret=secret)
    return await node.commands.end_by_witness(request)


@pytest.mark.parametrize("lags", [False, True])
async def test_a_witness_ends_only_the_session_that_names_it(node, lags):
    old = await node.open()
    assert (await witness(node), await witness(node, member="b")) == (False, False)
    node.read_barriers = 0
    with node.lagging():
        node.end(old)
        session = await node.open(witness=hashlib.sha256(b"secret").hexdigest())
    if not lags:
        await node.read_barrier()
    with called_by("svc", "other"), pytest.raises(PermissionDenied):
        await witness(node)
    with called_by("svc", "g"):
        assert await witness(node) is True
    assert node.read_barriers == 1
    assert node.submitted[-1] == Transfer(
        request_id=f"witness/{session.handle}",
        endings=(Ending(handle=session.handle, cause=Cause.WITNESSED),),
        at_ms=node.clock.wall_ms(),
    )
    assert node.timeouts_ms[-1] == sessions.RELEASE_TIMEOUT_MS


# ---- heirs ----

LINEAGE = {"sequence": 3, "writer": "w", "position": "p", "confirmed": "c", "settled": ("s",)}


async def test_the_owner_records_heirs_and_lineage(node):
    session = await node.open()
    group = await node.heirs(data="d", heirs=["a"], lineage=LINEAGE, session_id=session.id)
    assert (group.data, group.heirs, group.lineage) == ("d", ("a",), Lineage(term=1, **LINEAGE))
    assert (node.read_barriers, node.timeouts_ms[-1]) == (0, sessions.HEIRS_TIMEOUT_MS)
    group = await node.heirs(data="e", replaces_data="d")
    assert (group.data, group.lineage) == ("e", None)


async def test_heirs_are_read_with_a_majority(node):
    with node.lagging():
        await node.open()
        await node.heirs(data="d")
    with called_by("svc", "g"):
        assert (await node.heirs(term=0)).data == "d"
    with called_by("svc", "other"), pytest.raises(PermissionDenied):
        await node.heirs(term=0)
    with pytest.raises(NotFound, match=f"'{'x' * 100}'"):
        await node.heirs(term=0, group="x" * 101)
    with pytest.raises(InvalidArgument, match="needs data") as refused:
        await node.heirs(replaces_data="d")
    assert refused.value.facts == {"field": "replaces_data"}


async def test_only_the_owner_of_the_term_sets_heirs(node):
    with node.lagging(), called_by("svc"):
        await node.open()
    with called_by("other"), pytest.raises(PermissionDenied, match="another identity"):
        await node.heirs()
    with pytest.raises(PermissionDenied, match="another session"):
        await node.heirs(session_id=UNKNOWN)
    for wrong in ({"term": 2}, {"slot": 1}, {"group": "other"}):
        with pytest.raises(Conflict, match="is over") as refused:
            await node.heirs(**wrong)
        assert settles_request(refused.value)
        assert refused.value.facts == {"log_index": str(node.state.applied)}
    assert len(node.submitted) == 1


async def test_a_request_for_heirs_can_be_repeated_only_for_its_own_term(node):
    first = await node.open()
    await node.heirs(data="d", request_id="done")
    with pytest.raises(Conflict):
        await node.heirs(data="e", request_id="rejected")
    node.end(first)
    assert (await node.heirs(data="d", request_id="done")).data == "d"
    with pytest.raises(Conflict, match="is over"):
        await node.heirs(data="e", request_id="rejected")
    await node.open("b")
    with pytest.raises(Conflict, match="used in term 1"):
        await node.heirs(term=2, data="d", heirs=["b"], request_id="done")


# ---- failsafe mode ----


async def report(node, session, **fields):
    message = failsafe_pb2.FailsafeReport(session_id=session.id, **REGISTRATION | fields)
    await node.commands.report_failsafe(message)


async def test_a_failsafe_report_enters_the_log_whole_and_only_in_failsafe_mode(node):
    await report(node, await node.open())
    assert len(node.submitted) == 1
    node.apply(RaiseLevel(level=FAILSAFE_LEVEL))
    node.create("h", failsafe_ms=60_000)
    session = await node.open(group="h")
    fields = {"acknowledged": 2, "lowest_term": 3, "tested": 4, "unreachable": ("b",)}
    await report(node, session, **fields)
    expected = REGISTRATION | fields | {"handle": session.handle}
    assert {name: getattr(node.submitted[-1], name) for name in expected} == expected
    assert node.timeouts_ms[-1] == session.ttl_ms
    await report(node, session, address="host:2")
    assert node.state.groups["h"].failsafe.successors[0].address == "host:2"


@pytest.mark.parametrize("field", REGISTRATION)
async def test_an_incomplete_failsafe_report_is_refused(node, field):
    with pytest.raises(InvalidArgument, match=field) as refused:
        await report(node, await node.open(), **{field: None})
    assert refused.value.facts == {"field": field}
