"""Which followers get an entry at once in a series of writes, and when the others catch up."""

import pytest

from coord.engine.raft.deferral import BATCH_MAX
from coord.engine.raft.sending import SMALL_BYTES
from coord.store.v1.command_pb2 import Command
from coord.store.v1.peer_pb2 import AppendReply, Raft
from tests.support.engine.single_engine import SingleEngine


def entries(messages):
    return {peer: len(message.append.entries) for peer, message in messages}


class Leader(SingleEngine):
    """The last half of its followers were the first to acknowledge its last entry."""

    def __init__(self, size=3):
        super().__init__(size)
        self.term = self.become_leader()
        self.acknowledge(*self.peers)
        self.engine.propose(b"first")
        self.step()
        self.acknowledge(*reversed(self.peers))

    def write(self, *commands, after_s=0.0, expects_proposal=True):
        """Takes a step, and returns how many entries each follower gets."""
        self.now_s += after_s
        for command in commands:
            self.engine.propose(command)
        ready = self.engine.step(expects_proposal=expects_proposal)
        if ready.must_sync:
            self.engine.sync()
        return entries(ready.early + ready.outbox)

    def acknowledge(self, *peers, after_s=0.0):
        reply = AppendReply(success=True, next_index=self.engine.status().last_index + 1)
        for peer in peers:
            self.engine.receive(peer, Raft(raft_term=self.term, append_reply=reply))
            assert not self.write(after_s=after_s), "the commit index waits for the next entry"


@pytest.mark.parametrize(("size", "fastest"), [(3, ["n3"]), (5, ["n4", "n5"])])
def test_the_slower_followers_get_a_batch_after_half_an_append_period(size, fastest):
    leader = Leader(size)
    for _ in range(4):
        assert leader.write(b"x") == dict.fromkeys(fastest, 1)
        leader.now_s += 0.007
        leader.acknowledge(*fastest)
    assert leader.write(b"x") == dict.fromkeys(leader.peers, 5) | dict.fromkeys(fastest, 1)


@pytest.mark.parametrize("commits", [False, True])
def test_a_late_commit_or_a_pause_ends_the_delay(commits):
    leader = Leader()
    assert leader.write(*[b"x"] * BATCH_MAX) == {"n3": BATCH_MAX}
    if commits:
        leader.acknowledge("n3", after_s=0.005)
    assert leader.write(after_s=0.009) == {}
    assert leader.write(after_s=0.002)["n2"] == BATCH_MAX


def test_a_slow_sync_ends_the_delay():
    leader = Leader()
    leader.engine.propose(b"x")
    assert entries(leader.engine.step(expects_proposal=True).early) == {"n3": 1}
    assert entries(leader.engine.poll_sync())["n2"] == 1
    assert leader.engine.poll_sync() == []
    leader.engine.sync()
    assert leader.write(b"x") == {"n3": 1}


@pytest.mark.parametrize(
    "commands",
    [[Command(renew={}).SerializeToString()], [b"x" * SMALL_BYTES], [b"x"] * (BATCH_MAX + 1)],
    ids=["renewal", "large", "many"],
)
def test_some_entries_go_to_all_at_once(commands):
    assert Leader().write(*commands) == dict.fromkeys(("n2", "n3"), len(commands))


def test_nobody_is_left_out_at_the_end_of_a_series_or_without_the_fastest_follower():
    leader = Leader()
    assert leader.write(b"x", expects_proposal=False) == {"n2": 1, "n3": 1}
    leader.engine.disconnected("n3")
    assert leader.write(b"x") == {"n2": 1}


def test_a_reply_that_leaves_the_window_full_causes_no_message():
    leader = Leader()
    reply = AppendReply(success=True, next_index=leader.engine.status().last_index + 1)
    for _ in range(100):
        sent = leader.write(*[b"x" * 2 * SMALL_BYTES] * 8)
    assert not sent["n2"]
    assert leader.deliver("n2", leader.term, append_reply=reply).outbox == []
