"""The exact reaction of one engine to appends, replies, snapshots and votes."""

from math import inf
from unittest.mock import Mock

import pytest

from coord.core.commands import SetNodes
from coord.core.nodes import Node, initial_roster
from coord.engine.interface import LeaderStatus, PeerStatus, RaftEntry, RaftRole, StateSnapshot
from coord.engine.raft import progress, sending, snapshot_transfer, stepper, syncobj
from coord.engine.raft.snapshot_transfer import OutgoingSnapshot, SnapshotSender
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.errors import BrokenInvariant, Conflict, TooMuch
from coord.store.v1.peer_pb2 import Append, AppendReply, Raft, VoteReply, VoteRequest
from coord.wire.commands import encode_command
from tests.support.engine.single_engine import SingleEngine

LEARNING = initial_roster(["n1", "n2", "n3"]).with_node(Node(name="n4"))
REPLACED = initial_roster(["n1", "n2", "n3"]).with_node(Node(name="n1"))


def set_nodes(roster):
    return encode_command(SetNodes(request_id="", roster=roster))


def sent(ready, kind, to="n2"):
    return [getattr(one, kind) for peer, one in ready.outbox if peer == to and one.HasField(kind)]


class Leader(SingleEngine):
    """Leads in term 2. Its log is 1, the entry 2 of term 1 and the no-op 3."""

    def __init__(self, **settings):
        super().__init__(**settings)
        self.append("n2", 1, (1, 0), 1)
        self.sequences = {}
        assert self.become_leader() == 2

    def step(self, after_s=0.001):
        ready = super().step(after_s)
        for peer, message in ready.outbox:
            if (kind := message.WhichOneof("kind")) in ("append", "snapshot_chunk"):
                self.sequences[peer] = getattr(message, kind).sequence
        return ready

    def reply(self, peer="n2", raft_term=2, **fields):
        """Answers the last message to the peer."""
        fields.setdefault("sequence", self.sequences.get(peer, 0))
        return self.deliver(peer, raft_term, append_reply=AppendReply(**fields))

    def ack(self, index, peer="n2"):
        return self.reply(peer, success=True, next_index=index + 1)

    def commit(self, *commands):
        for command in commands:
            self.engine.propose(command)
        self.step()
        return self.ack(self.engine.status().last_index)

    def compact(self, payload=b"state"):
        index = self.engine.status().commit_index
        self.engine.save(StateSnapshot(index, 2, payload))
        self.engine.compact(index)
        self.step()


@pytest.fixture
def leader():
    return Leader()


@pytest.fixture
def follower():
    """Follows n2 in term 2. Its log is 1, 2 of term 1 and 3 of term 2; 2 is committed."""
    follower = SingleEngine()
    follower.append("n2", 2, (1, 0), 1, 2, commit=2)
    return follower


# ---- a leader ----


def test_proposals_are_placed_sent_and_committed_with_the_first_ack(leader):
    assert [leader.engine.propose(command) for command in (b"a", b"b")] == [1, 2]
    assert (leader.engine.has_input, leader.engine.due_s()) == (True, leader.now_s)
    ready = leader.step()
    assert (ready.placed, ready.appended) == ([(1, 4, 2), (2, 5, 2)], [(4, 2), (5, 2)])
    assert (ready.dropped, leader.engine.has_input) == ([], False)
    assert leader.engine.log_tail(3).entries == [RaftEntry(4, 2, b"a"), RaftEntry(5, 2, b"b")]
    ready = leader.ack(4)
    assert ready.committed == [
        RaftEntry(2, 1, b"entry"),
        RaftEntry(3, 2, b""),
        RaftEntry(4, 2, b"a"),
    ]
    assert sent(ready, "append") == [
        Append(previous_index=5, previous_term=2, commit_index=4, acked_index=4, sequence=3)
    ]
    assert leader.step().outbox == []
    assert leader.engine.leadership() == LeaderStatus(True, "n1", 2, 3, True, inf)


def test_the_status_of_a_leader_names_each_peers_progress(leader):
    elected_s = leader.engine.status().peers[1].last_contact_s
    leader.engine.propose(b"a")
    leader.step()
    sent_s = leader.now_s
    leader.engine.disconnected("n3")
    leader.ack(3)
    status = leader.engine.status()
    assert status.peers == (
        PeerStatus("n2", True, 3, pytest.approx(sent_s, abs=1e-4)),
        PeerStatus("n3", False, 0, elected_s),
    )
    assert (status.first_index, status.commit_index, status.last_index) == (1, 3, 4)
    assert (status.leader, status.noop_index, status.elections, status.quorum) == ("n1", 3, 1, True)
    assert (status.election_backoff_ms, status.sync_ms, status.journal_bytes > 0) == (0, 0, True)
    leader.now_s = sent_s + 0.199
    assert leader.engine.status().quorum
    leader.now_s = sent_s + 0.201
    assert not leader.engine.status().quorum


@pytest.mark.parametrize(("conflict_term", "previous"), [(1, 2), (0, 1)])
def test_a_rejection_rewinds_once_to_the_last_possible_match(leader, conflict_term, previous):
    assert leader.reply(next_index=2).outbox == []
    rejection = {"reset": True, "next_index": 3, "conflict_term": conflict_term, "sequence": 1}
    [append] = sent(leader.reply(**rejection), "append")
    assert (append.previous_index, append.entries[-1].index) == (previous, 3)
    assert leader.reply(**rejection).outbox == []


@pytest.mark.parametrize(("peer", "resumes_after"), [("n2", 3), ("n3", 4)])
def test_a_new_connection_resumes_after_the_last_acknowledged_entry(leader, peer, resumes_after):
    leader.ack(3)
    leader.engine.propose(b"a")
    leader.step()
    leader.engine.disconnected(peer)
    assert sent(leader.step(), "append", peer) == []
    leader.engine.connected(peer)
    assert sent(leader.step(), "append", peer)[0].previous_index == resumes_after


def test_a_follower_at_its_limit_gets_heartbeats_until_it_replies(leader, monkeypatch):
    monkeypatch.setattr(progress, "IN_FLIGHT_BYTES", 100)
    monkeypatch.setattr(sending, "BATCH_ENTRIES", 1)
    leader.ack(3)
    for _ in range(3):
        leader.engine.propose(b"x" * 50)
    assert [len(append.entries) for append in sent(leader.step(), "append")] == [1, 1]
    [heartbeat] = sent(leader.step(0.05), "append")
    assert (heartbeat.previous_index, heartbeat.previous_term, heartbeat.entries) == (5, 2, [])
    assert sent(leader.ack(3), "append")[0].entries[0].index == 6


@pytest.mark.parametrize(
    ("fields", "idle"),
    [
        ({}, True),
        ({"raft_term": 1}, False),
        ({"raft_term": 3}, False),
        ({"since": 1}, False),
        ({"append_reply": {"next_index": 4}}, False),
        ({"append_reply": {"success": True, "next_index": 5}}, False),
    ],
)
def test_only_a_reply_that_changes_no_commit_needs_no_step(leader, fields, idle):
    leader.ack(3)
    leader.engine.propose(b"a")
    leader.step()
    reply = {"success": True, "next_index": 4, "sequence": leader.sequences["n3"]}
    assert (
        leader.engine.receive("n3", Raft(**{"raft_term": 2, "append_reply": reply} | fields))
        is None
    )
    assert leader.engine.has_input is not idle
    peer = leader.engine.status().peers[1]
    assert (peer.match_index, peer.last_contact_s == leader.now_s) == (3 * idle, idle)


def test_a_snapshot_is_sent_chunk_by_chunk_and_then_the_log(monkeypatch):
    monkeypatch.setattr(snapshot_transfer, "CHUNK_BYTES", 3)
    leader = Leader(tail_kept=0)
    leader.ack(3, "n3")
    leader.engine.disconnected("n3")
    leader.commit(b"a", b"b")
    leader.compact()
    assert SnapshotStore(leader.disk).load() == StoredSnapshot(5, 2, 4, 2, b"\0b", b"state")
    assert leader.engine.status().first_index == 4
    leader.commit(b"c")
    leader.engine.connected("n3")
    chunks = sent(leader.step(), "snapshot_chunk", "n3")
    assert [(one.data, one.acked_index, one.last_index) for one in chunks] == [
        (b"sta", 3, 5),
        (b"te", 3, 5),
    ]
    assert not leader.engine.transfer_leadership("n3")
    leader.engine.connected("n3")  # The last chunk was lost with the old connection.
    assert [one.data for one in sent(leader.step(), "snapshot_chunk", "n3")] == [b""]
    assert sent(leader.reply("n3", snapshot_bytes=3), "snapshot_chunk", "n3")[0].data == b"te"
    ready = leader.ack(5, "n3")
    assert sent(ready, "snapshot_chunk", "n3") == []
    assert [entry.index for entry in sent(ready, "append", "n3")[0].entries] == [6]


@pytest.mark.parametrize(
    ("settings", "first"),
    [
        ({"tail_kept": 3}, 4),
        ({"tail_kept": 5}, 2),
        ({"tail_kept": 99}, 1),
        ({"tail_bytes": 4}, 4),
        ({"tail_bytes": 5}, 3),
    ],
)
def test_compaction_keeps_the_configured_tail(settings, first):
    leader = Leader(**settings)
    leader.commit(b"a", b"b", b"c", b"d")
    leader.compact()
    assert leader.engine.status().first_index == first


def test_compaction_stops_at_the_saved_snapshot_and_takes_bounded_steps(monkeypatch):
    monkeypatch.setattr(stepper, "COMPACT_PER_STEP", 2)
    leader = Leader(tail_kept=0)
    leader.commit(*[b"a"] * 6)
    leader.engine.compact(9)
    firsts = []
    for step in range(5):
        if step == 1:
            leader.engine.save(StateSnapshot(7, 2, b"state"))
            leader.engine.save(StateSnapshot(7, 2, b"again"))
        leader.step()
        firsts.append(leader.engine.status().first_index)
    assert (firsts, SnapshotStore(leader.disk).load().payload) == ([1, 3, 5, 6, 6], b"state")


def test_committed_entries_are_returned_in_bounded_steps_without_delay(leader, monkeypatch):
    monkeypatch.setattr(syncobj, "COMMITTED_PER_STEP", 2)
    assert [entry.index for entry in leader.commit(b"a").committed] == [2, 3]
    assert leader.engine.due_s() == leader.now_s
    assert [entry.index for entry in leader.step().committed] == [4]
    assert leader.engine.due_s() == pytest.approx(leader.now_s + 0.049, abs=1e-9)


def test_a_transfer_goes_to_the_furthest_peer_once_it_has_every_entry(leader):
    assert not leader.engine.transfer_leadership()
    leader.ack(2, "n3")
    leader.ack(3)
    leader.engine.propose(b"a")
    leader.step()
    assert leader.engine.transfer_leadership()
    number = leader.engine.propose(b"b")
    ready = leader.step()
    assert (ready.dropped, sent(ready, "timeout_now")) == ([number], [])
    assert sent(leader.ack(4), "timeout_now")
    assert leader.engine.transfer_leadership("n3")
    for after_s, is_dropped in ((0.1, True), (0.098, True), (0.001, False)):
        leader.engine.propose(b"c")
        assert bool(leader.step(after_s).dropped) is is_dropped
        leader.ack(4)
    assert not leader.engine.transfer_leadership("n3"), "it has not replied for too long"
    leader.engine.disconnected("n2")
    leader.step()
    assert not leader.engine.transfer_leadership("n2")


@pytest.mark.parametrize(("ahead", "behind"), [("n2", "n3"), ("n3", "n2")])
def test_a_transfer_goes_to_the_peer_with_the_longest_log_whatever_its_name(leader, ahead, behind):
    leader.ack(2, behind)
    leader.ack(3, ahead)
    assert leader.engine.transfer_leadership()
    ready = leader.ack(3, behind)
    assert [peer for peer, message in ready.outbox if message.HasField("timeout_now")] == [ahead]


def test_a_transfer_passes_over_a_longer_log_that_is_not_connected(leader):
    leader.ack(2, "n3")
    leader.ack(3)
    leader.engine.disconnected("n2")
    leader.step()
    assert leader.engine.transfer_leadership()
    assert sent(leader.ack(3, "n3"), "timeout_now", "n3")


def test_of_two_concurrent_changes_of_nodes_the_second_is_dropped(leader):
    leader.ack(3)
    leader.ack(3, "n3")
    with pytest.raises(Conflict):
        leader.engine.propose(set_nodes(LEARNING.without_node("n4")))
    for command in (set_nodes(LEARNING), set_nodes(LEARNING), b"a"):
        leader.engine.propose(command)
    ready = leader.step()
    assert (ready.placed, ready.dropped) == ([(1, 4, 2), (3, 5, 2)], [2])
    assert leader.engine.roster == (LEARNING, 4)
    assert leader.engine.propose(set_nodes(LEARNING)) == 4, "a retry is no error"
    assert [peer.match_index for peer in leader.engine.status().peers] == [3, 3, 0]
    leader.engine.connected("n4")
    assert sent(leader.step(), "append", "n4")[0].previous_index == 4
    assert leader.ack(5, "n4").committed == []
    leader.ack(5)
    leader.compact()
    leader.cut_power()
    assert leader.engine.roster == (LEARNING, 5)


def test_a_leader_rejects_pre_votes_and_steps_down_when_no_majority_replies(leader):
    request = VoteRequest(last_index=9, last_term=2, pre=True, sequence=5)
    ready = leader.deliver("n2", 3, vote_request=request)
    assert sent(ready, "vote_reply") == [VoteReply(pre=True, sequence=5)]
    leader.run(0.15)
    assert leader.engine.status().role is RaftRole.LEADER
    leader.run(0.05)
    assert leader.engine.leadership()[:5] == (False, None, 2, 0, False)
    assert leader.engine.leadership().lost_s == pytest.approx(leader.now_s, abs=0.8)
    assert leader.step().outbox == []


def test_a_newer_term_in_a_reply_is_stored_and_acknowledges_nothing(leader):
    assert leader.reply(raft_term=5, success=True, next_index=4).committed == []
    assert leader.engine.leadership()[:3] == (False, None, 5)
    assert not leader.engine.transfer_leadership()
    leader.cut_power()
    assert leader.engine.status().raft_term == 5


def test_appends_leave_early_only_beside_a_sync_of_the_leaders_present_term():
    node = SingleEngine()
    node.deliver("n2", node.campaign(), vote_reply=VoteReply())
    node.engine.receive("n2", Raft(raft_term=1, vote_reply={"granted": True}))
    assert len(node.step().early) == 2
    heartbeats = node.step(0.05)
    assert (heartbeats.early, len(heartbeats.outbox)) == ([], 2)
    node.engine.propose(b"a")
    node.engine.receive("n2", Raft(raft_term=2, vote_request={"pre": True}))
    ready = node.engine.step()
    kinds = [[one.WhichOneof("kind") for _, one in part] for part in (ready.early, ready.outbox)]
    assert kinds == [["append", "append"], ["vote_reply"]]


def test_an_append_ends_before_the_entry_that_exceeds_its_size_limit(monkeypatch):
    monkeypatch.setattr(sending, "PIECE_BYTES", 122)
    leader = Leader()
    for _ in range(5):
        leader.engine.propose(b"x" * 60)
    assert [len(append.entries) for append in sent(leader.step(), "append")] == [2, 2, 1]


@pytest.mark.parametrize(
    ("index", "rest"), [(1, (0, 0, b"\x01")), (3, (2, 1, b"\x01")), (9, (0, 0, b""))]
)
def test_a_snapshot_has_those_of_its_last_two_entries_that_are_in_the_log(leader, index, rest):
    leader.engine.save(StateSnapshot(index, 2, b"state"))
    assert SnapshotStore(leader.disk).load() == StoredSnapshot(index, 2, *rest, b"state")


def test_a_snapshot_reads_its_entries_again_if_a_compaction_moves_them(leader, monkeypatch):
    readings = [IndexError, (b"later", 3, 2), (b"", 2, 1), (b"last", 3, 2)]
    monkeypatch.setattr(stepper, "entry_at", Mock(side_effect=readings))
    leader.engine.save(StateSnapshot(3, 2, b"state"))
    assert SnapshotStore(leader.disk).load() == StoredSnapshot(3, 2, 2, 1, b"last", b"state")


def test_a_leader_with_a_full_disk_hands_over_to_a_peer():
    leader = Leader(free_bytes_min=1)
    leader.disk.free_bytes = lambda: 0
    for _ in range(250):  # The peer led before it, so it waits for 10 s.
        leader.step(0.05)
        if sent(leader.ack(3), "timeout_now"):
            return
    pytest.fail("it kept the leadership")


# ---- a follower ----


@pytest.mark.parametrize(
    ("raft_term", "append", "reply"),
    [
        (2, {"previous_index": 3, "previous_term": 2}, {"success": True, "next_index": 4}),
        (2, {"previous_index": 2, "previous_term": 1}, {"success": True, "next_index": 3}),
        (3, {"previous_index": 3, "previous_term": 2}, {"success": True, "next_index": 4}),
        (3, {"previous_index": 3, "previous_term": 1}, {"reset": True, "next_index": 3}),
        (1, {"previous_index": 3, "previous_term": 2}, {}),
        (2, {"previous_index": 3, "previous_term": 2, "entries": [{"index": 5}]}, None),
    ],
)
def test_a_reply_states_how_far_the_logs_match(follower, raft_term, append, reply):
    ready = follower.deliver("n2", raft_term, append=Append(sequence=7, **append))
    term, expected = max(2, raft_term), []
    if reply is not None:
        reply = reply | {"sequence": 7, "conflict_term": int("reset" in reply)}
        expected = [("n2", Raft(raft_term=term, append_reply=reply))]
    assert ready.outbox == expected
    assert follower.engine.leadership() == LeaderStatus(False, "n2", term, 0, True, inf)


@pytest.mark.parametrize("kind", ["append", "snapshot_chunk"])
def test_a_second_leader_in_one_term_stops_the_node_for_good(follower, kind):
    with pytest.raises(BrokenInvariant, match="n3 and n2 are both leader in raft term 2"):
        follower.deliver("n3", 2, **{kind: {"previous_index": 3, "previous_term": 2}})
    with pytest.raises(BrokenInvariant, match=r"has stopped.*both leader"):
        follower.step()


def test_a_reply_to_entries_says_how_slow_the_disk_is_so_that_the_link_is_not_blamed(follower):
    follower.engine._journal.last_sync_ms = 250
    assert follower.append("n2", 2, (3, 2)).sync_ms == 0
    assert follower.append("n2", 2, (3, 2), 2).sync_ms == 250


def test_a_follower_reports_new_entries_also_after_a_restart(follower):
    entries = [{"index": 3, "raft_term": 2}, {"index": 4, "raft_term": 2}]
    append = Append(previous_index=2, previous_term=1, entries=entries)
    assert follower.deliver("n2", 2, append=append).appended == [(4, 2)]
    follower.engine.save(StateSnapshot(2, 1, b"state"))
    follower.cut_power()
    assert follower.step().appended == [(3, 2), (4, 2)]


def test_a_follower_loses_contact_after_the_longest_timeout(follower):
    heard_s = follower.now_s
    follower.run(0.35)
    assert follower.engine.status().quorum
    assert follower.engine.status().peers[0] == PeerStatus("n2", True)
    follower.step(0.051)
    assert not follower.engine.status().quorum
    assert follower.engine.leadership()[4:] == (False, heard_s)
    follower.run(1)
    assert follower.engine.leadership().lost_s == pytest.approx(follower.now_s - 0.8)
    follower.append("n2", 2, (3, 2))
    follower.engine.disconnected("n2")
    follower.step()
    assert follower.engine.leadership()[4:] == (False, follower.now_s)


def test_an_installed_snapshot_is_durable_with_its_configuration(follower, monkeypatch):
    monkeypatch.setattr(snapshot_transfer, "CHUNK_BYTES", 3)
    snapshot = StoredSnapshot(9, 3, 8, 2, b"\0last", b"state", set_nodes(REPLACED))
    sender = SnapshotSender(OutgoingSnapshot.of(snapshot))
    first, last = sender.chunk(3), sender.chunk(3)
    first.sequence, last.sequence = 5, 6
    ready = follower.deliver("n3", 1, snapshot_chunk=first)
    assert sent(ready, "append_reply", "n3") == [AppendReply(sequence=5)]
    ready = follower.deliver("n3", 3, snapshot_chunk=first)
    assert sent(ready, "append_reply", "n3") == [AppendReply(sequence=5, snapshot_bytes=3)]
    assert follower.engine.leadership().leader == "n3"
    reply = Raft(
        raft_term=3, since=1, append_reply={"sequence": 6, "success": True, "next_index": 10}
    )
    for install in (StateSnapshot(9, 3, b"state"), None):
        ready = follower.deliver("n3", 3, snapshot_chunk=last)
        assert (ready.install, ready.outbox, ready.committed) == (install, [("n3", reply)], [])
        assert ready.must_sync is bool(install)
    heartbeat = Raft(raft_term=3, append={"previous_index": 9, "previous_term": 3, "sequence": 6})
    assert follower.engine.receive("n3", heartbeat) == reply
    assert (follower.engine.roster, SnapshotStore(follower.disk).load()) == (
        (REPLACED, 9),
        snapshot,
    )
    follower.run(1)
    assert follower.step(0.1).outbox == [], "a learner does not campaign"


# ---- elections ----


@pytest.mark.parametrize("fraction", [0, 0.5])
def test_the_election_timeout_is_drawn_between_its_bounds(fraction):
    node = SingleEngine(election_min_ms=2000, election_max_ms=4000)
    node.rng.fraction = lambda: fraction
    node.append("n2", 2, (1, 0), 1)
    due_s = node.now_s + 2 + 2 * fraction
    while node.engine.due_s() < due_s:
        assert node.step(node.engine.due_s() - node.now_s).outbox == []
    assert node.engine.due_s() == due_s
    ready = node.step(due_s - node.now_s)
    assert [(to, one.raft_term) for to, one in ready.outbox] == [("n2", 3), ("n3", 3)]
    [request] = sent(ready, "vote_request")
    assert request == VoteRequest(last_index=2, last_term=1, pre=True, sequence=request.sequence)


@pytest.mark.parametrize(
    ("raft_term", "last", "granted"),
    [
        (3, (2, 3), True),
        (3, (3, 1), True),
        (3, (2, 2), False),
        (3, (1, 9), False),
        (2, (2, 3), False),
    ],
)
def test_a_pre_vote_needs_a_newer_term_and_no_older_log(follower, raft_term, last, granted):
    follower.cut_power()
    request = VoteRequest(last_term=last[0], last_index=last[1], pre=True, sequence=5)
    ready = follower.deliver("n3", raft_term, vote_request=request)
    assert sent(ready, "vote_reply", "n3") == [VoteReply(pre=True, granted=granted, sequence=5)]


def test_a_vote_request_of_an_old_term_is_told_the_present_one(follower):
    ready = follower.deliver("n3", 1, vote_request=VoteRequest(last_term=9, transfer=True))
    assert ready.outbox == [("n3", Raft(raft_term=2, vote_reply={"pre": True}))]


def test_a_candidate_that_learns_of_a_newer_term_asks_for_the_next_at_once():
    node = SingleEngine()
    node.campaign()
    ready = node.deliver("n2", 5, vote_reply=VoteReply(pre=True))
    assert [(one.raft_term, one.vote_request.pre) for _, one in ready.outbox] == [(6, True)] * 2


def test_rejections_and_votes_of_an_earlier_election_do_not_count():
    node = SingleEngine(size=5)
    first = node.campaign()
    node.deliver("n2", first, vote_reply=VoteReply(granted=True))
    second = node.campaign()
    node.deliver("n3", second, vote_reply=VoteReply())
    for peer, role in (("n2", RaftRole.CANDIDATE), ("n4", RaftRole.LEADER)):
        ready = node.deliver(peer, second, vote_reply=VoteReply(granted=True))
        assert node.engine.status().role is role
    assert (ready.appended, node.engine.status().elections) == ([(2, second)], 2)


def test_only_the_election_that_a_leader_asked_for_overrides_stickiness(follower):
    assert follower.deliver("n2", 1, timeout_now={}).outbox == []
    [request] = sent(follower.deliver("n2", 2, timeout_now={}), "vote_request")
    assert (request.pre, request.transfer) == (False, True)
    [request] = sent(follower.time_out(), "vote_request")
    assert (request.pre, request.transfer) == (True, False)


# ---- limits ----


@pytest.mark.parametrize("limit", ["INBOX_MAX", "INBOX_BYTES_MAX"])
def test_messages_beyond_the_limits_of_a_step_are_dropped(follower, monkeypatch, limit):
    message = Raft(raft_term=1, append={"sequence": 1})
    monkeypatch.setattr(stepper, limit, 2 if limit == "INBOX_MAX" else 2 * message.ByteSize())
    for _ in range(2):
        for _ in range(3):
            follower.engine.receive("n3", message)
        assert len(follower.step().outbox) == 2


def test_proposals_are_accepted_up_to_each_limit(monkeypatch):
    monkeypatch.setattr(stepper, "PROPOSALS_MAX", 1)
    node = SingleEngine(max_command_bytes=2)
    with pytest.raises(TooMuch, match="3 bytes") as refused:
        node.engine.propose(b"abc")
    assert refused.value.facts == {"limit": "2", "size": "3"}
    node.engine.propose(b"ab")
    with pytest.raises(TooMuch, match="already queued"):
        node.engine.propose(b"a")
    node.step(0)
    assert node.engine.propose(b"a") == 2
    node.engine.close()
    with pytest.raises(BrokenInvariant, match="closed"):
        node.step()


@pytest.mark.parametrize(("after_s", "granted"), [(0.049, False), (0.051, True)])
def test_a_node_has_priority_for_a_quarter_of_the_timeout_after_its_pre_vote(after_s, granted):
    node = SingleEngine()
    node.time_out()
    node.now_s += after_s - 0.001
    ready = node.deliver("n2", 1, vote_request=VoteRequest(last_index=1, pre=True))
    assert sent(ready, "vote_reply")[0].granted is granted
