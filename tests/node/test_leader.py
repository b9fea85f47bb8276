"""What a leader proposes in each phase, and when."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from coord.api.v1.types_pb2 import Diagnostics
from coord.core import commands as c
from coord.core import receipts
from coord.core.events import Ended, Opened, Renewed
from coord.core.fsm import transfers
from coord.core.leases import LeaseClock
from coord.core.levels import (
    FAILSAFE_LEVEL,
    FEATURE_LEVEL,
    MIN_LEVEL,
    RECORDED_LEVEL,
    SERVING_LEVEL,
)
from coord.core.planning.planner import REPORT_DELAY_MS
from coord.core.planning.ranking import DEGRADED, FAILED, NO_REPORT, ProbeResult, Report
from coord.core.serving import slot_state
from coord.core.state import Cause, Group, GroupSpec, Opening, State
from coord.engine.interface import PeerStatus
from coord.errors import InvalidArgument, NotLeader, TooMuch
from coord.node.cluster_clock import ClusterClock
from coord.node.heartbeats import URGENT_MS, HeartbeatBuffer
from coord.node.interface import SessionFacts
from coord.node.leader import leadership as module
from coord.node.leader.bootstrap import LEVEL_WAIT_MS
from coord.node.leader.leadership import COLLECT_MS, LeaderPhase
from coord.node.leader.proposer import RETRY_MS, LeaderOutput
from coord.node.leader.role import Leader
from coord.node.leader.rollback_check import RECONNECT_MS
from coord.node.receipts import REQUEST_ID
from coord.store.v1.peer_pb2 import Beats, Held
from coord.wire.commands import encode_command
from tests.support.node.scripted import RAFT_TERM, SETTINGS, Log, ScriptedEngine

WALL_MS, WINDOW_MS = 1_700_000, 50
FIRST_BARRIER = c.Barrier(tokens=(RAFT_TERM,))
NOTE = c.AddAuditEntry(request_id="r")
PLAIN, FAILSAFE = Group(name="p"), Group(name="f", spec=GroupSpec(failsafe_ms=9000))


class Node(Log):
    def __init__(self, groups=(), uid="", settings=SETTINGS, **spec):
        self.engine, self.leases, self.now_ms = ScriptedEngine(), LeaseClock(0), 10_000
        clock = ClusterClock("n1", SimpleNamespace(engine_s=lambda: 0, wall_ms=lambda: WALL_MS))
        self.leader = Leader(
            self.engine,
            self.leases,
            settings,
            groups,
            clock,
            lambda state, due: set(dict(due)),
            uid,
        )
        super().__init__(**spec)

    def below_level(self, level):
        """As in a later release, whose minimum is below that level."""
        self.state.feature_level = self.leader.context.levels.min_level = level - 1

    def observe(self, events):
        for event in events:
            match event:
                case Opened(s):
                    self.leases.opened(s.handle, s.opened_index, self.leases.now_ms, s.ttl_ms, 0)
                case Renewed(index, handles):
                    self.leases.renewed(handles, index, self.leases.now_ms)
                case Ended(session):
                    self.leases.ended(session.handle)
        self.leader.observe(self.state, events, self.now_ms)

    def update(self):
        return self.leader.update_phase(self.engine.role, self.state, self.now_ms)

    def step(self, after_ms=0):
        """Returns what the leader proposes."""
        self.now_ms += after_ms
        self.leases.now_ms += after_ms
        assert self.update() == []
        self.leader.propose_due(self.state, self.now_ms)
        return self.engine.proposed()

    def reach(self, phase):
        self.engine.lead()
        self.update()
        if phase >= LeaderPhase.COLLECTING:
            self.update()
        if phase >= LeaderPhase.COMMITTING:
            self.held("n2")
            self.held("n3")
            assert self.step() == [FIRST_BARRIER]
        if phase >= LeaderPhase.ACTIVE:
            self.apply(FIRST_BARRIER)
        assert self.leader.phase is phase
        return self

    def held(self, peer, round=RAFT_TERM, **beats):
        self.leader.handle_held(peer, Held(round=round, beats=beats), self.state, self.now_ms)

    def beats(self, **fields):
        self.leader.add_heartbeats("n2", Beats(**fields), self.state, self.now_ms)

    def report(self, session, sequence=1, progress=-1, **fields):
        report = {"sequence": sequence, "progress": progress, **fields}
        self.beats(reports=[{"handle": session.handle, "report": report}])

    def request(self, command=NOTE):
        self.leader.add_request("n2", "r", encode_command(command))

    @property
    def due_in_ms(self):
        return self.leader.due_in_ms(self.now_ms)

    @property
    def output(self):
        """What `take_output` would return."""
        return self.leader.context.proposer.output

    @property
    def declined(self):
        return [(origin, id_, type(error)) for origin, id_, error in self.output.declined]


def active(**spec):
    """An active leader with nothing to do, a primary with handle 1 and a standby."""
    node = Node(**spec).reach(LeaderPhase.ACTIVE)
    node.primary, node.standby = node.grant(node.join("a")), node.join("b")
    assert node.step() == []
    return node


# ---- taking office ----


def test_a_follower_keeps_nothing_for_a_later_term():
    node = Node()
    node.beats(handles=[1], sequences=[1])
    node.leader.add_barriers(None, [5])
    node.request()
    assert (node.step(), node.due_in_ms) == ([], None)
    assert node.declined == [("n2", "r", NotLeader)]
    assert node.reach(LeaderPhase.ACTIVE).step(1000) == []


def test_a_new_leader_asks_connected_peers_and_waits_for_its_first_entry():
    node = Node()
    node.engine.peers += (PeerStatus("n4", False),)
    node.engine.lead(noop_index=0)
    assert node.update() == ["n2", "n3"]
    for noop_index, phase in (
        (0, LeaderPhase.CATCHING_UP),
        (2, LeaderPhase.CATCHING_UP),
        (1, LeaderPhase.COLLECTING),
    ):
        node.engine.lead(noop_index=noop_index)
        assert (node.step(), node.leader.phase) == ([], phase)
    assert node.leader.view(node.state).noop_index == 1


def test_it_waits_only_for_peers_that_follow_it_and_have_not_answered():
    node = Node()
    node.engine.peers += (PeerStatus("n4", False, 1), PeerStatus("n5", True, 0))
    node.reach(LeaderPhase.CATCHING_UP).held("n2")
    node.update()
    node.held("n3", round=RAFT_TERM - 1, handles=[2], sequences=[2])
    assert (node.step(), node.due_in_ms) == ([], COLLECT_MS)
    node.held("n3", handles=[1], sequences=[4])
    assert node.due_in_ms == 0
    assert node.step() == [c.Renew(handles=(1,), sequences=(4,)), FIRST_BARRIER]


def test_it_expires_nothing_and_serves_no_request_until_its_barrier_is_applied():
    node = Node()
    node.grant(node.join("a"))
    node.leases.now_ms += 9000
    node.reach(LeaderPhase.COLLECTING).request()
    assert node.step(COLLECT_MS - 1) == []
    assert node.step(1) == [FIRST_BARRIER]
    node.apply(c.Barrier(tokens=(RAFT_TERM - 1,)))
    assert (node.step(RETRY_MS - 1), node.due_in_ms) == ([], 1)
    assert node.step(1) == [FIRST_BARRIER]
    node.apply(FIRST_BARRIER)
    assert node.due_in_ms == 0
    request, expiry = node.step()
    assert (request, expiry.endings[0].cause) == (NOTE, Cause.EXPIRED)
    assert f"raft term {RAFT_TERM}" in node.output.decisions[0]
    assert "g/a sent no heartbeat" in node.output.decisions[1]


@pytest.mark.parametrize(
    "part",
    [
        {"by_session_id": [{"session_id": b"a", "sequence": 3}]},
        {"reports": [{"handle": 1, "report": {"health": FAILED}}]},
    ],
)
def test_while_it_catches_up_it_renews_at_once_and_keeps_what_needs_the_state(part):
    node = Node().reach(LeaderPhase.CATCHING_UP)
    node.engine.lead(noop_index=2)
    node.beats(handles=[9], sequences=[1], **part)
    assert node.due_in_ms == 0
    assert node.step() == [c.Renew(handles=(9,), sequences=(1,))]
    node.join("a")
    renewals = [c.Renew(handles=(1,), sequences=(3,))] if "by_session_id" in part else []
    assert node.step() == [*renewals, FIRST_BARRIER]
    assert node.leader.has_report(1) == ("reports" in part)


@pytest.mark.parametrize("elected_again", [False, True])
def test_a_new_term_starts_without_the_state_of_the_last(elected_again):
    node = active(start_grace_ms=500)
    node.report(node.primary, progress=5)
    node.leader.record_probe(node.state, 1, ProbeResult(False, "refused"))
    node.beats(handles=[1], sequences=[1])
    node.leader.add_barriers(None, [5])
    node.request()
    node.engine.lead(RAFT_TERM + 1) if elected_again else node.engine.follow("n2")
    node.update()
    assert node.leader.phase is (
        LeaderPhase.CATCHING_UP if elected_again else LeaderPhase.FOLLOWING
    )
    assert node.declined == [("n2", "r", NotLeader)]
    assert (node.due_in_ms, node.leader.reports) == (None, {})
    assert node.reach(LeaderPhase.ACTIVE).step(WINDOW_MS) == []
    view = node.leader.view(node.state)
    assert not any((view.reports, view.probes, view.reported, view.opened_ms, view.owner_progress))


def test_calls_that_outlast_a_leadership_leave_nothing_behind():
    node = active()
    before = node.leader.facts(2)
    node.engine.follow("n2")
    node.update()
    node.leader.record_probe(node.state, 2, ProbeResult(False, "refused"))
    node.leader.await_promotable(2)
    node.held("n2", handles=[2], sequences=[1])
    assert node.leader.facts(2) == before
    for query in (lambda: node.leader.view(node.state), lambda: node.leader.router_reports):
        with pytest.raises(NotLeader):
            query()
    assert node.reach(LeaderPhase.ACTIVE).step(WINDOW_MS) == []


# ---- bootstrap and feature level ----


def test_an_empty_cluster_is_founded_before_anything_else():
    node = Node()
    node.state = State(applied=1)
    found = c.InitCluster(settings=SETTINGS, at_ms=WALL_MS)
    assert node.reach(LeaderPhase.CATCHING_UP).step() == [found]
    assert (node.step(RETRY_MS - 1), node.due_in_ms) == ([], 1)
    assert node.step(1) == [found]
    node.apply(found)
    node.apply(*node.step())
    assert node.state.feature_level == MIN_LEVEL
    node.held("n2")
    node.held("n3")
    assert node.step() == [FIRST_BARRIER]


@pytest.mark.parametrize("in_time", [False, True])
def test_a_configured_failsafe_group_waits_for_its_feature_level(in_time):
    node = Node((PLAIN, FAILSAFE))
    node.below_level(FAILSAFE_LEVEL)
    [found] = node.reach(LeaderPhase.CATCHING_UP).step()
    assert found.groups == (PLAIN,)
    node.apply(found)
    assert (node.step(), node.due_in_ms) == ([], None)
    assert (node.step(LEVEL_WAIT_MS - 1), node.leader.phase) == ([], LeaderPhase.CATCHING_UP)
    if not in_time:
        assert (node.step(1), node.leader.phase) == ([], LeaderPhase.COLLECTING)
        assert "group 'f' uses failsafe mode" in node.output.decisions[0]
        node.apply(*node.step(COLLECT_MS))
    node.leader.context.levels.peer_levels = {"n2": FAILSAFE_LEVEL, "n3": FAILSAFE_LEVEL}
    assert node.step() == [c.RaiseLevel(level=FAILSAFE_LEVEL)]
    node.apply(c.RaiseLevel(level=FAILSAFE_LEVEL))
    [found] = node.step()
    assert found.groups == (FAILSAFE,)
    node.apply(found)
    assert node.step() == []


@pytest.mark.parametrize("in_time", [False, True])
def test_a_cluster_is_founded_with_a_later_setting_only_at_its_feature_level(in_time):
    later = replace(SETTINGS, ancestors=("old",))
    node = Node(settings=later)
    node.state = State(applied=1)
    node.below_level(FAILSAFE_LEVEL)
    assert node.reach(LeaderPhase.CATCHING_UP).step(LEVEL_WAIT_MS - 1) == []
    if in_time:
        node.leader.context.levels.peer_levels = {"n2": FEATURE_LEVEL, "n3": FEATURE_LEVEL}
        node.apply(*node.step())
    assert node.step(1) == [c.InitCluster(settings=later if in_time else SETTINGS, at_ms=WALL_MS)]


@pytest.mark.parametrize("stored", [0, MIN_LEVEL - 1])
def test_a_leader_records_the_minimum_level_before_it_serves_although_a_node_is_absent(stored):
    node = Node()
    node.state.feature_level = stored
    node.join("a")
    node.reach(LeaderPhase.CATCHING_UP).request()
    raised = c.RaiseLevel(level=MIN_LEVEL)
    assert [node.step(ms) for ms in (0, 2 * LEVEL_WAIT_MS)] == [[raised], [raised]]
    assert node.leader.phase is LeaderPhase.CATCHING_UP
    node.apply(raised)
    node.step()
    assert node.leader.phase is LeaderPhase.COLLECTING


def test_a_cluster_with_sessions_does_not_wait_for_a_feature_level():
    node = Node((FAILSAFE,))
    node.below_level(FAILSAFE_LEVEL)
    node.join("a")
    assert node.reach(LeaderPhase.COLLECTING).due_in_ms == COLLECT_MS


@pytest.mark.parametrize(
    ("present", "peer", "raised"),
    [
        (0, None, None),
        (0, RECORDED_LEVEL, RECORDED_LEVEL),
        (RECORDED_LEVEL, RECORDED_LEVEL, None),
        (0, FEATURE_LEVEL + 1, FEATURE_LEVEL),
    ],
)
def test_the_feature_level_is_raised_to_what_every_node_supports(present, peer, raised):
    node = active()
    node.below_level(present + 1)
    node.leader.context.levels.peer_levels = {"n2": FEATURE_LEVEL + 1} | (
        {"n3": peer} if peer else {}
    )
    expected = [c.RaiseLevel(level=raised)] if raised else []
    assert [node.step(ms) for ms in (0, RETRY_MS - 1, 1)] == [expected, [], expected]


def test_a_cluster_without_a_uid_gets_one_at_its_present_level():
    node = Node(uid="new").reach(LeaderPhase.COLLECTING)
    assert node.step() == [c.RaiseLevel(level=FEATURE_LEVEL, cluster_uid="new")]
    node.state.settings = replace(SETTINGS, cluster_uid="old")
    assert node.step(RETRY_MS) == [FIRST_BARRIER]


def test_a_peer_whose_buffer_comes_late_learns_of_its_unknown_sessions():
    node = active()
    node.held("n3", by_session_id=[{"session_id": b"?", "sequence": 1}])
    assert node.output.unknown_sessions == {"n3": [b"?"]}


# ---- heartbeats ----


@pytest.mark.parametrize("fast", [False, True])
def test_a_batch_is_due_one_window_after_its_first_heartbeat_reached_any_node(fast):
    node, beats = active(), {"handles": [1], "sequences": [4], "waited_ms": 20}
    assert node.due_in_ms == 2000
    if fast:
        assert node.leader.try_add_heartbeats(Beats(**beats), node.now_ms)
    else:
        node.beats(**beats)
    assert (node.step(WINDOW_MS - 21), node.due_in_ms) == ([], 1)
    assert node.step(1) == [c.Renew(handles=(1,), sequences=(4,))]


def test_only_plain_heartbeats_at_an_active_leader_take_the_fast_path():
    node = active()
    for part in ("by_session_id", "reports", "taken"):
        assert not node.leader.try_add_heartbeats(Beats(**{part: [{}]}), 0)
    assert not Node().reach(LeaderPhase.COMMITTING).leader.try_add_heartbeats(Beats(), 0)


def test_a_heartbeat_that_has_arrived_is_proposed_before_the_expiry():
    node = active()
    node.step(1999)
    node.beats(handles=[1], sequences=[4])
    assert node.due_in_ms == 1
    assert [type(command) for command in node.step(1)] == [c.Renew, c.Transfer, c.Transfer]
    assert node.due_in_ms == RETRY_MS


def test_only_an_active_leader_declares_a_session_unknown():
    node = Node().reach(LeaderPhase.COMMITTING)
    node.beats(by_session_id=[{"session_id": b"x"}])
    node.apply(FIRST_BARRIER)
    node.beats(by_session_id=[{"session_id": b"y"}])
    assert node.output.unknown_sessions == {"n2": [b"y"]}


@pytest.mark.parametrize(("identity", "counts"), [("", True), ("svc", True), ("other", False)])
def test_a_heartbeat_by_session_id_counts_only_from_its_owner(identity, counts):
    node = active()
    node.join("c", identity="svc")
    node.beats(by_session_id=[{"session_id": b"c", "sequence": 4, "identity": identity}])
    assert node.step(WINDOW_MS) == [c.Renew(handles=(3,), sequences=(4,))] * counts


def test_a_large_batch_is_split_and_confirms_a_takeover_once(monkeypatch):
    monkeypatch.setattr(module, "RENEW_MAX", 2)
    node = active()
    node.beats(handles=[1, 2, 3], sequences=[4, 5, 6])
    node.step(10)
    node.beats(taken=[{"handle": 9}, {"handle": 1, "term": 2}, *[{"handle": 1, "term": 1}] * 2])
    taken = c.Taken(handle=1, slot=0, term=1, delay_ms=10)
    assert node.step(WINDOW_MS - 10) == [
        c.Renew(handles=(1, 2), sequences=(4, 5), taken=(taken,)),
        c.Renew(handles=(3,), sequences=(6,)),
    ]


@pytest.mark.parametrize(("commit_ms", "delay_ms"), [(0, 1), (30, 30)])
@pytest.mark.parametrize("requested", [False, True])
def test_the_delay_of_a_takeover_counts_from_the_decision(requested, commit_ms, delay_ms):
    node = active()
    if requested:
        node.request(c.Transfer(endings=(c.Ending(handle=1, cause=Cause.CLOSED),)))
    else:
        node.end(node.primary)
    [transfer] = node.step()
    node.now_ms += commit_ms
    node.apply(transfer)
    node.beats(taken=[{"handle": 2, "term": 2}], waited_ms=20)
    assert node.step(WINDOW_MS - 1) == []
    assert node.step(1) == [c.Renew(taken=(c.Taken(handle=2, slot=0, term=2, delay_ms=delay_ms),))]


def test_only_the_latest_grants_wait_for_their_confirmation(monkeypatch):
    monkeypatch.setattr(module, "REQUESTS_MAX", 2)
    node = Node(slots=3).reach(LeaderPhase.ACTIVE)
    session = node.join("a")
    for slot in range(3):
        node.grant(session, slot)
    node.beats(taken=[{"handle": 1, "slot": slot, "term": slot + 1} for slot in range(3)])
    assert [taken.slot for taken in node.step(WINDOW_MS)[0].taken] == [1, 2]


# ---- serving ----


def starting(phase=LeaderPhase.ACTIVE):
    """An earlier leader has granted the slot to a member that reports serving."""
    node = Node()
    node.primary, node.standby = (node.join(name, reports_serving=True) for name in "ab")
    grant = c.Grant(group="g", slot=0, judged_term=0, judged_owner=0, to=1)
    node.apply(c.Transfer(grants=(grant,), at_ms=WALL_MS - 40))
    return node.reach(phase)


def commit(node, after_ms=0):
    """Applies what the leader proposes. Returns the number of entries and the slot's state."""
    commands = node.step(after_ms)
    for command in commands:
        node.apply(command)
    return len(commands), slot_state(node.state.groups["g"].slots[0]).value


def test_a_taken_is_proposed_at_once_also_for_the_grant_of_an_earlier_leader():
    node = starting()
    node.beats(taken=[{"handle": 1, "term": 1}])
    assert node.due_in_ms == 0
    assert commit(node) == (1, "serving")
    assert node.state.history["g"][-1].acknowledged_ms == 40
    node.beats(taken=[{"handle": 1, "term": 1}])
    assert commit(node, WINDOW_MS) == (0, "serving")


def test_a_leader_that_catches_up_commits_no_heartbeat_ahead_of_its_taken():
    node = starting(LeaderPhase.CATCHING_UP)
    node.beats(handles=[1, 2], sequences=[5, 6], taken=[{"handle": 1, "term": 1}])
    node.leader.propose_due(node.state, node.now_ms)
    assert node.engine.proposed() == [c.Renew(handles=(2,), sequences=(6,))]
    [renew] = node.step(URGENT_MS)
    assert (renew.handles, renew.sequences, len(renew.taken)) == ((1,), (5,), 1)


def test_a_large_batch_has_every_taken_before_its_heartbeats(monkeypatch):
    monkeypatch.setattr(module, "TAKEN_PER_ENTRY", 1)
    node = starting()
    node.beats(handles=[1], sequences=[5], taken=[{"handle": 1, "term": 1}] * 2)
    assert [(len(part.taken), part.handles) for part in node.step()] == [(1, ()), (1, (1,))]


def test_the_reason_of_a_start_ends_in_the_entry_that_has_the_taken():
    node = starting()
    for sequence, reason in enumerate(["booting", "", "replaying"]):
        node.report(node.primary, sequence, not_serving=reason)
        assert commit(node, URGENT_MS) == (1, "starting")
    node.report(node.primary, 3)
    node.beats(taken=[{"handle": 1, "term": 1}])
    assert commit(node, URGENT_MS) == (1, "serving")


@pytest.mark.parametrize(
    ("reports_serving", "report", "state"),
    [
        (True, {"health": FAILED}, "failing"),
        (True, {"health": DEGRADED}, "serving"),
        (False, {"health": FAILED}, "serving"),
        (False, {"not_serving": "full"}, "failing"),
        (False, {"health": FAILED, "reports_serving": True}, "failing"),
    ],
)
def test_what_makes_an_owner_failing(reports_serving, report, state):
    node = Node().reach(LeaderPhase.ACTIVE)
    owner = node.grant(node.join("a", reports_serving=reports_serving))
    node.beats(taken=[{"handle": 1, "term": 1}])
    commit(node)
    node.report(owner, **report)
    assert commit(node, URGENT_MS)[1] == state


def test_a_standby_that_does_not_serve_costs_no_entry():
    node = starting()
    node.report(node.standby, not_serving="stopped")
    assert node.step() + node.step(WINDOW_MS) == []


@pytest.mark.parametrize(("reasons", "most"), [(["down", ""], 5), (["try 1", "try 2"], 1)])
def test_an_owner_that_flaps_does_not_flood_the_log_and_its_last_word_counts(reasons, most):
    node, entries = active(lease_ms=60_000), 0
    for sequence in range(150):
        node.report(node.primary, sequence, not_serving=reasons[sequence % 2])
        entries += commit(node, 10)[0]
    assert 1 <= entries <= most
    for _ in range(5):
        commit(node, 500)
    assert node.state.sessions[1].not_serving == reasons[1]


def test_a_report_is_written_again_if_its_entry_is_lost():
    node = active()
    node.report(node.primary, not_serving="full")
    assert len(node.step()) == 1
    assert commit(node, node.due_in_ms) == (1, "failing")


def test_a_new_leader_ends_a_failure_only_for_a_current_report():
    node = active()
    failing = c.Serving(handle=1, not_serving="full")
    node.apply(c.Renew(handles=(1,), sequences=(9,), serving=(failing,)))
    node.report(node.primary, 3)
    assert commit(node, WINDOW_MS) == (0, "failing")
    node.report(node.primary, 9)
    assert commit(node) == (1, "serving")


def test_a_configured_serve_timeout_waits_for_its_feature_level():
    node = Node(groups=(Group(name="t", spec=GroupSpec(serve_timeout_ms=1)),))
    node.below_level(SERVING_LEVEL)
    node.grant(node.join("a"))
    assert node.reach(LeaderPhase.ACTIVE).step() == []
    node.apply(c.RaiseLevel(level=SERVING_LEVEL))
    assert [group.name for group in node.step(RETRY_MS)[0].groups] == ["t"]


# ---- reports ----


def test_only_the_newest_report_of_a_live_session_is_kept():
    node = active()
    assert not node.leader.has_report(2)
    node.report(node.standby, 0)
    assert (node.leader.has_report(2), node.leader.reports) == (True, {})
    for sequence, detail, kept in ((5, "x", "x"), (4, "y", "x"), (5, "z", "z"), (6, "", "")):
        node.report(node.standby, sequence, detail=detail)
        assert node.leader.reports[2].detail == kept
    node.leader.record_probe(node.state, 2, ProbeResult(False, "refused"))
    node.end(node.standby)
    node.report(node.standby, 7, detail="late")
    node.leader.record_probe(node.state, 2, ProbeResult(False, "late"))
    view = node.leader.view(node.state)
    assert not any((view.reports, view.probes, view.reported, node.leader.facts(2)))


@pytest.mark.parametrize(
    ("change", "fitness_changed", "due_in_ms"),
    [
        ({"detail": "other"}, False, 2000),
        ({"health": DEGRADED}, False, 0),
        ({"health": FAILED}, True, 0),
        ({"replication": {"state": 6}}, True, 0),
        ({"progress": 6}, False, REPORT_DELAY_MS),
    ],
)
def test_a_report_wakes_the_planner_if_it_can_change_a_decision(change, fitness_changed, due_in_ms):
    node = active(max_lag=10)
    node.report(node.standby, detail="first")
    assert (node.due_in_ms, node.step(), node.output.fitness_changed) == (0, [], False)
    node.report(node.standby, **change)
    assert (node.output.fitness_changed, node.due_in_ms) == (fitness_changed, due_in_ms)


def test_the_output_is_returned_once():
    node = active()
    node.report(node.standby, health=FAILED)
    output = node.leader.take_output()
    assert (output.fitness_changed, bool(output.decisions)) == (True, True)
    assert node.leader.take_output() == LeaderOutput()


def test_facts_combine_report_probe_and_lease():
    node = active()
    node.report(node.standby, progress=5)
    node.leader.record_probe(node.state, 2, ProbeResult(False, "refused"))
    assert node.leader.facts(1) == SessionFacts(
        report=NO_REPORT, silent_ms=0, lease_left_ms=2000, probe=""
    )
    node.step(300)
    assert node.leader.facts(2) == SessionFacts(
        report=Report(progress=5), silent_ms=300, lease_left_ms=1700, probe="refused"
    )
    view = node.leader.view(node.state)
    assert (view.wall_ms, view.probes[2].detail, list(view.reported)) == (WALL_MS, "refused", [2])


@pytest.mark.parametrize("trigger", ["heartbeat", "request", "expiry"])
def test_the_progress_of_an_owner_is_logged_before_its_session_can_end(trigger):
    node = active(max_lag=10)
    node.report(node.primary, progress=5)
    assert node.step() == []
    if trigger == "heartbeat":
        node.beats(handles=[1], sequences=[1])
    elif trigger == "request":
        node.request()
    first = node.step(2000 if trigger == "expiry" else WINDOW_MS)[0]
    assert first.progress == (c.Progress(handle=1, progress=5),)
    assert node.leader.view(node.state).owner_progress == {"g": 5}


@pytest.mark.parametrize("change", ["setting", "owner"])
def test_progress_that_was_reported_earlier_is_logged_once_it_matters(change):
    node = active(max_lag=0 if change == "setting" else 10)
    session = node.standby if change == "owner" else node.primary
    node.report(session, progress=5)
    node.request()
    assert node.step() == [NOTE]
    if change == "setting":
        node.apply(c.PutGroup(request_id="", name="g", spec=GroupSpec(max_lag=10), generation=1))
    else:
        node.end(node.primary)
        node.grant(session)
    node.request()
    assert node.step() == [c.Renew(progress=(c.Progress(handle=session.handle, progress=5),)), NOTE]


def test_a_new_group_does_not_inherit_the_progress_of_a_deleted_one():
    node = active(start_grace_ms=500)
    assert node.leader.view(node.state).opened_ms == {1: 0, 2: 0}
    node.report(node.primary, progress=5)
    node.request()
    node.step()
    node.apply(c.DeleteGroup(request_id="", name="g"))
    node.end(node.primary)
    node.end(node.standby)
    view = node.leader.view(node.state)
    assert (view.owner_progress, view.opened_ms) == ({}, {})


def test_the_view_has_the_timers_of_the_planner():
    node = active()
    node.step(30)
    node.end(node.primary)
    view = node.leader.view(node.state)
    assert (view.vacant_ms, view.opened_ms) == ({("g", 0): 30}, {})
    assert view.former_since_ms is node.leader.context.former_waits.since_ms


# ---- requests ----


def test_barriers_are_proposed_together_and_once():
    node = active()
    node.leader.add_barriers(None, [5])
    node.leader.add_barriers(None, [6])
    assert node.due_in_ms == 0
    assert (node.step(), node.step()) == ([c.Barrier(tokens=(5, 6))], [])


@pytest.mark.parametrize(("until_ms", "moved_ms"), [(0, 0), (800, WALL_MS + 300)])
def test_a_pause_keeps_its_length_and_starts_at_the_leaders_time(until_ms, moved_ms):
    node = active()
    pause = c.SetPause(request_id="r", group="g", paused=True, at_ms=500, until_ms=until_ms)
    node.request(pause)
    assert node.step() == [replace(pause, at_ms=WALL_MS, until_ms=moved_ms)]


def test_requests_that_cannot_be_proposed_are_declined(monkeypatch):
    monkeypatch.setattr(module, "REQUESTS_MAX", 2)
    node = active()
    node.leader.add_request(None, "garbage", b"\xff")
    node.request()
    node.leader.add_request("n3", "third", b"")
    node.leader.add_barriers(None, [5])
    node.engine.refusal = TooMuch("the disk is full")
    assert node.step() == []
    assert node.declined == [
        ("n3", "third", TooMuch),
        (None, "garbage", InvalidArgument),
        ("n2", "r", TooMuch),
    ]
    texts = ("2 requests", "cannot decode", "disk is full")
    assert all(
        text in one[2].message for text, one in zip(texts, node.output.declined, strict=True)
    )
    assert node.output.decisions[-1] == "a Barrier could not be proposed: the disk is full"


@pytest.mark.parametrize("requested", [False, True])
def test_a_transfer_of_many_slots_is_proposed_in_parts(monkeypatch, requested):
    monkeypatch.setattr(transfers, "GRANTS_PER_ENTRY", 2)
    node = Node(slots=5).reach(LeaderPhase.ACTIVE)
    node.join("a")
    parts = node.step()
    if requested:
        for part in parts:
            node.apply(part)
        node.join("b")
        node.request(c.Transfer(endings=(c.Ending(handle=1, cause=Cause.CLOSED),)))
        parts = node.step()[:3]
    assert [len(part.grants) for part in parts] == [2, 2, 1]
    assert {part.at_ms for part in parts} == {WALL_MS}
    for part in parts:
        node.apply(part)
    assert {slot.last_member for slot in node.state.groups["g"].slots} == {"ab"[requested]}
    continuation = node.state.history["g"][-1]
    assert (continuation.cause, bool(continuation.evidence)) == (Cause.VACANT, True)


def test_a_leader_keeps_the_newest_diagnostics_while_heartbeats_have_none():
    def encoded(warning):
        return Diagnostics(warnings=[warning]).SerializeToString()

    node = active()
    node.report(node.standby, sequence=2, diagnostics=encoded("new"))
    node.report(node.standby, sequence=1, diagnostics=encoded("old"))
    node.report(node.standby, sequence=3, progress=5)
    assert node.leader.facts(2).diagnostics.warnings == ["new"]
    lagging = HeartbeatBuffer()  # Of a node that does not know the session yet.
    lagging.add_unknown(node.standby.id, 4, "", encoded("newer"))
    node.leader.add_heartbeats("n2", lagging.take(0), node.state, node.now_ms)
    assert node.leader.facts(2).diagnostics.warnings == ["newer"]


# ---- after a restart of all nodes ----


@pytest.mark.parametrize("has_followed", [False, True])
def test_only_the_first_leader_after_a_start_lets_receipts_overtake_newcomers(has_followed):
    node = Node()
    node.apply(c.RaiseLevel(level=FEATURE_LEVEL, receipt_key=b"key"))
    if has_followed:
        node.leader.update_phase(SimpleNamespace(is_leader=False, leader="n2"), node.state, 0)
    node.reach(LeaderPhase.ACTIVE)
    newcomer = c.Open(request_id="r", opening=Opening(id=b"x", group="g", member="x"))
    node.request(newcomer)
    if has_followed:
        assert node.step() == [newcomer]
        return
    assert (node.step(), node.due_in_ms) == ([], RECONNECT_MS)
    lost = receipts.issue(replace(node.state, highest_term=5))
    node.leader.add_request("n2", REQUEST_ID, receipts.issue(node.state))
    node.leader.add_request("n3", REQUEST_ID, lost)
    check = c.CheckReceipt(receipt=lost, at_ms=WALL_MS)
    assert node.step(RECONNECT_MS) == [check, newcomer]


def test_a_second_election_does_not_shorten_the_wait_for_receipts():
    node = Node()
    node.apply(c.RaiseLevel(level=FEATURE_LEVEL, receipt_key=b"key"))
    node.reach(LeaderPhase.ACTIVE).engine.follow("n2")
    node.step(100)
    newcomer = c.Open(request_id="r", opening=Opening(id=b"x", group="g", member="x"))
    node.reach(LeaderPhase.ACTIVE).request(newcomer)
    assert (node.step(RECONNECT_MS - 101), node.step(1)) == ([], [newcomer])
