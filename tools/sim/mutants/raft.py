"""Mutants of the Raft safeguards that coord adds to PySyncObj.

The D-numbers refer to the list of library defects in docs/development/raft.md. Some have no mutant,
because no simulated schedule reaches them or no invariant depends on them: oversized commands (D7),
steps that fail halfway (D8: the process exits), input from unknown peers (D10), forks (D11),
performance (D13, D20, D21), and hash seeds and clocks (D22, D23). tests/engine covers those.
"""

from hashlib import sha256
from typing import Any

from coord.core.ids import NodeName
from coord.core.nodes import Node
from coord.daemon import quarantine
from coord.daemon.join_guard import JoinGuard
from coord.engine.raft import stepper, validation
from coord.engine.raft.election import Elections, PreVote
from coord.engine.raft.membership import Membership
from coord.engine.raft.replication import Replicator
from coord.engine.raft.syncobj import SyncObj
from coord.engine.raft.validation import LogMatch
from coord.engine.storage import journal, segments, snapshot
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import Frame
from coord.store.v1 import peer_pb2
from tools.sim.env.disk import MemoryDisk
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches

POWER = ("cut_power_to_all_nodes", "cut_power", "kill_leader", "isolate_node")
ELECTIONS = ("kill_leader", "isolate_node", "cut_one_path", "freeze_node")
CHANGES = ("operator_replaces_a_node", "operator_removes_a_node", "operator_adds_a_node")


@mutant("written data survives a power loss (D1)", faults=POWER)
def nothing_synced(patches: Patches) -> None:
    patches.replace(MemoryDisk, "sync", lambda self, name: None)


@mutant(
    "a node stops at the first disk error (D1)", faults=("failing_disk", "kill_node", "kill_leader")
)
def disk_errors_ignored(patches: Patches) -> None:
    """A failed write is treated as successful."""

    def write(original: Original, self: Journal, body: bytes) -> None:
        try:
            original(self, body)
        except OSError:
            self._pending.clear()

    patches.wrap(Journal, "_write", write)


@mutant("corrupt files are rejected (D1, D3)", faults=("flip_disk_bit",))
def corruption_undetected(patches: Patches) -> None:
    """Frames and snapshots are accepted regardless of their checksums."""

    def frame_at(original: Original, images: Any, segment: Any, offset: int) -> Any:
        header = segments._FRAME.unpack_from(images[segment.number][offset:].ljust(16, b"\0"))
        body = images[segment.number][offset + 16 :][: header[1]]
        complete = header[0] == segments._MAGIC and len(body) == header[1] > 0
        return Frame(body, header[3], offset + 16 + len(body)) if complete else None

    def decode(original: Original, data: bytes) -> Any:
        return original(data[:-32] + sha256(data[:-32]).digest())

    patches.wrap(journal, "frame_at", frame_at)
    patches.wrap(segments, "frame_at", frame_at)
    patches.wrap(snapshot, "_decode", decode)


@mutant(
    "damage to the end of the journal is told from a torn write (D1)", faults=("damage_last_frame",)
)
def damage_taken_as_torn(patches: Patches) -> None:
    """Without a sync record, as in earlier releases."""
    patches.replace(journal, "read_record", lambda disk: None)
    patches.replace(Journal, "_check_bad_end", lambda *_: None)


@mutant(
    "a node that lost acknowledged entries abstains until it is refilled (D12)",
    faults=("damage_last_frame",),
)
def damaged_node_votes(patches: Patches) -> None:
    patches.replace(Elections, "_abstains", lambda self: False)


@mutant("a restart does not end an abstention (D12)", faults=("damage_last_frame",))
def abstention_forgotten(patches: Patches) -> None:
    def open_journal(original: Original, self: Journal) -> None:
        original(self)
        if self.abstaining and not self.loss:
            self._end_abstention()

    patches.wrap(Journal, "open", open_journal)


@mutant(
    "no leader keeps the acknowledgements of entries that a node has lost (D12)",
    faults=("damage_last_frame",),
)
def lost_acks_count(patches: Patches) -> None:
    """The damaged node stays in its term, whose leader still has its acknowledgements."""

    def abstain(original: Original, self: Journal) -> None:
        original(self)
        if self.loss:
            self.setCurrentTerm(self._term - 1, None)

    patches.wrap(Journal, "_abstain", abstain)


@mutant(
    "the sync record claims only what is durable, so a power loss needs no operator",
    faults=("tear_writes_on_all_nodes",),
)
def record_ahead_of_sync(patches: Patches) -> None:
    def sync_file(original: Original, self: Journal, segment: Any) -> None:
        if self._segments:
            self._write_record()
        original(self, segment)

    patches.wrap(Journal, "_sync_file", sync_file)


@mutant(
    "a node that found its disk rolled back does not start with it again (D12)",
    faults=("disk_is_rolled_back",),
)
def finding_forgotten(patches: Patches) -> None:
    patches.replace(quarantine, "check_quarantine", lambda disk: None)


@mutant(
    "term and vote are on disk before a vote is sent (D2)",
    faults=("kill_node", "kill_leader", "cut_one_path"),
    rapid_faults=True,
)
def votes_forgotten(patches: Patches) -> None:
    def set_term(_: Original, self: Journal, term: int, vote: str | None) -> None:
        self._term, self._vote = term, vote

    patches.wrap(Journal, "setCurrentTerm", set_term)


@mutant("entries after a snapshot survive a crash (D4)", faults=POWER)
def suffix_dropped(patches: Patches) -> None:
    """After a crash between snapshot and compaction, the entries after the snapshot are lost."""

    def reconcile(original: Original, log: Journal, loaded_snapshot: Any) -> None:
        original(log, loaded_snapshot)
        if loaded_snapshot is not None:
            validation.reset_to_snapshot(log, loaded_snapshot)

    patches.wrap(stepper, "reconcile", reconcile)


@mutant(
    "a repeated append truncates nothing, and only matched entries count (D5)",
    faults=ELECTIONS,
    reorder_rate=0.2,
)
def appends_unchecked(patches: Patches) -> None:
    def match_append(original: Original, log: Any, commit_index: int, append: Any) -> Any:
        matched = original(log, commit_index, append)
        previous = validation.entry_at(log, append.previous_index)
        if previous is None or not isinstance(matched, LogMatch):
            return matched
        entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries]
        end = entries[-1][1] if entries else log[-1][1]
        return LogMatch(previous, entries, append.commit_index, end)

    patches.wrap(validation, "match_append", match_append)


@mutant(
    "a reply counts only in the term of its request (D6)",
    faults=("cut_one_path", "isolate_node_one_way", "isolate_node", "kill_leader"),
    nodes=3,
    time_scale=1,
    stale_replies=True,
)
def stale_replies_count(patches: Patches) -> None:
    """Applies to append replies, votes and pre-votes."""

    def acked(original: Original, self: Replicator, peer: Any, _: int, r: Any) -> None:
        original(self, peer, self._term(), r)

    def voted(original: Original, self: Elections, peer: Any, raft_term: int, reply: Any) -> None:
        if reply.granted:
            now = self._pre_vote.number
            reply = peer_pb2.VoteReply(granted=True, pre=reply.pre, sequence=now)
            raft_term = self.core.term()
        original(self, peer, raft_term, reply)

    patches.wrap(Replicator, "_on_append_reply", acked)
    patches.wrap(Elections, "on_reply", voted)


@mutant(
    "no node is elected while there is a working leader (D9)",
    faults=("cut_one_path",),
    brief_outages=True,
)
def no_leader_stickiness(patches: Patches) -> None:
    patches.replace(Elections, "_has_live_leader", lambda self: False)


@mutant("peers reject a node whose data directory has changed (D12)", faults=("disk_is_emptied",))
def emptied_disk_admitted(patches: Patches) -> None:
    def check_peer(original: Original, self: JoinGuard, peer: Any, hello: Any) -> str | None:
        """Each peer seems to have the data directory that is on record for it."""
        seen = peer_pb2.Hello()
        seen.CopyFrom(hello)
        listed = self.roster.node(peer) or Node(name=peer)
        seen.incarnation = self.incarnation(listed) or hello.incarnation
        reason: str | None = original(self, peer, seen)
        return reason

    patches.wrap(JoinGuard, "check_peer", check_peer)


@mutant("a node that lost acknowledged entries stops (D12)", faults=("disk_is_rolled_back",))
def rollback_undetected(patches: Patches) -> None:
    patches.replace(validation, "check_rollback", lambda *_: None)


@mutant(
    "a replacement's replies do not count for the node it replaced (D12, D16)",
    faults=("operator_replaces_a_node", "isolate_node", "kill_leader"),
    nodes=3,
)
def replacement_acks_count(patches: Patches) -> None:
    """A replacement's replies count for the node that it replaced. Two safeguards prevent this, and
    either was enough in every simulated run: links are accepted only from known incarnations, and
    replies identify their sender. This mutant disables both."""
    emptied_disk_admitted.change(patches)
    patches.replace(Membership, "accepts_reply", lambda self, peer, since: peer in self.others)


@mutant(
    "a follower commits only entries that match the leader's log (D14)",
    faults=("kill_leader", "isolate_node", "freeze_node"),
    rapid_faults=True,
)
def commit_index_unchecked(patches: Patches) -> None:
    def follow(original: Original, self: Any, leader: Any, term: int, fit: Any) -> None:
        if fit is not None:
            original(self, leader, term, fit)
            return
        message = {"type": "append_entries", "term": term, "commit_index": 1 << 60}
        self._SyncObj__onMessageReceived(self.peers[leader], message)

    patches.wrap(SyncObj, "handle_append", follow)


@mutant(
    "a delayed snapshot does not roll the state back (D15)",
    faults=("isolate_node", "freeze_node", "kill_node"),
    short_log=True,
    reorder_rate=0.3,
)
def stale_snapshot_installed(patches: Patches) -> None:
    patches.replace(validation, "needs_snapshot", lambda *_: True)


@mutant(
    "a membership change completes before the next one starts (D16)", faults=(*CHANGES, *ELECTIONS)
)
def overlapping_node_changes(patches: Patches) -> None:
    """A membership change waits neither for the previous one nor for a new node to catch up."""
    patches.replace(Membership, "check_change", lambda self, membership, **_: None)


@mutant(
    "learners and observers do not count towards a majority (D16)", faults=(*CHANGES, *ELECTIONS)
)
def non_voters_count(patches: Patches) -> None:
    def refresh(original: Original, self: Membership) -> None:
        original(self)
        self.voters, self.is_voter = self.others, True

    patches.wrap(Membership, "_refresh", refresh)


@mutant(
    "a duplicate vote counts once (D17)",
    faults=(*ELECTIONS, "split_network"),
    rapid_faults=True,
    nodes=5,
    reorder_rate=0.5,
)
def votes_counted_twice(patches: Patches) -> None:
    """Applies to both the vote and the pre-vote."""

    def count(self: PreVote, voter: NodeName, answered: int) -> bool:
        if answered != self.number or not self._granted:
            return False
        self._granted.add(NodeName(f"{voter}, answer {len(self._granted)}"))
        return len(self._granted) == self.quorum

    patches.replace(PreVote, "record_grant", count)
    patches.replace(Elections, "_count_vote", lambda self, peer: self.core.handle_vote(peer))


@mutant(
    "a restarted node takes its commit index from a leader (D18)",
    faults=("kill_leader", "isolate_node"),
    rapid_faults=True,
)
def commit_index_kept(patches: Patches) -> None:
    """As if the commit index were stored, and the log up to it could not have changed."""

    def loaded(original: Original, self: Any, loaded_snapshot: Any) -> None:
        original(self, loaded_snapshot)
        self._SyncObj__raftCommitIndex = self._replicator.journal[-1][1]

    patches.replace(Journal, "getRaftCommitIndex", lambda self: max(1, self._next - 1))
    patches.wrap(SyncObj, "restore", loaded)
