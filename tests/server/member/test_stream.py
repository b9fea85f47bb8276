"""MemberService without gRPC: the order of a stream's requests, its budgets and its end."""

import asyncio
from unittest.mock import Mock, call

import pytest

from coord.api.v1 import member_pb2 as pb
from coord.core.commands import Grant, RaiseLevel, Transfer
from coord.core.levels import FAILSAFE_LEVEL
from coord.errors import InvalidArgument, TooMuch
from coord.limits.logs import RateLimitedLog
from coord.limits.quota import Quota
from coord.server.member import service as module
from coord.server.member.service import COMMAND_BYTES, OPEN_TIMEOUT_MS, MemberServicer
from coord.server.monitoring.overload import LoadMeter
from coord.server.rpc.admission import CallAdmission
from coord.server.rpc.headers import Headers
from coord.server.rpc.renewals import RenewalFilter
from tests.support.server.sessions import REGISTRATION, UNKNOWN, Node
from tests.support.waiting import until

OPEN = {"group": "g", "member": "a"}


class Share:
    """Runs work at once, and records whose budget it used."""

    def __init__(self):
        self.keys, self.charges = [], []

    async def run(self, key, work, *, wait_s):
        assert wait_s is None, "a member's request is delayed, never refused"
        self.keys.append(key)
        return await work

    def charge(self, key, spent_s):
        self.charges.append((key, spent_s))


class Server(Node):
    def __init__(self):
        super().__init__()
        self.admission, self.acks, self.committing = CallAdmission(), Mock(), asyncio.Event()
        self.acks.load = LoadMeter()
        self.admission.clock = self.clock
        self.admission.commands, self.admission.excess = Share(), Share()
        self.committing.set()
        self.service = MemberServicer(
            self,
            Headers(self),
            clock=self.clock,
            rng=self.rng,
            admission=self.admission,
            renewals=RenewalFilter(self, self.clock),
            heartbeat_ms=70,
            acks=self.acks,
        )

    async def submit(self, command, **options):
        await self.committing.wait()
        return await super().submit(command, **options)


class Stream:
    """The context of one call."""

    def __init__(self, server):
        self.requests, self.responses, self.reading = asyncio.Queue(), [], asyncio.Event()
        self.reading.set()
        self.read = self.requests.get
        self.task = asyncio.create_task(server.service.Session("client", self))

    async def write(self, data):
        await self.reading.wait()
        self.responses.append(pb.SessionResponse.FromString(data))

    async def send(self, **request):
        self.requests.put_nowait(pb.SessionRequest(**request).SerializeToString())
        await settle()

    async def beat(self, *sessions, sequence=1, **fields):
        beats = [pb.Beat(session_id=id_, sequence=sequence, **fields) for id_ in sessions]
        await self.send(beats={"beats": beats})

    async def close(self):
        self.requests.put_nowait(None)
        await self.task
        return self.kinds

    @property
    def kinds(self):
        return [response.WhichOneof("kind") for response in self.responses]


async def settle():
    for _ in range(20):
        await asyncio.sleep(0)


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(module, "log", Mock(RateLimitedLog))
    return Server()


@pytest.fixture
async def stream(server):
    stream = Stream(server)
    yield stream
    stream.task.cancel()
    await settle()
    assert (server.service.streams, server.streams) == (0, {})


async def test_a_half_closed_stream_still_gets_the_answers_to_its_requests(server, stream):
    server.committing.clear()
    await stream.send(open=OPEN)
    closing = asyncio.create_task(stream.close())
    await settle()
    assert server.service.streams == 1
    server.committing.set()
    assert await closing == ["opened", "roles"]
    assert (len(server.state.sessions), server.timeouts_ms) == (1, [OPEN_TIMEOUT_MS])


async def test_a_session_that_opens_after_the_end_of_its_stream_is_not_attached(server, stream):
    server.committing.clear()
    await stream.send(open=OPEN)
    stream.task.cancel()
    await settle()
    server.committing.set()
    await until(lambda: server.state.sessions)
    assert (stream.task.cancelled(), server.streams) == (True, {})


@pytest.mark.parametrize("request_", [{}, {"failsafe": {"address": "x" * 9999}}])
async def test_queued_messages_are_written_before_an_error_ends_the_stream(stream, request_):
    stream.reading.clear()
    await stream.send(open=OPEN)
    await stream.send(**request_)
    stream.reading.set()
    with pytest.raises(InvalidArgument, match=r"without open|address"):
        await stream.close()
    assert stream.kinds == ["opened", "roles"]


async def test_a_flush_waits_for_slow_readers_up_to_its_timeout(server, stream):
    stream.reading.clear()
    await stream.send(open=OPEN)
    await server.service.flush(20)
    server.service.redirect(["n2:1"])
    asyncio.get_running_loop().call_later(0.02, stream.reading.set)
    await server.service.flush(60_000)
    assert list(stream.responses[-1].redirect.endpoints) == ["n2:1"]


async def test_an_open_keeps_its_place_behind_a_pending_close(server, stream):
    session = await server.open()
    server.committing.clear()
    for member in "bd":
        await stream.send(open=OPEN | {"member": member})
    await stream.send(close={"session_id": session.id})
    await stream.send(open=OPEN)
    server.committing.set()
    await settle()
    await stream.send(open=OPEN | {"member": "c"})
    urgent = [False, False, True, True, False]
    assert server.admission.commands.keys == [("client", one) for one in urgent]


async def test_a_request_holds_units_by_its_size_until_it_is_answered(server, stream):
    quota = server.admission.member_commands = Mock(wraps=Quota("units", per_client=9, total=9))
    await stream.send(open=OPEN | {"resume_token": b"x" * (2 * COMMAND_BYTES)})
    await stream.send(close={"session_id": UNKNOWN})
    opens, others = (("client", True), 3), (("client", False), 1)
    assert quota.mock_calls == [
        *(call.acquire(*opens), call.release(*opens)),
        *(call.acquire(*others), call.release(*others)),
    ]


@pytest.mark.parametrize("kind", ["close", "released"])
async def test_a_request_for_an_ended_session_is_answered_with_its_end(server, stream, kind):
    await stream.send(**{kind: {"session_id": UNKNOWN}})
    closed = stream.responses[0].closed
    assert (closed.session_id, closed.cause, "ended" in closed.reason) == (UNKNOWN, "unknown", True)
    session, server.quorum = await server.open(), False
    await stream.send(**{kind: {"session_id": session.id}})
    assert (await stream.close(), module.log.warning.call_count) == (["closed"], 1)


async def test_a_close_is_confirmed_on_a_stream_that_has_not_carried_the_session(server, stream):
    session = await server.open()
    await stream.send(close={"session_id": session.id})
    closed = [(one.closed.session_id, one.closed.cause) for one in stream.responses]
    assert closed == [(session.id, "closed")]


async def test_a_failsafe_report_has_no_answer_and_a_bad_one_does_not_end_the_stream(
    server, stream
):
    server.apply(RaiseLevel(level=FAILSAFE_LEVEL))
    server.create("h", failsafe_ms=9000)
    session = await server.open(group="h")
    await stream.send(failsafe={"session_id": session.id})
    await stream.send(failsafe=REGISTRATION | {"session_id": UNKNOWN})
    await stream.send(failsafe=REGISTRATION | {"session_id": session.id})
    assert (await stream.close(), module.log.warning.call_count) == ([], 1)
    assert server.state.owner_of("h") == session


async def test_an_ended_session_leaves_its_stream(server, stream):
    session = await server.open()
    await stream.beat(session.id)
    server.end(session)
    await stream.beat(session.id, sequence=2)
    assert [r.closed.cause for r in stream.responses if r.HasField("closed")] == [
        "closed",
        "unknown",
    ]


async def test_a_heartbeat_reaches_the_node_whole_and_the_last_is_timed(server, stream):
    ids = [(await server.open(member)).id for member in "abc"]
    await stream.beat()
    await stream.beat(*ids, sequence=4, taken=[{"term": 1}])
    assert server.state.history["g"][0].acknowledged_ms
    assert server.acks.mock_calls == [call.sample(ids[2], 4)]


async def test_a_few_queued_heartbeats_do_not_wait_for_the_excess_share(server, stream):
    session = await server.open()
    for sequence in range(1 + module.BACKLOG_MAX):
        await stream.beat(session.id, sequence=sequence)
    assert server.admission.excess.keys == []
    await stream.beat(session.id, sequence=100)
    assert len(server.admission.excess.keys) == 1


async def test_heartbeats_that_no_lease_needs_are_charged_to_their_stream(
    server, stream, monkeypatch
):
    monkeypatch.setattr(module, "BACKLOG_MAX", 0)
    session, excess = await server.open(), server.admission.excess
    await stream.beat(session.id)
    assert excess.keys == []
    await stream.beat(session.id, sequence=2)
    other = Stream(server)
    await other.beat(session.id, sequence=3)
    assert (await other.close(), server.heartbeats_received) == (["roles", "acks"], 3)
    assert excess.charges == [(key, 0) for key in excess.keys]
    assert len(set(excess.keys)) == 2


@pytest.mark.parametrize("limit", ["LARGE_BYTES", "BYTES_PER_SESSION"])
async def test_a_large_message_is_queued_and_counts_while_it_is_handled(
    server, stream, monkeypatch, limit
):
    session, admission = await server.open(), server.admission
    admission.buffers = Mock()
    monkeypatch.setattr(module, "BACKLOG_MAX", 0)
    await stream.beat(session.id)
    size = pb.SessionRequest(
        beats={"beats": [{"session_id": session.id, "sequence": 1}]}
    ).ByteSize()
    monkeypatch.setattr(module, "LARGE_BYTES", 0)
    monkeypatch.setattr(module, "BYTES_PER_SESSION", 0)
    monkeypatch.setattr(module, limit, size)
    await stream.beat(session.id, sequence=2)
    assert (admission.commands.keys, len(admission.excess.keys)) == ([], 1)
    await stream.beat(session.id, sequence=300)
    key = ("client", "large")
    assert admission.buffers.mock_calls == [call.take(key, size + 1), call.release(key, size + 1)]
    assert (admission.commands.keys, len(admission.excess.keys)) == ([key], 1)
    assert stream.responses[-1].acks.acks[0].sequence == 300
    await stream.send(open=OPEN | {"member": "b" * 30})
    assert "opened" in stream.kinds


async def test_a_heartbeat_that_does_not_fit_does_not_take_the_others_with_it(server, stream):
    server.heartbeat = Mock(side_effect=[TooMuch("full"), None])
    await stream.beat(UNKNOWN, UNKNOWN)
    await stream.close()
    assert server.heartbeat.call_count == 2


async def test_a_message_may_have_as_many_heartbeats_as_a_stream_sessions(
    server, stream, monkeypatch
):
    monkeypatch.setattr(module, "SESSIONS_MAX", 2)
    await stream.beat(*[UNKNOWN] * 2)
    await stream.beat(*[UNKNOWN] * 3)
    with pytest.raises(TooMuch, match="3 heartbeats") as refused:
        await stream.close()
    assert refused.value.facts == {"limit": "2"}


@pytest.mark.parametrize(("left_s", "timeout_ms"), [(None, OPEN_TIMEOUT_MS), (2, 1800)])
async def test_a_unary_open_keeps_to_its_deadline_and_lists_the_nodes(server, left_s, timeout_ms):
    context = Mock(time_remaining=lambda: left_s)
    first = await server.service.Heartbeat(pb.HeartbeatRequest(open=OPEN), context)
    beat = {"session_id": first.opened.session_id, "sequence": 1}
    second = await server.service.Heartbeat(pb.HeartbeatRequest(beat=beat), context)
    assert [one.header.HasField("node_list") for one in (first, second)] == [True, False]
    assert (first.opened.heartbeat.ToMilliseconds(), server.timeouts_ms) == (70, [timeout_ms])


async def test_heirs_and_witness_answer_with_a_header_and_the_owner_of_the_first_slot(server):
    witness = await server.service.Witness(pb.WitnessRequest(**OPEN), None)
    assert (witness.header.node, witness.ended) == ("n1", False)
    server.apply(RaiseLevel(level=FAILSAFE_LEVEL))
    server.create("h", slots=2)
    session, seen = await server.open(group="h", nofailover=True), []
    for slot in (1, 0):
        grant = Grant(
            group="h", slot=slot, judged_term=0, judged_owner=0, to=session.handle, forced=True
        )
        server.apply(Transfer(grants=(grant,)))
        response = await server.service.Heirs(pb.HeirsRequest(group="h"), None)
        seen.append((response.owner_term, response.forced, response.header.HasField("node_list")))
    assert seen == [(0, False, True), (2, True, True)]


@pytest.mark.parametrize(("per_step", "steps"), [(2, 1), (1, 2)])
async def test_an_acknowledgement_has_a_step_for_so_many_sessions(
    server, stream, monkeypatch, per_step, steps
):
    monkeypatch.setattr("coord.server.member.load.SESSIONS_PER_STEP", per_step)
    for member in "ab":
        await stream.send(open=OPEN | {"member": member})
    session = stream.responses[0].opened.session_id
    await stream.beat(session)
    [outbox] = server.service._streams
    outbox.acked([(session, 1)])
    await settle()
    assert stream.responses[-1].acks.heartbeat_steps == steps


async def test_only_streams_that_wait_for_an_answer_are_checked(server, stream):
    await stream.send(open=OPEN)
    beat = {"session_id": stream.responses[0].opened.session_id, "sequence": 1}
    assert not server.service.expects_waiting
    server.heartbeat = Mock()
    await stream.send(beats={"beats": [beat], "accept_waiting": True})
    for is_told in (False, True):
        assert server.service.expects_waiting
        server.service.report_waiting()
        await settle()
        assert ("waiting" in stream.kinds) == is_told
    assert not server.service.expects_waiting


async def test_a_stream_that_ends_while_it_waits_for_an_answer_is_forgotten(server, stream):
    await stream.send(open=OPEN)
    beat = {"session_id": stream.responses[0].opened.session_id, "sequence": 1}
    server.heartbeat = Mock()
    await stream.send(beats={"beats": [beat], "accept_waiting": True})
    assert server.service.expects_waiting
    stream.task.cancel()
    await asyncio.wait([stream.task])
    assert not server.service.expects_waiting
