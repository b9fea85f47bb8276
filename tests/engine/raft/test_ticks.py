"""A tick replaces a step only if that would do no more than send the leader's heartbeats."""

import pytest

from coord.engine.interface import RaftRole
from coord.store.v1.peer_pb2 import AppendReply, Raft, VoteRequest
from tests.support.engine.single_engine import SingleEngine

PERIOD_S = 0.0501


class RunningEngine(SingleEngine):
    """As with a real clock, no two readings are the same."""

    def engine_s(self):
        self.now_s += 1e-9
        return self.now_s


def tick(node, after_s=PERIOD_S):
    node.now_s += after_s
    return node.engine.tick()


def answer(leader, messages):
    for peer, message in messages:
        last = message.append.previous_index + len(message.append.entries)
        reply = AppendReply(success=True, next_index=last + 1, sequence=message.append.sequence)
        leader.engine.receive(peer, Raft(raft_term=message.raft_term, append_reply=reply))


def idle_leader(**settings):
    leader = RunningEngine(**settings)
    leader.become_leader()
    for _ in range(3):
        answer(leader, leader.step(PERIOD_S).outbox)
    assert leader.engine.is_idle()
    return leader


@pytest.fixture
def follower():
    follower = RunningEngine()
    follower.append("n2", 2, (1, 0), 2, commit=2)
    return follower


def test_an_idle_leader_sends_the_same_heartbeats_as_with_steps_and_keeps_its_term():
    ticking, stepping = idle_leader(), idle_leader()
    for _ in range(50):
        assert tick(ticking, PERIOD_S / 2) == stepping.step(PERIOD_S / 2).outbox == []
        messages = tick(ticking, PERIOD_S / 2)
        assert len(messages) == 2
        assert messages == stepping.step(PERIOD_S / 2).outbox
        answer(ticking, messages)
        answer(stepping, messages)
    ticking.step(PERIOD_S)
    assert ticking.engine.status().role is RaftRole.LEADER


def test_a_leader_without_replies_steps_down_at_the_same_time():
    ticking, stepping = idle_leader(), idle_leader()
    while stepping.engine.status().role is RaftRole.LEADER:
        assert ticking.engine.status().role is RaftRole.LEADER
        stepping.step(PERIOD_S)
        if tick(ticking) is None:
            ticking.step(0)
    assert ticking.engine.status().role is RaftRole.FOLLOWER


@pytest.mark.parametrize(
    "disturb",
    [
        lambda leader: leader.engine.propose(b"a"),
        lambda leader: (leader.engine.propose(b"a"), leader.step()),
        lambda leader: leader.engine.transfer_leadership(),
        lambda leader: leader.engine.disconnected("n2"),
        lambda leader: leader.engine.compact(1),
    ],
    ids=["proposal", "uncommitted entry", "transfer", "input", "compaction"],
)
def test_a_leader_with_work_needs_a_step(disturb):
    leader = idle_leader()
    disturb(leader)
    assert (leader.engine.is_idle(), tick(leader)) == (False, None)


def test_a_follower_is_not_idle_before_its_entries_are_on_disk(follower):
    assert follower.engine.is_idle()
    entries = [{"index": 3, "raft_term": 2, "command": b"\0entry"}]
    message = Raft(
        raft_term=2, append={"previous_index": 2, "previous_term": 2, "entries": entries}
    )
    follower.engine.receive("n2", message)
    assert follower.engine.step().must_sync
    assert not follower.engine.is_idle()


def test_a_leader_that_is_low_on_space_steps_to_send_its_heartbeats():
    leader = idle_leader(free_bytes_min=1 << 62)
    for _ in range(3):
        assert tick(leader, PERIOD_S / 2) == []
        assert tick(leader, PERIOD_S / 2) is None
        messages = leader.step(0).outbox
        assert len(messages) == 2
        answer(leader, messages)


def test_ticks_show_that_a_follower_has_not_stalled_and_its_election_needs_a_step(follower):
    since_s = follower.now_s
    while tick(follower, 0.01) == []:
        assert follower.now_s < since_s + 0.41
    assert follower.now_s >= since_s + 0.19
    assert follower.step(0).outbox[0][1].vote_request.pre


def test_a_follower_that_has_rejected_a_pre_vote_steps_to_grant_it_later(follower):
    request = VoteRequest(pre=True, last_index=2, last_term=2)
    assert not follower.deliver("n3", 3, vote_request=request).outbox[0][1].vote_reply.granted
    assert (tick(follower), tick(follower)) == ([], None)


def sent_within(node, seconds):
    """Like a node without input: it ticks, and steps only if the tick asks for that."""
    sent = []
    for _ in range(round(seconds / 0.01)):
        messages = tick(node, 0.01)
        sent += node.step(0).outbox if messages is None else messages
    return sent
