"""One node's conversation with the others, around the library's Raft.

Inputs are only noted. `step` takes them in order, shows the library what `guard` lets through,
ticks it once, and returns everything that came of it. Since a step first places new commands and
counts answers, and then ticks, a command is sent in the step in which it was noted, and committed
in the step in which the deciding answer was. (Left alone, the library needs one or two ticks more
for each.)
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.engine.port import EngineStatus, Image, PeerStatus, RaftRole, Ready
from coord.engine.raft import validation as guard
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.election import Elections
from coord.engine.raft.membership import UNKNOWN, Electorate
from coord.engine.raft.progress import Progress
from coord.engine.raft.snapshot_transfer import Offer, Receiving, Sending
from coord.engine.settings import EngineSettings
from coord.engine.storage.snapshot import Snapshot
from coord.errors import BrokenInvariant, CoordError
from coord.ports import Clock
from coord.store.v1 import peer_pb2
from coord.wire.commands import peek_roster

if TYPE_CHECKING:
    from coord.engine.raft.syncobj import SyncObj
    from coord.engine.storage.journal import Journal


ANSWERS = ("append_reply", "vote_reply")


class Replicator:
    """Lives as long as the process. Raises whatever is wrong; its owner then stops the node."""

    def __init__(
        self,
        electorate: Electorate,
        name: NodeName,
        journal: "Journal",
        settings: EngineSettings,
        clock: Clock,
    ) -> None:
        self.ready = Ready()
        self.offer: Offer | None = None
        """The newest saved snapshot, for followers that need one. Never taken back (D21)."""
        self.name = name
        self.electorate = electorate
        self.journal = journal
        self._clock = clock
        self._protected_s = settings.election_min_ms / 1000
        self.progress: dict[NodeName, Progress] = {}
        self.backoff = Backoff(settings, clock)
        self.elections = Elections(
            name, electorate, journal, settings, clock, self._send, self._leads_well, self.backoff
        )
        self.successor: NodeName | None = None
        self._successor_until_s = 0.0
        self._receiving = Receiving()
        self.installed: Snapshot | None = None
        """A leader's snapshot that is not on this disk yet."""

    def found(self, core: "SyncObj") -> None:
        """The library's Raft, made for this replicator."""
        self.core = self.elections.core = core
        self._elect(Roster())

    # ---- a step ----

    def observe(self) -> None:
        """Call before handling any input: a stall that has just ended delays the election."""
        if delay_s := self.backoff.observe():
            self.core.delay_election(delay_s)

    def advance(self, proposals: Sequence[tuple[int, bytes]]) -> None:
        """Places what is proposed, then lets the library act."""
        now_s = self._clock.engine_s()
        self._hand_over(now_s)
        if self.core.leading() and self.successor is None:
            for number, command in proposals:
                roster = peek_roster(command)
                if roster is not None and self.objection(roster):
                    self.ready.dropped.append(number)
                    continue
                index = LogIndex(self.core.append(command))
                self.ready.placed.append((number, index, self.core.term()))
                self.ready.held.append((index, self.core.term()))
                if roster is not None:
                    self._written([self.journal[-1]])
        else:
            self.ready.dropped += [number for number, _ in proposals]
        self._expect_answers()
        self.elections.before_tick()
        self.core.tick()
        self.elections.after_tick()
        self.ready.committed, self.core.committed = self.core.committed, []

    def _expect_answers(self) -> None:
        """If a leader's majority is overdue, measure how late the missing answers come."""
        if self.core.leading() and not self._leads_well(self._protected_s):
            recent = self._recent(self.electorate.voters, self._protected_s)
            for peer in self.electorate.voters:
                if peer not in recent and self.core.is_connected(peer):
                    self.backoff.expect(peer, self.progress[peer].answered_s)

    # ---- who the others are ----

    def _written(self, entries: Sequence[guard.LogEntry]) -> None:
        """The log goes on with these: lists of nodes count from now on."""
        before = self.electorate.roster
        if self.electorate.written(entries):
            self._elect(before)

    def _elect(self, before: Roster) -> None:
        electorate, known = self.electorate, {node.name: node.since for node in before.nodes}
        new = [
            node.name
            for node in electorate.roster.nodes
            if node.name != self.name and known.get(node.name) != node.since
        ]
        self.progress |= {peer: Progress(self._clock.engine_s()) for peer in new}
        learners = [peer for peer in electorate.others if peer not in electorate.voters]
        self.core.elect(electorate.voters, learners, new)

    def objection(self, roster: Roster) -> CoordError | None:
        """Why this leader may not write down this list of nodes now; None: it may."""
        if not self.core.leading():
            return None  # Then nothing is written at all.
        answering = self._recent(self.electorate.others, self._answer_timeout_s())
        return self.electorate.objection(
            roster,
            committed=self.core.commit_index(),
            led_index=self.core.led_index(),
            matches={peer: self.core.match_index(peer) for peer in answering},
        )

    # ---- what the library sends ----

    def sent(self, peer: NodeName, message: dict[str, Any]) -> None:
        match message["type"]:
            case "append_entries":
                entries = message["entries"]
                self._append(peer, message["prevLogIdx"], message["prevLogTerm"], entries)
                if entries and self.progress[peer].full:
                    self.core.hold_back(peer)
            case "request_vote":
                self.elections.ask(peer)
            case "response_vote":
                self._send(peer, vote_reply=peer_pb2.VoteReply(granted=True))
            case other:
                raise BrokenInvariant(f"the library sent {other}, which coord never uses")

    def _append(
        self, peer: NodeName, previous: int, previous_term: int, entries: list[guard.LogEntry]
    ) -> None:
        size = sum(len(command) for command, _, _ in entries)
        append = peer_pb2.Append(
            previous_index=previous,
            previous_term=previous_term,
            commit_index=self.core.commit_index(),
            sequence=self.progress[peer].sent(self._clock.engine_s(), size),
            acked_index=self.core.match_index(peer),
        )
        for command, index, raft_term in entries:
            append.entries.add(index=index, raft_term=raft_term, command=command)
        self._send(peer, append=append)

    def takes_entries(self, peer: NodeName) -> bool:
        """It has room for more, and what it needs next is still in the log."""
        return self.core.next_index(peer) > self.journal[0][1] and not self.progress[peer].full

    def keep_in_touch(self, peer: NodeName) -> None:
        """A heartbeat for a follower that the library is not shown now; or its snapshot's next
        part."""
        following = self.core.next_index(peer)
        if following > self.journal[0][1]:
            self.progress[peer].sending = None
            previous = self.journal[following - 1 - self.journal[0][1]]
            self._append(peer, previous[1], previous[2], [])
            return
        progress = self.progress[peer]
        if self.offer is None:
            raise BrokenInvariant(f"{peer} needs a snapshot, and the log was cut without one")
        if progress.sending is None:
            progress.sending = Sending(self.offer)
        sequence = progress.sent(self._clock.engine_s())
        chunk = progress.sending.chunk(sequence)
        chunk.acked_index = self.core.match_index(peer)
        self._send(peer, snapshot_chunk=chunk)

    def _send(self, peer: NodeName, raft_term: int = 0, **kind: Any) -> None:
        if self.core.is_connected(peer):
            message = peer_pb2.Raft(
                raft_term=raft_term or self.core.term(), since=self.electorate.since, **kind
            )
            self.ready.outbox.append((peer, message))

    # ---- what the others say ----

    def connected(self, peer: NodeName, connected: bool) -> None:
        """What was on its way is lost."""
        self.core.connect(peer, connected)
        self.backoff.forget(peer)
        if peer == self.core.leader():
            (self.elections.found if connected else self.elections.lost)()
        if peer not in self.electorate.others:
            return
        progress = self.progress[peer]
        progress.forget()
        progress.sending = None
        if self.core.leading():
            # From what it has for sure; if that is not known yet, its answer will tell.
            proven = self.core.match_index(peer)
            self.core.rewind(peer, proven + 1 if proven else self.core.next_index(peer))

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> None:
        self.backoff.received(peer)
        kind = message.WhichOneof("kind")
        if kind in ANSWERS and not self.electorate.counts(peer, message.since):
            return
        match kind:
            case "append":
                self._on_append(peer, message.raft_term, message.append)
            case "append_reply":
                self._on_append_reply(peer, message.raft_term, message.append_reply)
            case "vote_request":
                self.elections.on_request(peer, message.raft_term, message.vote_request)
            case "vote_reply":
                self.elections.on_reply(peer, message.raft_term, message.vote_reply)
            case "snapshot_chunk":
                self._on_snapshot_chunk(peer, message.raft_term, message.snapshot_chunk)
            case "timeout_now" if peer == self.core.leader() and message.raft_term == self._term():
                self.elections.stand_in()

    def _term(self) -> int:
        return self.core.term()

    def _on_append(self, peer: NodeName, raft_term: int, append: peer_pb2.Append) -> None:
        if not guard.is_whole(append) or not self._is_leader(peer, raft_term, append.sequence):
            return
        self._check_memory(raft_term, append.acked_index)
        fitting = guard.admit(self.journal, self.core.commit_index(), append)
        if isinstance(fitting, guard.Unfitting):
            self._follow(peer, raft_term, None)
            reply = peer_pb2.AppendReply(
                reset=True, next_index=fitting.index + 1, conflict_term=fitting.raft_term
            )
        else:
            self._follow(peer, raft_term, fitting)
            self._written(fitting.entries)
            self.ready.held += [(LogIndex(index), term) for _, index, term in fitting.entries]
            reply = peer_pb2.AppendReply(success=True, next_index=fitting.acked_index + 1)
        reply.sequence = append.sequence
        self._send(peer, append_reply=reply)

    def _is_leader(self, peer: NodeName, raft_term: int, sequence: int) -> bool:
        """Tells one of an older term about the newer one (D9)."""
        if raft_term < self._term():
            self._send(peer, append_reply=peer_pb2.AppendReply(sequence=sequence))
            return False
        if raft_term == self._term() and self.core.leader() not in (None, peer):
            raise BrokenInvariant(
                f"{peer} and {self.core.leader()} both lead raft term {raft_term}: a node's disk "
                "has forgotten its vote. Find it (its log says so, or its disk was restored), and "
                "add it again as a new node"
            )
        return True

    def _check_memory(self, raft_term: int, acked_index: int) -> None:
        if self.electorate.since != UNKNOWN:  # Else he means the one that had this name before.
            guard.check_memory(self.journal[-1][1], self._term(), acked_index, raft_term)

    def _follow(self, leader: NodeName, raft_term: int, fitting: guard.Fitting | None) -> None:
        self.elections.heard(leader)
        self.core.follow(leader, raft_term, fitting)

    def _on_append_reply(self, peer: NodeName, raft_term: int, reply: peer_pb2.AppendReply) -> None:
        """Only answers of this very term count (D6)."""
        if raft_term > self._term():
            self.core.adopt(raft_term)
        if raft_term != self._term() or not self.core.leading():
            return
        progress = self.progress[peer]
        progress.answered(reply.sequence)
        self.core.heard(peer, progress.answered_s)
        if reply.success:
            self.core.acknowledged(peer, reply.next_index - 1)
        elif reply.reset and progress.may_rewind(reply.sequence):
            if peer not in self.electorate.voters:
                self.core.disbelieve(peer)
            following = guard.next_to_try(self.journal, reply.next_index - 1, reply.conflict_term)
            self.core.rewind(peer, following)
        if progress.sending and progress.sending.answered(reply.sequence, reply.snapshot_bytes):
            if reply.success:
                progress.sending = None
            else:
                self.keep_in_touch(peer)
        if self.core.next_index(peer) <= self.journal[-1][1]:
            self.core.send_soon()

    # ---- leading, and giving it up ----

    def leads(self, no_op: tuple[LogIndex, int]) -> None:
        """This node has just won."""
        now_s = self._clock.engine_s()
        self.progress = {other: Progress(now_s) for other in self.electorate.others}
        self.successor = None
        self.ready.held.append(no_op)

    def hand_over(self, to: NodeName | None) -> bool:
        """Chooses a successor; the hand-over itself comes with the next steps."""
        if not self.core.leading():
            return False
        now_s = self._clock.engine_s()
        able = [
            peer
            for peer in self._recent(self.electorate.voters, self._answer_timeout_s())
            if to in (None, peer)
            and self.core.is_connected(peer)
            and self.core.match_index(peer) >= self.journal[0][1]
        ]
        if not able:
            return False
        self.successor = max(able, key=lambda peer: (self.core.match_index(peer), peer))
        self._successor_until_s = now_s + self._protected_s
        return True

    def _hand_over(self, now_s: float) -> None:
        """No new entries meanwhile, so that the successor can catch up; but not for long."""
        if self.successor is None:
            return
        if not self.core.leading() or now_s >= self._successor_until_s:
            self.successor = None
        elif self.core.match_index(self.successor) == self.journal[-1][1]:
            self._send(self.successor, timeout_now=peer_pb2.TimeoutNow())

    # ---- snapshots ----

    def _on_snapshot_chunk(
        self, peer: NodeName, raft_term: int, chunk: peer_pb2.SnapshotChunk
    ) -> None:
        if not self._is_leader(peer, raft_term, chunk.sequence):
            return
        self._check_memory(raft_term, chunk.acked_index)
        self._follow(peer, raft_term, None)
        reply = peer_pb2.AppendReply(sequence=chunk.sequence)
        if not guard.is_news(self.journal, self.core.commit_index(), chunk):
            self._receiving.forget()
            reply.success, reply.next_index = True, chunk.last_index + 1
        else:
            snapshot = self._receiving.add(chunk)
            reply.snapshot_bytes = self._receiving.arrived
            if snapshot is not None:
                self._install(snapshot)
                reply.success, reply.next_index = True, snapshot.index + 1
        self._send(peer, append_reply=reply)

    def _install(self, snapshot: Snapshot) -> None:
        guard.begin_at(self.journal, snapshot)
        before = self.electorate.roster
        self.electorate.begin(snapshot.index, snapshot.nodes)
        self._elect(before)
        self.core.loaded(snapshot)
        self.ready.install = Image(LogIndex(snapshot.index), snapshot.raft_term, snapshot.payload)
        self.installed = snapshot

    # ---- what can be seen ----

    def _answer_timeout_s(self) -> float:
        """Without this node's stalls: what it reports after a long pause must not be stale."""
        return self._protected_s + self.backoff.extra_s

    def _leads_well(self, within_s: float) -> bool:
        """Has recent answers of a majority."""
        return len(self._recent(self.electorate.voters, within_s)) + 1 >= self.electorate.needed

    def _recent(self, peers: Sequence[NodeName], within_s: float) -> list[NodeName]:
        """Those of them that answer."""
        since_s = self._clock.engine_s() - within_s
        return [peer for peer in peers if self.progress[peer].answered_s > since_s]

    def status(self) -> EngineStatus:
        role, leader = self.core.role(), self.core.leader()
        leads = role is RaftRole.LEADER
        hears = leader is not None and self.elections.hears_leader()
        return EngineStatus(
            role=role,
            leader=leader,
            raft_term=self.core.term(),
            last_index=LogIndex(self.journal[-1][1]),
            commit_index=LogIndex(self.core.commit_index()),
            first_index=LogIndex(self.journal[0][1]),
            led_index=LogIndex(self.core.led_index()),
            quorum=self._leads_well(self._answer_timeout_s()) if leads else hears,
            peers=tuple(
                PeerStatus(
                    peer,
                    self.core.is_connected(peer),
                    LogIndex(self.core.match_index(peer)),
                    self.progress[peer].answered_s if leads else 0.0,
                )
                for peer in self.electorate.others
            ),
            elections=self.core.elections,
            election_backoff_ms=round(self.backoff.extra_s * 1000),
            journal_bytes=self.journal.size_bytes,
            sync_ms=self.journal.last_sync_ms,
        )
