"""Single steps of one replica: where its input goes, and what applying an entry sets in motion."""

from dataclasses import replace
from unittest.mock import Mock, call

import pytest

from coord.core import commands as c
from coord.core.events import Answered
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node as Peer
from coord.core.nodes import initial_roster
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.state import Cause, Opening, State
from coord.engine.interface import RaftEntry, StateSnapshot
from coord.errors import (
    BrokenInvariant,
    ConfigError,
    Conflict,
    OutcomeUnknown,
    StorageError,
    Unavailable,
)
from coord.node import replica as module
from coord.node import snapshots
from coord.node.batch_window import CONCURRENT_MIN, GAP_MS
from coord.node.heartbeats import TAKEN_MAX
from coord.node.leader_link import MIN_RESEND_MS
from coord.node.pending import RESEND_MS
from coord.node.replica import CHECKPOINT_MAX_AGE, CHECKPOINT_TOKEN, IDLE_STEP_MS
from coord.store.v1.peer_pb2 import Envelope, NodeMessage, NodeReport
from coord.wire.commands import encode_command
from coord.wire.states import encode_state
from tests.support.node.scripted import RAFT_TERM, SETTINGS
from tests.support.node.stepped import ENCODED, NOTE, Node, snapshot_of


@pytest.fixture
def node():
    return Node()


# ---- loading and applying ----


def test_a_snapshot_restarts_every_lease_and_answers_the_requests_that_it_covers(node):
    for request_id in "rs":
        node.replica.submit(request_id, ENCODED)
    node.log.end(node.log.state.sessions[1])
    node.log.state.settings = replace(SETTINGS, drift_ppm=5000)
    node.log.join("b")
    node.log.apply(c.Renew(handles=(2,), sequences=(9,)))
    node.log.apply(NOTE)
    state, leases = node.log.state, node.replica.leases
    effects = node.step(40, install=snapshot_of(state))
    assert (effects.installed, effects.events) == (True, [Answered("r", state.requests["r"])])
    assert (node.replica.state, node.replica.snapshots.index) == (state, state.applied)
    assert (leases.silent_ms(1), leases.left_ms(2)) == (-1, 2010)
    assert [node_message.forward.request_id for _, node_message in node.sent(RESEND_MS)] == ["s"]
    assert ("limit_backoff", 2010) in node.engine.calls
    leases.now_ms += 2010
    assert leases.due() == [(2, state.applied - 1)]


@pytest.mark.parametrize(
    ("payload", "error", "text"),
    [
        (b"\xff", StorageError, "index 9 cannot be read"),
        (encode_state(State(feature_level=FEATURE_LEVEL + 1)), ConfigError, "upgrade this node"),
        (encode_state(State(settings=replace(SETTINGS, cluster_id="x"))), ConfigError, "'x'"),
    ],
    ids=["damaged", "newer", "foreign"],
)
def test_a_snapshot_that_this_node_cannot_use_stops_it(node, payload, error, text):
    with pytest.raises(error, match=text):
        node.step(install=StateSnapshot(9, RAFT_TERM, payload))


@pytest.mark.parametrize(
    ("index", "command", "error", "text"),
    [
        (3, ENCODED, BrokenInvariant, "last applied entry is 3"),
        (5, ENCODED, BrokenInvariant, "last applied entry is 3"),
        (4, b"\xff", BrokenInvariant, "cannot be decoded"),
        (4, encode_command(c.RaiseLevel(level=FEATURE_LEVEL + 1)), ConfigError, "feature level"),
    ],
    ids=["repeated", "gap", "unknown", "newer"],
)
def test_an_entry_that_this_node_cannot_apply_stops_it(node, index, command, error, text):
    with pytest.raises(error, match=text):
        node.step(committed=[RaftEntry(index, RAFT_TERM, command)])


def test_a_node_stops_when_its_log_founds_another_cluster(node):
    node.step(install=snapshot_of(State()))
    with pytest.raises(ConfigError, match="'x'"):
        node.commit(c.InitCluster(settings=replace(SETTINGS, cluster_id="x")))


@pytest.mark.parametrize(("raft_term", "silent_ms"), [(RAFT_TERM, 30), (RAFT_TERM - 1, 0)])
def test_a_lease_counts_from_the_arrival_of_the_committed_entry(node, raft_term, silent_ms):
    node.step(10, appended=[(4, raft_term), (5, raft_term)])
    node.step(install=node.engine.snapshot)
    opening = Opening(id=b"b", group="g", member="b")
    renew = c.Renew(handles=(1,), sequences=(1,))
    node.commit(renew, c.Open(request_id="", opening=opening), after_ms=30)
    leases = node.replica.leases
    assert [leases.silent_ms(1), leases.silent_ms(2)] == [silent_ms] * 2
    node.replica.heartbeat(b"a", 2, NO_REPORT, ())
    assert node.due_in_ms == 38 - silent_ms, "shortly before the next entry"
    leases.now_ms += 2000
    assert leases.due() == [(1, 4), (2, 5)]


@pytest.mark.parametrize("age", [CHECKPOINT_MAX_AGE, CHECKPOINT_MAX_AGE + 1])
def test_a_recent_checkpoint_yields_the_state_at_its_entry(node, age):
    assert node.commit(c.Barrier(tokens=(5,))).checkpoint is None
    node.engine.commit_index = 5 + age
    checkpoint = node.commit(c.Barrier(tokens=(CHECKPOINT_TOKEN,)), NOTE).checkpoint
    assert (checkpoint and checkpoint.applied) == (5 if age == CHECKPOINT_MAX_AGE else None)


def test_one_snapshot_is_written_at_a_time_and_the_log_is_compacted_only_after_it(monkeypatch):
    monkeypatch.setattr(snapshots, "SNAPSHOT_RETRY_MS", 0)
    node = Node(snapshot_every=2)
    assert node.commit(NOTE).snapshot_job is None
    job = node.commit(NOTE).snapshot_job
    assert node.commit(NOTE).snapshot_job is None
    assert (job.index, job.raft_term, job.state.applied) == (5, RAFT_TERM, 5)
    node.replica.snapshots.on_failed()
    assert node.commit(NOTE, NOTE, NOTE).snapshot_job.index == 9
    node.replica.snapshots.on_saved(9)
    assert [one for one in node.engine.calls if one[0] == "compact"] == [("compact", 9)]
    assert [bool(node.commit(NOTE).snapshot_job) for _ in range(2)] == [False, True]


def test_the_bytes_since_the_last_snapshot_trigger_the_next(node, monkeypatch):
    for size in (2 * len(ENCODED), len(ENCODED) + 1):
        monkeypatch.setattr(snapshots, "SNAPSHOT_BYTES", size)
        assert [bool(node.commit(NOTE).snapshot_job) for _ in range(2)] == [False, True]
        node.replica.snapshots.on_saved(node.replica.state.applied)


# ---- a follower ----


def test_heartbeats_are_forwarded_together_when_they_are_due(node):
    assert node.replica.heartbeat(b"a", 4, Report(health=2), [(0, 1)])
    assert (node.sent(24), node.due_in_ms, node.replica.taken_capacity) == ([], 1, TAKEN_MAX - 1)
    assert not node.replica.heartbeat(b"x", 5, NO_REPORT, ())
    [(peer, node_message)] = node.sent(1)
    beats = node_message.beats
    assert (peer, beats.sequences, beats.waited_ms, len(beats.taken)) == ("n2", [4], 25, 1)
    assert (beats.by_session_id[0].sequence, beats.by_session_id[0].identity) == (5, "")
    assert beats.reports[0].report.health == 2


@pytest.mark.parametrize("asked", [False, True])
@pytest.mark.parametrize(
    ("age_ms", "applied", "repeated"),
    [
        (666, NOTE, [4]),
        (667, NOTE, []),
        (0, c.Renew(handles=(1,), sequences=(4,)), []),
        (0, c.Transfer(endings=(c.Ending(handle=1, cause=Cause.CLOSED),)), []),
    ],
)
def test_a_new_leader_gets_what_the_old_one_may_have_lost(node, asked, age_ms, applied, repeated):
    node.replica.heartbeat(b"a", 4, NO_REPORT, ())
    assert node.sent(125)
    node.commit(applied)
    node.receive("n3", ask_held={"round": 8}) if asked else node.engine.follow("n3")
    sent = node.sent(age_ms) + node.sent(100)
    beats = [
        node_message.held.beats if asked else node_message.beats
        for peer, node_message in sent
        if peer == "n3"
    ]
    assert [sequence for one in beats for sequence in one.sequences] == repeated
    assert not asked or sent[0][1].held.round == 8


def test_requests_and_barriers_are_resent_until_they_are_applied(node):
    assert node.replica.submit("r", ENCODED)
    for token in (5, 6):
        node.replica.read_barrier(token)
    node.replica.cancel_barrier(6)
    assert node.due_in_ms == MIN_RESEND_MS
    expected = [
        ("n2", NodeMessage(forward={"request_id": "r", "command": ENCODED})),
        ("n2", NodeMessage(forward={"barriers": [5]})),
    ]
    assert (node.sent(), node.due_in_ms, node.sent(RESEND_MS)) == (expected, RESEND_MS, expected)
    node.commit(NOTE, c.Barrier(tokens=(5,)))
    assert (node.sent(RESEND_MS), node.due_in_ms) == ([], IDLE_STEP_MS)


def test_many_concurrent_requests_wait_for_each_other(node):
    at_once = [node.replica.submit(str(number), ENCODED) for number in range(CONCURRENT_MIN)]
    assert (at_once[-2:], node.sent(), node.due_in_ms) == ([True, False], [], GAP_MS)
    assert len(node.sent(GAP_MS + 0.5)) == CONCURRENT_MIN


@pytest.mark.parametrize("applied", [False, True])
def test_without_a_leader_nothing_is_sent_and_a_request_has_no_new_effect(node, applied):
    node.engine.follow(None)
    node.commit(*[NOTE] * applied)
    node.replica.submit("r", ENCODED)
    node.replica.heartbeat(b"a", 1, NO_REPORT, ())
    assert (node.sent(100), node.due_in_ms) == ([], IDLE_STEP_MS)
    error = node.replica.link.give_up("r")
    assert type(error) is (OutcomeUnknown if applied else Unavailable)
    assert error.facts == ({"request_id": "r"} if applied else {"node": "n1"})


def test_a_decline_reaches_its_caller_once_unless_that_has_given_up(node):
    for request_id in "rs":
        node.replica.submit(request_id, ENCODED)
    node.step()
    for request_id in "rs":
        node.receive(declined={"request_id": request_id, "error": "Conflict", "message": "no"})
    ready = node.replica.step()
    node.replica.link.give_up("s")
    assert node.due_in_ms == 0
    [(request_id, error)] = node.replica.finish(ready).failed
    assert (request_id, type(error), error.message) == ("r", Conflict, "no")
    assert node.step().failed == []


def test_other_messages_are_handed_on_once_and_their_queue_is_bounded(node, monkeypatch):
    monkeypatch.setattr(module, "INBOX_MAX", 3)
    assert not node.replica.has_input
    node.receive(node_report={"feature_level": 4})
    for session in (b"x", b"y", b"z"):
        node.receive(unknown_sessions={"session_ids": [session]})
    assert (node.replica.has_input, node.due_in_ms) == (True, 0)
    first, second = node.step(), node.step()
    assert first.peer_messages == [("n2", NodeMessage(node_report={"feature_level": 4}))]
    assert first.unknown_sessions == [b"x", b"y"]
    assert (second.peer_messages, second.unknown_sessions) == ([], [])
    assert node.replica.leader.context.levels.peer_levels == {"n2": 4}
    for _ in range(2):
        node.replica.disconnected("n2")
    assert (node.replica.leader.context.levels.peer_levels, node.engine.calls[-1]) == (
        {},
        ("disconnected", "n2"),
    )


def test_the_next_tick_is_due_for_the_engine_or_the_lease_clock(node):
    for due_s, tick_in_ms in ((0.5, 0), (1.0495, 50), (9, 100)):
        node.engine.due = due_s
        assert node.replica.tick_in_ms(100) == tick_in_ms


def test_a_tick_reads_the_lease_clock_and_has_the_result_of_the_engine(node):
    before_ms, node.engine.ticked = node.replica.leases.now_ms, None
    node.clock.ms += 90
    assert (node.replica.tick(), node.replica.leases.now_ms) == (None, before_ms + 90)


def test_only_a_node_with_a_leader_and_without_news_waits_long_for_its_next_step(node):
    tick_ms = node.replica.leases.tick_ms()
    node.commit(c.Renew(handles=tuple(node.replica.state.sessions), sequences=(1,)))
    assert node.due_in_ms == IDLE_STEP_MS
    node.commit(NOTE)
    assert node.due_in_ms == tick_ms
    node.step()
    assert node.due_in_ms == IDLE_STEP_MS
    node.engine.follow("n2", lost_s=1)
    assert node.due_in_ms == tick_ms
    node.step()
    node.engine.follow("n2")
    assert node.due_in_ms == tick_ms, "the step measures the outage"


def test_a_leader_keeps_stepping_while_an_expiry_is_not_applied(node):
    node.lead().step()
    assert node.due_in_ms == IDLE_STEP_MS
    while not node.replica.leases.due():
        node.step(100)
    assert 0 <= node.due_in_ms <= node.replica.leases.tick_ms()


def test_a_leader_keeps_stepping_until_its_proposal_of_an_expiry_is_applied(node):
    node.lead().step()
    node.replica.leader.context.check_expiries = lambda state, due: {handle for handle, _ in due}
    for _ in range(22):
        node.step(100)
    assert any(isinstance(one, c.Transfer) for one in node.engine.proposed())
    assert node.due_in_ms <= node.replica.leases.tick_ms()


def test_a_leader_keeps_stepping_in_the_quiet_period_after_a_restore(node):
    node.lead().step()
    node.replica.state.quiet_ms = 5000
    assert node.due_in_ms <= node.replica.leases.tick_ms()


def test_a_leader_records_the_address_that_a_peer_reports():
    node = Node(addresses={"n1": "one:1"}).lead()
    node.replica.observe_report("n2", NodeReport(api="two:1"))
    node.step()
    assert c.SetAddresses(running=("n1=one:1", "n2=two:1"), configured=()) in node.engine.proposed()


def test_the_engine_learns_of_a_peers_disk_with_or_without_a_step(node):
    node.engine.observe_report = Mock()
    report = NodeReport(disk_grade=1)
    node.replica.observe_report("n2", report)
    node.receive("n3", node_report=report)
    node.step()
    assert node.engine.observe_report.mock_calls == [call("n2", report), call("n3", report)]


def test_a_new_role_needs_a_step_at_once(node):
    node.engine.follow("n3")
    assert node.due_in_ms == 0


@pytest.mark.parametrize(
    ("role", "leads"), [("leader", False), ("leader", True), ("follower", False)]
)
def test_only_a_follower_takes_the_time_of_a_leader(node, role, leads):
    clock = (node.lead() if leads else node).replica.cluster_clock = Mock()
    node.receive(node_report={"role": role})
    node.replica.disconnected("n2")
    from_leader = role == "leader" and not leads
    report = call.receive("n2", NodeReport(role=role), from_leader=from_leader)
    assert clock.mock_calls == [report, call.disconnected("n2")]


def test_the_time_is_compared_among_the_voters_and_only_with_a_leader(node):
    clock = node.replica.cluster_clock = Mock(is_update_due=True)
    node.step()
    node.commit(c.SetNodes(request_id="", roster=initial_roster(["n2"]).with_node(Peer(name="n4"))))
    node.step()
    node.engine.follow("n2", lost_s=1)
    node.step()
    assert clock.mock_calls == [*[call.update({"n1", "n2", "n3"})] * 2, call.update({"n2"})]


def test_an_outage_lasts_from_the_last_contact_until_the_next(node):
    durations = []
    node.replica.leases.outage_ended = durations.append
    for lost_s in (1.0, 99.0):
        node.engine.follow("n2", lost_s)
        node.step(250)
        node.step(250)
        node.engine.follow("n2")
        node.step(250)
    assert durations == [750, 500]
    assert node.replica.leases.grace_until_ms(2000, 0) == 2000, "so is the time before its start"


# ---- a leader ----


def test_a_leader_proposes_its_own_input_and_that_of_its_peers(node):
    node.lead().replica.heartbeat(b"a", 4, NO_REPORT, ())
    assert node.due_in_ms == 50
    node.receive(beats={"handles": [2], "sequences": [5]})
    assert not node.replica.has_input
    node.receive(forward={"request_id": "s", "command": ENCODED, "barriers": [6]})
    node.replica.submit("r", ENCODED)
    node.replica.read_barrier(7)
    assert (node.sent(), node.due_in_ms) == ([], 50)
    assert node.engine.proposed() == [c.Barrier(tokens=(6, 7)), NOTE, NOTE]
    node.step(50)
    assert node.engine.proposed() == [c.Renew(handles=(2, 1), sequences=(5, 4))]


def test_a_leader_returns_what_it_cannot_use_to_the_node_that_sent_it(node):
    node.lead().engine.refusal = Conflict("no")
    node.replica.submit("r", ENCODED)
    node.receive("n3", forward={"request_id": "s", "command": ENCODED})
    effects = node.step()
    assert effects.failed == [("r", node.engine.refusal)]
    declined = {"request_id": "s", "error": "Conflict", "message": "no"}
    assert effects.outbox == [("n3", Envelope(node_message={"declined": declined}))]
    node.replica.heartbeat(b"x", 1, NO_REPORT, ())
    node.receive("n3", beats={"by_session_id": [{"session_id": b"y"}]})
    node.receive(unknown_sessions={"session_ids": [b"w"]})
    effects = node.step()
    assert effects.unknown_sessions == [b"w", b"x"]
    assert effects.outbox == [
        ("n3", Envelope(node_message={"unknown_sessions": {"session_ids": [b"y"]}}))
    ]
    assert node.sent() == []


def test_a_leader_times_a_takeover_from_applying_a_grant_that_it_did_not_decide(node):
    release = c.Release(handle=1, slot=0, term=1)
    grant = c.Grant(group="g", slot=0, judged_term=1, judged_owner=0, to=1)
    node.lead().commit(c.Transfer(releases=(release,)), c.Transfer(grants=(grant,)))
    node.replica.heartbeat(b"a", 1, NO_REPORT, [(0, 2)])
    node.step(250)
    assert node.engine.proposed()[0].taken == (c.Taken(handle=1, slot=0, term=2, delay_ms=250),)
