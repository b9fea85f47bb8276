"""The coordinator between its callers, its peers and one replica with a scripted engine."""

import asyncio
import gc
import threading
import weakref
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.core import commands as c
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import initial_roster
from coord.core.planning.ranking import NO_REPORT, ProbeResult, Report
from coord.core.state import Opening, Router
from coord.engine.interface import Ready
from coord.errors import (
    Conflict,
    InvalidArgument,
    NotLeader,
    OutcomeUnknown,
    StorageError,
    Unavailable,
)
from coord.node import coordinator as module
from coord.node import reporter, state_check
from coord.node.batch_window import CONCURRENT_MIN
from coord.node.coordinator import BARRIER_BIT, RaftCoordinator, Wakeup
from coord.node.interface import Header
from coord.node.pending import RESEND_MS
from coord.store.v1.peer_pb2 import Envelope, NodeReport, Raft
from coord.wire.commands import encode_command
from coord.wire.states import decode_state
from tests.support.node.scripted import RAFT_TERM
from tests.support.node.stepped import NOTE, snapshot_of
from tests.support.node.stepped import Node as Stepped
from tests.support.randomness import LcgRandom
from tests.support.waiting import until

NAMES = ["n1", "n2", "n3"]
OPEN = c.Open(request_id="", opening=Opening(id=b"b", group="g", member="b", drillable=True))


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


class Node(Stepped):
    """Its clock stands still and it takes no idle steps, so only input makes it step."""

    def __init__(self, **options):
        super().__init__(**options)
        self.messages, self.reachable, self.task = [], {"n2", "n3"}, None
        self.replica.leases.tick_ms = lambda: 99_000
        self.coordinator = RaftCoordinator(
            replica=self.replica,
            waiters=self.waiters,
            engine=self.engine,
            links=self,
            rng=LcgRandom(1),
            initial_roster=lambda: initial_roster(NAMES),
            build_report=lambda: NodeReport(zone="z"),
        )

    def send(self, peer, envelope, flush=False):
        self.messages.append((peer, envelope))
        return peer in self.reachable

    def sent_of(self, kind):
        """The messages of one kind, with their receivers."""
        return [
            (to, getattr(e.node_message, kind))
            for to, e in self.messages
            if e.node_message.HasField(kind)
        ]

    async def start(self):
        self.task = asyncio.create_task(self.coordinator.run())
        await settle()
        return self

    async def wake(self, **ready):
        self.engine.ready = Ready(**ready)
        self.coordinator.disconnected("n9")
        await settle()

    async def apply(self, *commands):
        await self.wake(committed=self.entries(*commands))

    async def deliver(self, peer="n2", **node_message):
        self.coordinator.receive(peer, Envelope(node_message=node_message))
        await settle()

    def attach(self, session, **options):
        stream = Mock()
        self.coordinator.attach(session, stream, **options)
        stream.reset_mock()
        return stream


@pytest.fixture
async def idle(monkeypatch):
    monkeypatch.setattr(reporter, "REPORT_EVERY_MS", 999_000)
    monkeypatch.setattr(reporter, "REPORT_GAP_MS", 1)
    monkeypatch.setattr("coord.node.replica.IDLE_STEP_MS", 99_000)
    node, before = Node(), asyncio.all_tasks()
    yield node
    if node.task:
        node.task.cancel()
    await settle()
    node.coordinator.close()
    assert asyncio.all_tasks() - before <= {asyncio.current_task()}


@pytest.fixture
async def node(idle):
    return await idle.start()


@pytest.fixture
async def leader(idle):
    return await idle.lead().start()


async def started(coroutine):
    task = asyncio.create_task(coroutine)
    await settle()
    return task


# ---- the loop ----


async def test_a_wakeup_has_one_timer_and_only_while_it_sleeps(monkeypatch):
    wake, call_later = Wakeup(lambda: 5000, Mock()), Mock()
    monkeypatch.setattr(asyncio.get_running_loop(), "call_later", call_later)
    wake.reschedule(1)
    sleep = await started(wake.sleep(5000))
    wake.reschedule(250)
    wake.set()
    await sleep
    wake.reschedule(1)
    cancel = call().cancel()
    assert call_later.mock_calls == [call(5, wake.set), cancel, call(0.25, wake.set), cancel]


async def test_an_idle_node_sends_its_heartbeats_without_a_step_until_a_tick_needs_one(idle):
    replica, idle.engine.due = idle.replica, 1.001
    await idle.start()
    replica.step = Mock(wraps=replica.step)
    idle.engine.tick = lambda: [("n2", Raft(raft_term=7))]
    await until(lambda: idle.messages.count(("n2", Envelope(raft={"raft_term": 7}))) >= 10)
    assert not replica.step.called
    idle.engine.tick = lambda: None
    await until(lambda: replica.step.called)


@pytest.mark.parametrize(
    ("is_idle", "level", "steps"),
    [(True, FEATURE_LEVEL, 0), (False, FEATURE_LEVEL, 1), (True, FEATURE_LEVEL - 1, 1)],
)
async def test_an_idle_node_takes_a_routine_report_without_a_step(node, is_idle, level, steps):
    replica, node.engine.idle = node.replica, is_idle
    replica.step, replica.state.feature_level = Mock(wraps=replica.step), FEATURE_LEVEL
    await node.deliver(node_report={"node": "n2", "feature_level": level, "zone": "b"})
    assert replica.step.call_count == steps
    assert "b" in [report.zone for report in node.coordinator.nodes()]
    assert replica.leader.context.levels.peer_levels == {"n2": level}


async def test_a_routine_report_does_not_overtake_one_that_waits_for_a_step(node):
    node.engine.idle, node.replica.state.feature_level = True, FEATURE_LEVEL
    earlier = {"node": "n2", "feature_level": 1, "zone": "earlier"}
    node.coordinator.receive("n2", Envelope(node_message={"node_report": earlier}))
    await node.deliver(node_report={"node": "n2", "feature_level": FEATURE_LEVEL, "zone": "later"})
    assert [one.zone for one in node.coordinator.nodes() if one.node == "n2"] == ["later"]
    assert node.replica.leader.context.levels.peer_levels == {"n2": FEATURE_LEVEL}


async def test_a_node_whose_disk_hangs_still_knows_the_reports_of_the_others(node):
    synced = threading.Event()
    node.engine.sync = synced.wait
    try:
        await node.wake(must_sync=True)
        await node.deliver(node_report={"node": "n2", "zone": "b"})
        assert "b" in [report.zone for report in node.coordinator.nodes()]
    finally:
        synced.set()


async def test_an_idle_node_still_notices_that_another_is_ahead(node):
    node.engine.idle = True
    monitor, node.replica.state.roster = node.coordinator.apply_monitor, initial_roster(NAMES)
    for _ in range(30):
        node.coordinator.check_progress()
    assert (monitor.idle, monitor.behind, monitor.isolated) == (True, False, False)
    assert node.coordinator.is_at_rest()
    await node.deliver(node_report={"node": "n2", "applied_index": 999})
    assert not node.coordinator.is_at_rest()
    for _ in range(30):
        node.coordinator.check_progress()
    assert monitor.behind


async def test_a_node_that_hears_no_other_notices_that_it_is_isolated(node):
    node.replica.state.roster, node.engine.quorum = initial_roster(NAMES), False
    for _ in range(30):
        node.coordinator.check_progress()
    assert node.coordinator.apply_monitor.isolated


async def test_ticks_do_not_postpone_a_wakeup_or_outlast_it():
    tick = Mock()
    await asyncio.wait_for(Wakeup(lambda: 1, tick).sleep(20), 30)
    count = tick.call_count
    await asyncio.sleep(0.01)
    assert tick.call_count == count > 0


async def test_a_new_leader_on_slow_hosts_waits_longer_for_routers():
    leader = Node(timeout_factor=4).lead().coordinator
    group = replace(leader.state.groups["g"], routers=(Router(id="r", address="", protocol=""),))
    assert leader.router_reports.of(group, 0)["r"].silent_at_ms == 20_000
    leader.close()


async def test_only_early_messages_leave_before_the_sync_has_returned(node):
    early, late, seen = Raft(raft_term=1), Raft(raft_term=2), []
    node.messages.clear()
    node.engine.sync = lambda: seen.append((list(node.messages), node.replica.state.applied))
    await node.wake(
        must_sync=True, early=[("n2", early)], outbox=[("n3", late)], committed=node.entries(NOTE)
    )
    await until(lambda: node.replica.state.applied == 4)
    assert seen == [([("n2", Envelope(raft=early))], 3)]
    assert node.messages[1:] == [("n3", Envelope(raft=late))]


async def test_a_failed_sync_stops_the_node_before_it_answers(node):
    node.messages.clear()
    node.engine.sync = Mock(side_effect=StorageError("disk"))
    await node.wake(must_sync=True, outbox=[("n3", Raft())], committed=node.entries(NOTE))
    with pytest.raises(StorageError):
        await node.task
    assert (node.messages, node.replica.state.applied) == ([], 3)


async def test_an_immediate_reply_of_the_engine_goes_to_the_sender(node):
    node.engine.receive = Mock(return_value=Raft(raft_term=2))
    node.coordinator.receive("n3", Envelope(raft=Raft(raft_term=1)))
    assert node.engine.receive.mock_calls == [call("n3", Raft(raft_term=1))]
    assert node.messages[-1] == ("n3", Envelope(raft=Raft(raft_term=2)))


async def test_the_log_is_compacted_only_after_a_snapshot_was_written(node, caplog):
    node.replica.snapshots.every = 1
    node.engine.save = save = Mock(side_effect=[StorageError("full"), None])
    await node.apply(NOTE)
    await until(lambda: "could not be written" in caplog.text)
    node.replica.snapshots._retry_ms = 0
    await node.apply(OPEN)
    await until(lambda: node.replica.snapshots.index == 5)
    [snapshot] = save.call_args.args
    assert (snapshot.index, snapshot.raft_term) == (5, RAFT_TERM)
    assert decode_state(snapshot.payload) == node.replica.state
    assert [one for one in node.engine.calls if one[0] == "compact"] == [("compact", 5)]


async def test_listeners_and_streams_learn_of_entries_and_snapshots(node):
    stream, heard = node.attach(b"a"), []
    unsubscribe = node.coordinator.subscribe(heard.append)
    await node.wake()
    await node.wake(install=snapshot_of(node.log.state))
    await node.apply(c.Barrier())
    assert ([len(events) for events in heard], stream.roles_changed.call_count) == ([0, 1], 1)
    unsubscribe()
    unsubscribe()
    node.coordinator.detach(stream)
    await node.wake(install=snapshot_of(node.log.state))
    assert (len(heard), len(stream.mock_calls)) == (2, 1)


# ---- requests ----


async def test_callers_with_one_request_id_share_one_request(node):
    with pytest.raises(ValueError, match="request id"):
        await node.coordinator.submit(c.Barrier())
    patient = await started(node.coordinator.submit(NOTE))
    with pytest.raises(OutcomeUnknown, match="another call") as unknown:
        await node.coordinator.submit(NOTE, timeout_ms=1)
    assert unknown.value.facts == {"request_id": "r"}
    assert [(to, one.command) for to, one in node.sent_of("forward")] == [
        ("n2", encode_command(NOTE))
    ]
    await node.apply(NOTE)
    assert (await patient).index == 4


async def test_a_declined_request_fails_with_the_leaders_error(node):
    request = await started(node.coordinator.submit(NOTE))
    await node.deliver(declined={"request_id": "r", "error": "Conflict", "message": "no"})
    with pytest.raises(Conflict):
        await request


@pytest.mark.parametrize("cancelled", [False, True])
async def test_a_request_is_sent_until_its_timeout_also_without_its_caller(node, cancelled):
    given_up = node.replica.link.give_up = Mock(wraps=node.replica.link.give_up)
    request = await started(node.coordinator.submit(NOTE, timeout_ms=20))
    if cancelled:
        request.cancel()
    await until(lambda: given_up.called)
    [result] = await asyncio.gather(request, return_exceptions=True)
    assert isinstance(result, OutcomeUnknown) or cancelled
    node.clock.ms += RESEND_MS
    await node.wake()
    assert len(node.sent_of("forward")) == 1
    retry = await started(node.coordinator.submit(NOTE))
    await node.apply(NOTE)
    assert ((await retry).index, len(node.sent_of("forward"))) == (4, 2)


async def test_a_read_waits_for_its_own_barrier_and_withdraws_it_after_the_timeout(node):
    read = await started(node.coordinator.read_barrier())
    with pytest.raises(Unavailable, match="node 'n1'"):
        await node.coordinator.read_barrier(timeout_ms=20)
    node.clock.ms += RESEND_MS
    await node.wake()
    [own], [other], again = (list(one.barriers) for _, one in node.sent_of("forward"))
    assert (again, own & other & BARRIER_BIT) == ([own], BARRIER_BIT)
    await node.apply(c.Barrier(tokens=(other, RAFT_TERM)))
    assert not read.done()
    await node.apply(c.Barrier(tokens=(own,)))
    await read


async def test_a_heartbeat_is_forwarded_with_its_claimed_identity_without_other_input(node):
    stream = node.attach(b"x", identity="svc")
    node.attach(b"y")
    with pytest.raises(InvalidArgument):
        node.coordinator.heartbeat(b"a", 1, NO_REPORT, [(1, 1)])
    node.coordinator.heartbeat(b"a", 4, Report(health=2), [(0, 1)])
    for session in (b"x", b"y"):
        node.coordinator.heartbeat(session, 5, NO_REPORT)
    node.clock.ms += 50
    await until(lambda: node.sent_of("beats"))
    [(_, beats)] = node.sent_of("beats")
    assert (beats.sequences, len(beats.taken), beats.reports[0].report.health) == ([4], 1, 2)
    assert [one.identity for one in beats.by_session_id] == ["svc", ""]
    await node.deliver(unknown_sessions={"session_ids": [b"x"]})
    assert stream.closed.call_args.args[:2] == (b"x", "unknown")


async def test_a_leader_proposes_forwarded_heartbeats_without_other_input(leader):
    await leader.deliver(beats={"handles": [1], "sequences": [4]})
    leader.clock.ms += 60
    await until(lambda: leader.engine.proposed() == [c.Renew(handles=(1,), sequences=(4,))])


# ---- calls for the leader ----


@pytest.mark.parametrize("lost", [False, True])
async def test_a_follower_forwards_a_call_and_waits_for_the_answer(node, lost):
    answer = await started(node.coordinator.call_leader("Pause", b"request", actor="ann"))
    [(to, sent)] = node.sent_of("call")
    assert (to, sent.method, sent.request, sent.actor) == ("n2", "Pause", b"request", "ann")
    if lost:
        node.coordinator.disconnected("n2")
        assert node.engine.calls[-1] == ("disconnected", "n2")
        with pytest.raises(OutcomeUnknown):
            await answer
    else:
        await node.deliver(answered={"id": sent.id, "response": b"response"})
        assert await answer == b"response"


@pytest.mark.parametrize(("is_idle", "steps"), [(True, 0), (False, 1)])
async def test_an_idle_leader_serves_a_forwarded_call_without_a_step(leader, is_idle, steps):
    leader.coordinator.serve_calls(AsyncMock(return_value=b"response"))
    leader.engine.idle, leader.replica.step = is_idle, Mock(wraps=leader.replica.step)
    await leader.deliver("n3", call={"id": 5, "method": "ListMembers"})
    [(_, answered)] = leader.sent_of("answered")
    assert (answered.response, leader.replica.step.call_count) == (b"response", steps)


@pytest.mark.parametrize(("is_behind_another", "steps"), [(False, 0), (True, 1)])
async def test_an_answer_needs_a_step_only_behind_another_message(node, is_behind_another, steps):
    answer = await started(node.coordinator.call_leader("ListMembers", b""))
    [(_, sent)] = node.sent_of("call")
    node.engine.idle, node.replica.step = True, Mock(wraps=node.replica.step)
    if is_behind_another:
        node.coordinator.receive("n2", Envelope(node_message={"confirmed": {"index": 1}}))
    node.coordinator.receive("n2", Envelope(node_message={"answered": {"id": sent.id}}))
    await answer
    assert node.replica.step.call_count == steps


async def test_the_leader_sends_the_facts_of_a_forwarded_calls_error(leader):
    async def refuse(*_):
        raise Conflict("refused", downtime="nothing serves", log_index=7)

    leader.coordinator.serve_calls(refuse)
    await leader.deliver("n3", call={"id": 5, "method": "RestartGroup"})
    [(_, answered)] = leader.sent_of("answered")
    assert dict(answered.facts) == {"downtime": "nothing serves", "log_index": "7"}


async def test_a_follower_raises_a_forwarded_error_with_its_facts(node):
    answer = await started(node.coordinator.call_leader("RestartGroup", b""))
    [(_, sent)] = node.sent_of("call")
    facts = {"downtime": "nothing serves", "name": "db-2"}
    await node.deliver(answered={"id": sent.id, "error": "Conflict", "facts": facts})
    with pytest.raises(Conflict) as refusal:
        await answer
    assert refusal.value.facts == facts


async def test_only_an_active_leader_serves_calls(leader):
    async def handler(*arguments):
        return repr(arguments).encode()

    coordinator = leader.coordinator
    coordinator.serve_calls(handler)
    assert await coordinator.call_leader("Pause", b"x") == b"('Pause', b'x', '', 0)"
    await leader.deliver("n3", call={"id": 5, "method": "Pause", "actor": "ann", "timeout_ms": 9})
    [(to, answered)] = leader.sent_of("answered")
    assert (to, answered.response) == ("n3", b"('Pause', b'', 'ann', 9)")
    assert coordinator.leader_view().state is coordinator.state
    for change in (
        lambda: leader.engine.follow(None),
        lambda: leader.engine.lead(RAFT_TERM + 1, 99),
    ):
        change()
        await leader.wake()
        with pytest.raises(Unavailable, match="no leader is known"):
            await coordinator.call_leader("Pause", b"")
        with pytest.raises(NotLeader):
            coordinator.leader_view()


async def test_a_drill_reaches_only_a_member_that_agreed_on_whichever_node_it_is(node):
    await node.apply(OPEN)
    drill, request = ("freeze", 400, "d1"), node.coordinator.request_drill
    fields = dict(zip(("handle", "kind", "duration_ms", "drill_id"), (2, *drill), strict=True))
    assert (request(9, *drill), node.sent_of("drill")) == (False, [])
    node.reachable = {"n3"}
    assert request(2, *drill)
    assert node.sent_of("drill") == [
        (to, Envelope(node_message={"drill": fields}).node_message.drill) for to in ("n2", "n3")
    ]
    unwilling, willing, node.reachable = node.attach(b"a"), node.attach(b"b"), set()
    assert (request(1, *drill), request(2, *drill)) == (False, True)
    await node.deliver(drill=fields)
    assert willing.mock_calls == [call.drill_requested(node.replica.state.sessions[2], *drill)] * 2
    assert unwilling.mock_calls == []


async def test_a_draining_leader_hands_over_until_it_succeeds_or_its_time_is_up(leader):
    transfer = leader.engine.transfer_leadership = Mock(return_value=True)
    assert leader.coordinator.transfer_leadership("n3") is True
    assert leader.coordinator.draining is False
    await leader.coordinator.drain(timeout_ms=1)
    assert leader.coordinator.draining is True
    transfer.side_effect = lambda to: leader.engine.follow("n2")
    for _ in range(2):
        await leader.coordinator.drain()
    assert transfer.mock_calls == [call("n3"), call(None), call(None)]
    _, last = leader.sent_of("node_report")[-1]
    assert (last.stopping, len(last.handover_terms)) == (True, 1)


# ---- reports ----


async def test_a_node_that_waits_for_its_first_start_does_not_count_as_running(idle):
    coordinator = idle.coordinator
    assert (coordinator.waiting_for, coordinator.since_quorum_ms()) == ((), -1)
    coordinator.connected("n2")
    coordinator.report_waiting(("n3",))
    own = NodeReport(node="n1", role="waiting", zone="z", waiting_for=["n3"])
    assert idle.sent_of("waiting") == [("n2", own), ("n3", own)]
    assert (coordinator.waiting_for, coordinator.status().leader) == (("n3",), None)
    for peer in ("n2", "n3"):
        await idle.deliver(peer, waiting={"node": peer})
    assert [report.node for report in coordinator.waiting_nodes()] == ["n1", "n2", "n3"]
    coordinator.disconnected("n3")
    await idle.deliver(node_report={"node": "n2"})
    assert (coordinator.waiting_nodes(), coordinator.nodes()) == ([own], [NodeReport(node="n2")])
    assert idle.sent_of("node_report") == []
    await idle.start()
    assert (coordinator.waiting_nodes(), coordinator.waiting_for) == ([], ())


async def test_a_running_node_reports_to_all_and_again_to_a_peer_that_connects(node):
    node.attach(b"a")
    node.coordinator.connected("n3")
    assert node.engine.calls[-1] == ("connected", "n3")
    assert [to for to, _ in node.sent_of("node_report")] == ["n2", "n3", "n3"]
    own = node.sent_of("node_report")[-1][1]
    assert (own.node, own.zone, own.streams, own.applied_index) == ("n1", "z", 1, 3)
    await node.deliver(node_report={"node": "n2", "role": "leader"})
    assert [report.node for report in node.coordinator.nodes()] == ["n1", "n2"]
    assert node.coordinator.nodes_silent_ms()["n3"] == -1
    assert node.coordinator.header() == Header(
        cluster_id="c", node="n1", applied_index=3, raft_term=RAFT_TERM, leader="n2"
    )
    node.coordinator.log_tail()
    assert node.engine.calls[-1] == ("log_tail", 3)


async def test_the_replicated_roster_replaces_the_configured_one(node):
    roster = replace(initial_roster(["n1", "n4"]), epoch=1)
    await node.apply(c.SetNodes(request_id="", roster=roster))
    assert node.coordinator.roster == roster


async def test_a_member_is_unfit_before_its_first_heartbeat_and_if_the_leader_says_so(node):
    assert node.coordinator.is_unfit(1)
    await node.apply(c.Renew(handles=(1,), sequences=(1,)))
    assert not node.coordinator.is_unfit(1)
    await node.deliver(node_report={"node": "n2", "role": "leader", "unfit": [1]})
    assert node.coordinator.is_unfit(1)


async def test_a_leader_announces_an_unfit_member_at_once(leader):
    await leader.deliver(beats={"reports": [{"handle": 1, "report": {"health": 2}}]})
    await until(lambda: leader.sent_of("node_report")[-1][1].unfit == [1])
    count = len(leader.messages)
    await leader.wake()
    assert len(leader.messages) == count
    leader.coordinator.record_probe(1, ProbeResult(False, "refused"))
    assert leader.coordinator.facts(1).probe == "refused"


async def test_reports_repeat_without_a_cause(idle, monkeypatch):
    monkeypatch.setattr(reporter, "REPORT_EVERY_MS", 10)
    await idle.start()
    await until(lambda: len(idle.sent_of("node_report")) >= 6)
    assert all(one != two for (one, _), (two, _) in pairwise(idle.sent_of("node_report")))


async def test_reports_that_are_always_due_keep_their_gap(idle, monkeypatch):
    monkeypatch.setattr(reporter, "REPORT_EVERY_MS", 0)
    monkeypatch.setattr(reporter, "REPORT_GAP_MS", 30)
    started_s = asyncio.get_running_loop().time()
    await idle.start()
    await until(lambda: len(idle.sent_of("node_report")) >= 6)
    rounds = len(idle.sent_of("node_report")) / 2
    assert asyncio.get_running_loop().time() - started_s >= (rounds - 1) * 0.029


async def test_the_time_since_the_last_majority_starts_with_the_first(idle, monkeypatch):
    idle.engine.quorum = False
    await idle.start()
    assert idle.coordinator.since_quorum_ms() == -1
    with monkeypatch.context() as patch:
        idle.engine.quorum, now_s = True, 50.0
        patch.setattr(asyncio.get_running_loop(), "time", lambda: now_s)
        await idle.apply(NOTE)
        now_s = 52.5
        assert idle.coordinator.since_quorum_ms() == 2500


async def test_a_checkpoint_is_hashed_and_announced(node):
    await node.apply(c.Barrier(tokens=(module.CHECKPOINT_TOKEN,)))
    await until(lambda: node.sent_of("node_report")[-1][1].checkpoints)
    assert [(to, one.checkpoints[0].index) for to, one in node.sent_of("node_report")[-2:]] == [
        ("n2", 4),
        ("n3", 4),
    ]


async def test_a_requested_comparison_asks_the_leader_for_a_checkpoint(node, monkeypatch):
    monkeypatch.setattr(state_check, "MIN_INTERVAL_S", 0)
    node.coordinator.compare_state()
    await until(lambda: node.sent_of("forward"))
    assert node.sent_of("forward")[0][1].barriers == [module.CHECKPOINT_TOKEN]


async def test_requests_that_wait_for_each_other_are_sent_without_other_input(node):
    notes = [replace(NOTE, request_id=str(number)) for number in range(CONCURRENT_MIN)]
    requests = [await started(node.coordinator.submit(note)) for note in notes]
    assert len(node.sent_of("forward")) == CONCURRENT_MIN - 1
    node.clock.ms += 50
    await until(lambda: len(node.sent_of("forward")) == CONCURRENT_MIN)
    await node.apply(*notes)
    await asyncio.gather(*requests)


async def test_nothing_is_kept_of_calls_that_have_ended(node):
    loop = asyncio.get_running_loop()
    create, futures = loop.create_future, []

    def create_future():
        futures.append(weakref.ref(future := create()))
        return future

    async def attempt(call):
        with suppress(Unavailable, OutcomeUnknown):
            await call

    coordinator = node.coordinator
    for call_ in (
        coordinator.read_barrier(timeout_ms=1),
        coordinator.submit(replace(NOTE, request_id="lost"), timeout_ms=1),
        coordinator.submit(NOTE, timeout_ms=99_000),
    ):
        loop.create_future = create_future
        task = asyncio.create_task(attempt(call_))
        loop.call_soon(delattr, loop, "create_future")
        await settle()
        await node.apply(NOTE)
        await task
    del task
    await settle()
    gc.collect()
    assert [future() for future in futures] == [None] * 3


async def test_a_wall_clock_that_differs_is_logged_once_with_the_name_of_its_node(node, caplog):
    for peer in ("n2", "n3", "n2"):
        await node.deliver(peer, node_report={"wall_ms": 10**9, "clock_periods": [{}]})
    assert [one.peer for one in caplog.records if "wall clock" in one.message] == ["n2", "n3"]


async def test_an_exception_in_a_tick_ends_the_sleep():
    wake = Wakeup(lambda: 1, Mock(side_effect=OSError("the disk is gone")))
    with pytest.raises(OSError, match="the disk is gone"):
        await asyncio.wait_for(wake.sleep(60_000), 10)
