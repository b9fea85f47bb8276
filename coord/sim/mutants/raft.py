"""What keeps Raft's word on top of the library, taken out: D-numbers are those of `coord.engine`.

Not among them, because no schedule reaches them or no promise is broken without them: commands too
large for one message (D7), steps that fail halfway (D8: the process has ended), strangers' bytes
(D10), forks (D11), what only costs time (D13, D20, D21), other hash seeds and clocks (D22, D23).
tests/engine takes each of those out as well.
"""

from collections.abc import Callable
from hashlib import sha256
from typing import Any

from coord.core.ids import NodeName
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


def errors_shrugged_off(patches: Patches) -> None:
    """What a disk could not write is taken for written."""

    def write(original: Callable[..., Any], self: Journal, body: bytes) -> None:
        try:
            original(self, body)
        except OSError:
            self._pending.clear()

    patches.wrap(Journal, "_write", write)


def damage_unnoticed(patches: Patches) -> None:
    """Frames and snapshots count whatever their checksums say."""

    def frame_at(original: Callable[..., Any], images: Any, segment: Any, offset: int) -> Any:
        header = segments._FRAME.unpack_from(images[segment.number][offset:].ljust(16, b"\0"))
        body = images[segment.number][offset + 16 :][: header[1]]
        whole = header[0] == segments._MAGIC and len(body) == header[1] > 0
        return Frame(body, header[3], offset + 16 + len(body)) if whole else None

    def decode(original: Callable[..., Any], data: bytes) -> Any:
        return original(data[:-32] + sha256(data[:-32]).digest())

    patches.wrap(journal, "frame_at", frame_at)
    patches.wrap(segments, "frame_at", frame_at)
    patches.wrap(snapshot, "_decode", decode)


def votes_forgotten(patches: Patches) -> None:
    def set_term(_: Callable[..., Any], self: Journal, term: int, vote: str | None) -> None:
        self._term, self._vote = term, vote

    patches.wrap(Journal, "setCurrentTerm", set_term)


def suffix_dropped(patches: Patches) -> None:
    """A crash between snapshot and compaction: the log behind the snapshot counts for nothing."""

    def reconcile(original: Callable[..., Any], log: Journal, found: Any) -> None:
        original(log, found)
        if found is not None:
            validation.reset_to_snapshot(log, found)

    patches.wrap(stepper, "reconcile", reconcile)


def appends_as_they_come(patches: Patches) -> None:
    def match_append(original: Callable[..., Any], log: Any, commit_index: int, append: Any) -> Any:
        found = original(log, commit_index, append)
        previous = validation.entry_at(log, append.previous_index)
        if previous is None or not isinstance(found, LogMatch):
            return found
        entries = [(entry.command, entry.index, entry.raft_term) for entry in append.entries]
        end = entries[-1][1] if entries else log[-1][1]
        return LogMatch(previous, entries, append.commit_index, end)

    patches.wrap(validation, "match_append", match_append)


def old_answers_count(patches: Patches) -> None:
    """Acknowledgements, votes, and the answers to the question that comes before an election."""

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


def anybody_stands(patches: Patches) -> None:
    patches.replace(Elections, "_has_live_leader", lambda self: False)


def emptied_disks_take_part(patches: Patches) -> None:
    def judge(original: Callable[..., Any], self: JoinGuard, peer: Any, hello: Any) -> str | None:
        reason: str | None = original(self, peer, hello)
        return None if reason and "another data directory" in reason else reason

    patches.wrap(JoinGuard, "check_peer", judge)


def rolled_back_believed(patches: Patches) -> None:
    patches.replace(validation, "check_rollback", lambda *_: None)


def successors_count(patches: Patches) -> None:
    """Whatever a new node answers counts for the one whose name it has. Two safeguards stand before
    that, and each is enough for all that was ever simulated: links go to known directories only,
    and answers name their sender. Here both are out."""
    emptied_disks_take_part(patches)
    patches.replace(Membership, "accepts_reply", lambda self, peer, since: peer in self.others)


def leaders_commit_believed(patches: Patches) -> None:
    def follow(original: Callable[..., Any], self: Any, leader: Any, term: int, fit: Any) -> None:
        if fit is not None:
            original(self, leader, term, fit)
            return
        message = {"type": "append_entries", "term": term, "commit_index": 1 << 60}
        self._SyncObj__onMessageReceived(self.peers[leader], message)

    patches.wrap(SyncObj, "handle_append", follow)


def late_snapshots_count(patches: Patches) -> None:
    patches.replace(validation, "needs_snapshot", lambda *_: True)


def changes_pile_up(patches: Patches) -> None:
    """The next list of nodes need not wait for the last one, nor a new node for the log."""
    patches.replace(Membership, "check_change", lambda self, roster, **_: None)


def everybody_votes(patches: Patches) -> None:
    def look(original: Callable[..., Any], self: Membership) -> None:
        original(self)
        self.voters, self.is_voter = self.others, True

    patches.wrap(Membership, "_refresh", look)


def votes_counted_twice(patches: Patches) -> None:
    """In the election, and when it is asked whether there should be one."""

    def count(self: PreVote, voter: NodeName, answered: int) -> bool:
        if answered != self.number or not self._granted:
            return False
        self._granted.add(NodeName(f"{voter}, answer {len(self._granted)}"))
        return len(self._granted) == self.quorum

    patches.replace(PreVote, "record_grant", count)
    patches.replace(Elections, "_count_vote", lambda self, peer: self.core.handle_vote(peer))


def commit_index_kept(patches: Patches) -> None:
    """As if it had been stored, and the log behind it were still the same."""

    def loaded(original: Callable[..., Any], self: Any, found: Any) -> None:
        original(self, found)
        self._SyncObj__raftCommitIndex = self._replicator.journal[-1][1]

    patches.replace(Journal, "getRaftCommitIndex", lambda self: max(1, self._next - 1))
    patches.wrap(SyncObj, "restore", loaded)


RAFT_MUTANTS = (
    Mutant(
        name="nothing-synced",
        safeguard="what is on the disk survives a power loss (D1)",
        change=nothing_synced,
        faults=POWER,
    ),
    Mutant(
        name="disk-errors-ignored",
        safeguard="the first error of its disk stops a node (D1)",
        change=errors_shrugged_off,
        faults=("failing_disk", "kill_node", "kill_leader"),
    ),
    Mutant(
        name="damage-unnoticed",
        safeguard="damaged files are refused, not read (D1, D3)",
        change=damage_unnoticed,
        faults=("flip_disk_bit",),
    ),
    Mutant(
        name="votes-forgotten",
        safeguard="term and vote are on disk before a vote is told (D2)",
        change=votes_forgotten,
        faults=("kill_node", "kill_leader", "cut_one_path"),
        rapid_faults=True,
    ),
    Mutant(
        name="suffix-dropped",
        safeguard="entries behind a snapshot survive a crash (D4)",
        change=suffix_dropped,
        faults=POWER,
    ),
    Mutant(
        name="appends-as-they-come",
        safeguard="a repeated append takes nothing back, and only what was compared counts (D5)",
        change=appends_as_they_come,
        faults=ELECTIONS,
        reorder_rate=0.2,
    ),
    Mutant(
        name="old-answers-count",
        safeguard="answers count in the term that they answer (D6)",
        change=old_answers_count,
        faults=("cut_one_path", "isolate_node_one_way", "isolate_node", "kill_leader"),
        nodes=3,
        time_scale=1,
        stale_replies=True,
    ),
    Mutant(
        name="anybody-stands",
        safeguard="nobody is elected while there is a leader who works (D9)",
        change=anybody_stands,
        faults=("cut_one_path",),
        brief_outages=True,
    ),
    Mutant(
        name="emptied-disks-take-part",
        safeguard="a node with another disk than before is let in by nobody (D12)",
        change=emptied_disks_take_part,
        faults=("disk_is_emptied",),
    ),
    Mutant(
        name="rolled-back-believed",
        safeguard="a node that forgot what it had acknowledged stops (D12)",
        change=rolled_back_believed,
        faults=("disk_is_rolled_back",),
    ),
    Mutant(
        name="successors-count",
        safeguard="a node that was replaced answers for itself only (D12, D16)",
        change=successors_count,
        faults=("operator_replaces_a_node", "isolate_node", "kill_leader"),
        nodes=3,
    ),
    Mutant(
        name="leaders-commit-believed",
        safeguard="what was not compared is not committed (D14)",
        change=leaders_commit_believed,
        faults=("kill_leader", "isolate_node", "freeze_node"),
        rapid_faults=True,
    ),
    Mutant(
        name="late-snapshots-count",
        safeguard="a snapshot that comes late takes nothing back (D15)",
        change=late_snapshots_count,
        faults=("isolate_node", "freeze_node", "kill_node"),
        short_log=True,
        reorder_rate=0.3,
    ),
    Mutant(
        name="node-changes-pile-up",
        safeguard="one change of nodes is known to all before the next one begins (D16)",
        change=changes_pile_up,
        faults=(*CHANGES, *ELECTIONS),
    ),
    Mutant(
        name="everybody-votes",
        safeguard="learners and observers make no majority (D16)",
        change=everybody_votes,
        faults=(*CHANGES, *ELECTIONS),
    ),
    Mutant(
        name="votes-counted-twice",
        safeguard="a voter who answers twice is one voter (D17)",
        change=votes_counted_twice,
        faults=(*ELECTIONS, "split_network"),
        rapid_faults=True,
        nodes=5,
        reorder_rate=0.5,
    ),
    Mutant(
        name="commit-index-kept",
        safeguard="after a restart nothing is committed before a leader says so (D18)",
        change=commit_index_kept,
        faults=("kill_leader", "isolate_node"),
        rapid_faults=True,
    ),
)
