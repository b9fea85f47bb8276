"""Mutants of the Raft safeguards that coord adds to PySyncObj.

The D-numbers refer to the list of library defects in docs/development/raft.md. Some have no mutant,
because no simulated schedule reaches them or no invariant depends on them: oversized commands (D7),
steps that fail halfway (D8: the process exits), input from unknown peers (D10), forks (D11),
performance (D13, D20, D21), and hash seeds and clocks (D22, D23). tests/engine covers those.
"""

from collections.abc import Callable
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
from coord.sim.env.disk import MemoryDisk
from coord.sim.mutants.base import Mutant
from coord.sim.patches import Patches
from coord.store.v1 import peer_pb2

POWER = ("cut_power_to_all_nodes", "cut_power", "kill_leader", "isolate_node")
ELECTIONS = ("kill_leader", "isolate_node", "cut_one_path", "freeze_node")
CHANGES = ("operator_replaces_a_node", "operator_removes_a_node", "operator_adds_a_node")


def nothing_synced(patches: Patches) -> None:
    patches.replace(MemoryDisk, "sync", lambda self, name: None)


def disk_errors_ignored(patches: Patches) -> None:
    """A failed write is treated as successful."""

    def write(original: Callable[..., Any], self: Journal, body: bytes) -> None:
        try:
            original(self, body)
        except OSError:
            self._pending.clear()

    patches.wrap(Journal, "_write", write)


def corruption_undetected(patches: Patches) -> None:
    """Frames and snapshots are accepted regardless of their checksums."""

    def frame_at(original: Callable[..., Any], images: Any, segment: Any, offset: int) -> Any:
        header = segments._FRAME.unpack_from(images[segment.number][offset:].ljust(16, b"\0"))
        body = images[segment.number][offset + 16 :][: header[1]]
        complete = header[0] == segments._MAGIC and len(body) == header[1] > 0
        return Frame(body, header[3], offset + 16 + len(body)) if complete else None

    def decode(original: Callable[..., Any], data: bytes) -> Any:
        return original(data[:-32] + sha256(data[:-32]).digest())

    patches.wrap(journal, "frame_at", frame_at)
    patches.wrap(segments, "frame_at", frame_at)
    patches.wrap(snapshot, "_decode", decode)


def damage_taken_as_torn(patches: Patches) -> None:
    """Without a sync record, as in earlier releases."""
    patches.replace(journal, "read_record", lambda disk: None)
    patches.replace(Journal, "_check_bad_end", lambda *_: None)


def damaged_node_votes(patches: Patches) -> None:
    patches.replace(Elections, "_abstains", lambda self: False)


def abstention_forgotten(patches: Patches) -> None:
    def open_journal(original: Callable[..., Any], self: Journal) -> None:
        original(self)
        if self.abstaining and not self.loss:
            self._end_abstention()

    patches.wrap(Journal, "open", open_journal)


def lost_acks_count(patches: Patches) -> None:
    """The damaged node stays in its term, whose leader still has its acknowledgements."""

    def abstain(original: Callable[..., Any], self: Journal) -> None:
        original(self)
        if self.loss:
            self.setCurrentTerm(self._term - 1, None)

    patches.wrap(Journal, "_abstain", abstain)


def record_ahead_of_sync(patches: Patches) -> None:
    def sync_file(original: Callable[..., Any], self: Journal, segment: Any) -> None:
        if self._segments:
            self._write_record()
        original(self, segment)

    patches.wrap(Journal, "_sync_file", sync_file)


def finding_forgotten(patches: Patches) -> None:
    patches.replace(quarantine, "check_quarantine", lambda disk: None)


def votes_forgotten(patches: Patches) -> None:
    def set_term(_: Callable[..., Any], self: Journal, term: int, vote: str | None) -> None:
        self._term, self._vote = term, vote

    patches.wrap(Journal, "setCurrentTerm", set_term)


def suffix_dropped(patches: Patches) -> None:
    """After a crash between snapshot and compaction, the entries after the snapshot are lost."""

    def reconcile(original: Callable[..., Any], log: Journal, loaded_snapshot: Any) -> None:
        original(log, loaded_snapshot)
        if loaded_snapshot is not None:
            validation.reset_to_snapshot(log, loaded_snapshot)

    patches.wrap(stepper, "reconcile", reconcile)


def appends_unchecked(patches: Patches) -> None:
    def match_append(original: Callable[..., Any], log: Any, commit_index: int, append: Any) -> Any:
        matched = original(log, commit_index, append)
        previous = validation.entry_at(log, append.previous_index)
        if previous is None or not isinstance(matched, LogMatch):
            return matched
        entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries]
        end = entries[-1][1] if entries else log[-1][1]
        return LogMatch(previous, entries, append.commit_index, end)

    patches.wrap(validation, "match_append", match_append)


def stale_replies_count(patches: Patches) -> None:
    """Applies to append replies, votes and pre-votes."""

    def acked(original: Callable[..., Any], self: Replicator, peer: Any, _: int, r: Any) -> None:
        original(self, peer, self._term(), r)

    def voted(
        original: Callable[..., Any], self: Elections, peer: Any, raft_term: int, reply: Any
    ) -> None:
        if reply.granted:
            now = self._pre_vote.number
            reply = peer_pb2.VoteReply(granted=True, pre=reply.pre, sequence=now)
            raft_term = self.core.term()
        original(self, peer, raft_term, reply)

    patches.wrap(Replicator, "_on_append_reply", acked)
    patches.wrap(Elections, "on_reply", voted)


def no_leader_stickiness(patches: Patches) -> None:
    patches.replace(Elections, "_has_live_leader", lambda self: False)


def emptied_disk_admitted(patches: Patches) -> None:
    def check_peer(
        original: Callable[..., Any], self: JoinGuard, peer: Any, hello: Any
    ) -> str | None:
        """Each peer seems to have the data directory that is on record for it."""
        seen = peer_pb2.Hello()
        seen.CopyFrom(hello)
        listed = self.roster.node(peer) or Node(name=peer)
        seen.incarnation = self.incarnation(listed) or hello.incarnation
        reason: str | None = original(self, peer, seen)
        return reason

    patches.wrap(JoinGuard, "check_peer", check_peer)


def rollback_undetected(patches: Patches) -> None:
    patches.replace(validation, "check_rollback", lambda *_: None)


def replacement_acks_count(patches: Patches) -> None:
    """A replacement's replies count for the node that it replaced. Two safeguards prevent this, and
    either was enough in every simulated run: links are accepted only from known incarnations, and
    replies identify their sender. This mutant disables both."""
    emptied_disk_admitted(patches)
    patches.replace(Membership, "accepts_reply", lambda self, peer, since: peer in self.others)


def commit_index_unchecked(patches: Patches) -> None:
    def follow(original: Callable[..., Any], self: Any, leader: Any, term: int, fit: Any) -> None:
        if fit is not None:
            original(self, leader, term, fit)
            return
        message = {"type": "append_entries", "term": term, "commit_index": 1 << 60}
        self._SyncObj__onMessageReceived(self.peers[leader], message)

    patches.wrap(SyncObj, "handle_append", follow)


def stale_snapshot_installed(patches: Patches) -> None:
    patches.replace(validation, "needs_snapshot", lambda *_: True)


def overlapping_node_changes(patches: Patches) -> None:
    """A membership change waits neither for the previous one nor for a new node to catch up."""
    patches.replace(Membership, "check_change", lambda self, membership, **_: None)


def non_voters_count(patches: Patches) -> None:
    def refresh(original: Callable[..., Any], self: Membership) -> None:
        original(self)
        self.voters, self.is_voter = self.others, True

    patches.wrap(Membership, "_refresh", refresh)


def votes_counted_twice(patches: Patches) -> None:
    """Applies to both the vote and the pre-vote."""

    def count(self: PreVote, voter: NodeName, answered: int) -> bool:
        if answered != self.number or not self._granted:
            return False
        self._granted.add(NodeName(f"{voter}, answer {len(self._granted)}"))
        return len(self._granted) == self.quorum

    patches.replace(PreVote, "record_grant", count)
    patches.replace(Elections, "_count_vote", lambda self, peer: self.core.handle_vote(peer))


def commit_index_kept(patches: Patches) -> None:
    """As if the commit index were stored, and the log up to it could not have changed."""

    def loaded(original: Callable[..., Any], self: Any, loaded_snapshot: Any) -> None:
        original(self, loaded_snapshot)
        self._SyncObj__raftCommitIndex = self._replicator.journal[-1][1]

    patches.replace(Journal, "getRaftCommitIndex", lambda self: max(1, self._next - 1))
    patches.wrap(SyncObj, "restore", loaded)


RAFT_MUTANTS = (
    Mutant(
        name="nothing-synced",
        safeguard="written data survives a power loss (D1)",
        change=nothing_synced,
        faults=POWER,
    ),
    Mutant(
        name="disk-errors-ignored",
        safeguard="a node stops at the first disk error (D1)",
        change=disk_errors_ignored,
        faults=("failing_disk", "kill_node", "kill_leader"),
    ),
    Mutant(
        name="corruption-undetected",
        safeguard="corrupt files are rejected (D1, D3)",
        change=corruption_undetected,
        faults=("flip_disk_bit",),
    ),
    Mutant(
        name="damage-taken-as-torn",
        safeguard="damage to the end of the journal is told from a torn write (D1)",
        change=damage_taken_as_torn,
        faults=("damage_last_frame",),
    ),
    Mutant(
        name="damaged-node-votes",
        safeguard="a node that lost acknowledged entries abstains until it is refilled (D12)",
        change=damaged_node_votes,
        faults=("damage_last_frame",),
    ),
    Mutant(
        name="abstention-forgotten",
        safeguard="a restart does not end an abstention (D12)",
        change=abstention_forgotten,
        faults=("damage_last_frame",),
    ),
    Mutant(
        name="lost-acks-count",
        safeguard="no leader keeps the acknowledgements of entries that a node has lost (D12)",
        change=lost_acks_count,
        faults=("damage_last_frame",),
    ),
    Mutant(
        name="record-ahead-of-sync",
        safeguard="the sync record claims only what is durable, so a power loss needs no operator",
        change=record_ahead_of_sync,
        faults=("tear_writes_on_all_nodes",),
    ),
    Mutant(
        name="finding-forgotten",
        safeguard="a node that found its disk rolled back does not start with it again (D12)",
        change=finding_forgotten,
        faults=("disk_is_rolled_back",),
    ),
    Mutant(
        name="votes-forgotten",
        safeguard="term and vote are on disk before a vote is sent (D2)",
        change=votes_forgotten,
        faults=("kill_node", "kill_leader", "cut_one_path"),
        rapid_faults=True,
    ),
    Mutant(
        name="suffix-dropped",
        safeguard="entries after a snapshot survive a crash (D4)",
        change=suffix_dropped,
        faults=POWER,
    ),
    Mutant(
        name="appends-unchecked",
        safeguard="a repeated append truncates nothing, and only matched entries count (D5)",
        change=appends_unchecked,
        faults=ELECTIONS,
        reorder_rate=0.2,
    ),
    Mutant(
        name="stale-replies-count",
        safeguard="a reply counts only in the term of its request (D6)",
        change=stale_replies_count,
        faults=("cut_one_path", "isolate_node_one_way", "isolate_node", "kill_leader"),
        nodes=3,
        time_scale=1,
        stale_replies=True,
    ),
    Mutant(
        name="no-leader-stickiness",
        safeguard="no node is elected while there is a working leader (D9)",
        change=no_leader_stickiness,
        faults=("cut_one_path",),
        brief_outages=True,
    ),
    Mutant(
        name="emptied-disk-admitted",
        safeguard="peers reject a node whose data directory has changed (D12)",
        change=emptied_disk_admitted,
        faults=("disk_is_emptied",),
    ),
    Mutant(
        name="rollback-undetected",
        safeguard="a node that lost acknowledged entries stops (D12)",
        change=rollback_undetected,
        faults=("disk_is_rolled_back",),
    ),
    Mutant(
        name="replacement-acks-count",
        safeguard="a replacement's replies do not count for the node it replaced (D12, D16)",
        change=replacement_acks_count,
        faults=("operator_replaces_a_node", "isolate_node", "kill_leader"),
        nodes=3,
    ),
    Mutant(
        name="commit-index-unchecked",
        safeguard="a follower commits only entries that match the leader's log (D14)",
        change=commit_index_unchecked,
        faults=("kill_leader", "isolate_node", "freeze_node"),
        rapid_faults=True,
    ),
    Mutant(
        name="stale-snapshot-installed",
        safeguard="a delayed snapshot does not roll the state back (D15)",
        change=stale_snapshot_installed,
        faults=("isolate_node", "freeze_node", "kill_node"),
        short_log=True,
        reorder_rate=0.3,
    ),
    Mutant(
        name="overlapping-node-changes",
        safeguard="a membership change completes before the next one starts (D16)",
        change=overlapping_node_changes,
        faults=(*CHANGES, *ELECTIONS),
    ),
    Mutant(
        name="non-voters-count",
        safeguard="learners and observers do not count towards a majority (D16)",
        change=non_voters_count,
        faults=(*CHANGES, *ELECTIONS),
    ),
    Mutant(
        name="votes-counted-twice",
        safeguard="a duplicate vote counts once (D17)",
        change=votes_counted_twice,
        faults=(*ELECTIONS, "split_network"),
        rapid_faults=True,
        nodes=5,
        reorder_rate=0.5,
    ),
    Mutant(
        name="commit-index-kept",
        safeguard="a restarted node takes its commit index from a leader (D18)",
        change=commit_index_kept,
        faults=("kill_leader", "isolate_node"),
        rapid_faults=True,
    ),
)
