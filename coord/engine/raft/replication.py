"""Log replication: translates between peer messages and the Raft core.

Within a step, each message is checked by `validation` and passed to the core, then proposals are
appended, and then the core ticks once. With that order a command is sent in the step that takes it
from the queue, and committed in the step that reads the deciding reply. On its own the library
needs one or two more ticks for each.
"""

from collections.abc import Sequence
from typing import Any

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.engine.interface import (
    Contradiction,
    EngineStatus,
    LeadershipCheck,
    PeerStatus,
    RaftRole,
    Ready,
    StateSnapshot,
)
from coord.engine.raft import validation
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.core import RaftCore
from coord.engine.raft.deferral import BATCH_MAX, Deferral
from coord.engine.raft.election import Elections
from coord.engine.raft.membership import UNKNOWN, Membership
from coord.engine.raft.progress import FollowerProgress
from coord.engine.raft.sending import SMALL_BYTES, AppendSender
from coord.engine.raft.slow_links import SlowLinks
from coord.engine.raft.snapshot_transfer import EntryReceiver, OutgoingSnapshot, SnapshotReceiver
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import StoredSnapshot
from coord.errors import BrokenInvariant, CoordError
from coord.interfaces import Clock
from coord.store.v1 import peer_pb2
from coord.wire.commands import is_renewal, peek_roster

REPLIES = ("append_reply", "vote_reply")


class Replicator:
    """Handles one node's Raft messages. After any exception, its owner must stop the node."""

    def __init__(
        self,
        membership: Membership,
        name: NodeName,
        journal: Journal,
        settings: EngineSettings,
        clock: Clock,
    ) -> None:
        self.ready = Ready()
        self.outgoing_snapshot: OutgoingSnapshot | None = None
        """The newest saved snapshot, for followers that need one. Never reset to None (D21)."""
        self.sender = AppendSender(journal, clock, self._send, lambda: self.outgoing_snapshot)
        self.name = name
        self.membership = membership
        self.journal = journal
        self._clock = clock
        self._election_min_s = settings.election_min_ms / 1000
        self.progress: dict[NodeName, FollowerProgress] = {}
        self.backoff = Backoff(settings, clock)
        self.slow_links = SlowLinks(settings, clock, self.backoff)
        self.elections = Elections(
            name, membership, journal, settings, clock, self._send, self._has_quorum, self.backoff
        )
        self.expects_proposal = False
        """See `Engine.step`."""
        self.deferral = Deferral(membership, settings)
        self.transferee: NodeName | None = None
        self._transfer_deadline_s = 0.0
        self._receiver = SnapshotReceiver()
        self._parts = EntryReceiver()
        self._replied: dict[NodeName, None] = {}
        """The followers whose replies in this step may have made room for more."""
        self.installed: StoredSnapshot | None = None
        """A snapshot received from the leader that is not on this node's disk yet."""

    def attach_core(self, core: RaftCore) -> None:
        """Completes construction. The core is created second, because it refers to this object."""
        self.core = self.elections.core = self.sender.core = self.deferral.core = core
        self._sync_members(Roster())
        self._start_index = LogIndex(0 if self.journal.abstaining else self.journal.last_index)

    # ---- a step ----

    def observe_stalls(self) -> None:
        """Call before handling any input: a stall that has just ended delays the election."""
        if delay_s := self.backoff.observe():
            self.core.delay_election(delay_s)

    def advance(self, proposals: Sequence[tuple[int, bytes]]) -> None:
        """Appends the proposals, ticks the core, and collects the committed entries."""
        now_s = self._clock.engine_s()
        self._continue_transfer(now_s)
        led = self.core.is_leader()
        if proposals or self.sender.sends_ahead:
            self._append(proposals)
        if led and not self._has_quorum(self._election_min_s):
            self._expect_replies()
            self._invite_successor()
        self.elections.before_tick()
        self.core.tick()
        if led and not self.core.is_leader():
            self._invite_all()  # It has lost its majority.
        self.elections.after_tick()
        for peer in self._replied:
            if self.core.is_leader() and self.core.is_connected(peer):
                self.sender.send(peer, self.progress[peer], heartbeat=False)
        self._replied.clear()
        if led and self.core.committed:
            self.deferral.on_commit()
        self.sender.end_step()
        self.ready.committed, self.core.committed = self.core.committed, []

    def _append(self, proposals: Sequence[tuple[int, bytes]]) -> None:
        if self.core.is_leader() and self.transferee is None:
            voters = {peer: self.progress[peer] for peer in self.membership.voters}
            for number, command in self.sender.admit(proposals, voters, self.membership.quorum):
                roster = peek_roster(command)
                if roster is not None and self.check_change(roster):
                    self.ready.dropped.append(number)
                    continue
                index = LogIndex(self.core.append(command))
                self.sender.on_append()
                if roster is not None or len(command) >= SMALL_BYTES or is_renewal(command, 0):
                    self.deferral.awaited_index = index
                self.ready.placed.append((number, index, self.core.term()))
                self.ready.appended.append((index, self.core.term()))
                if roster is not None:
                    self._update_membership([self.journal[-1]])
        else:
            self.ready.dropped += [number for number, _ in (*self.sender.drop_held(), *proposals)]

    def _expect_replies(self) -> None:
        """For a leader whose quorum is overdue: measures how late the missing replies arrive."""
        recent = self._recent(self.membership.voters, self._election_min_s)
        for peer in self.membership.voters:
            if peer not in recent and self.core.is_connected(peer):
                self.backoff.expect(peer, self.progress[peer].last_contact_s)

    def step_down_after_s(self) -> float:
        """How long a leader waits for a majority. If the nodes that follow it are no majority by
        themselves, a successor would probably have to wait for the same slow one."""
        core = self.core
        following = [
            v for v in self.membership.voters if core.is_connected(v) and core.match_index(v)
        ]
        if len(following) + 1 == self.membership.quorum:
            return self.backoff.longest_timeout_s()
        return self.backoff.timeout_s()

    def _invite_all(self) -> None:
        """For a leader that steps down. Those that still follow it need not wait for a timeout."""
        for peer in self.membership.voters:
            self._send(peer, invitation=peer_pb2.Invitation())

    def _invite_successor(self) -> None:
        if not self._has_quorum(self.slow_links.timeout_s):
            voters = list(filter(self.core.is_connected, self.membership.voters))
            recent = self._recent(voters, self.slow_links.timeout_s)
            if len(voters) >= self.membership.quorum and (
                peer := self.slow_links.choose_invitee([v for v in voters if v not in recent])
            ):
                self._send(peer, invitation=peer_pb2.Invitation())

    # ---- membership ----

    @property
    def since(self) -> int:
        """Identifies this node in its replies. After a loss, the log may lack the configuration
        that added this node, and a leader that ignored its replies could never refill it."""
        if not self.journal.abstaining:
            return self.membership.since
        return max({self.membership.since, self.journal.since} - {UNKNOWN}, default=UNKNOWN)

    def _update_membership(self, entries: Sequence[validation.LogEntry]) -> None:
        """Applies the configurations among newly appended entries."""
        before = self.membership.roster
        if self.membership.on_append(entries):
            self._sync_members(before)

    def _sync_members(self, before: Roster) -> None:
        membership = self.membership
        previous_since = {node.name: node.since for node in before.nodes}
        new = [
            node.name
            for node in membership.roster.nodes
            if node.name != self.name and previous_since.get(node.name) != node.since
        ]
        self.progress |= {peer: FollowerProgress(self._clock.engine_s()) for peer in new}
        learners = [peer for peer in membership.others if peer not in membership.voters]
        self.core.set_members(membership.voters, learners, new)

    def check_change(self, roster: Roster) -> CoordError | None:
        """Why this leader may not append this configuration now; None: it may."""
        if not self.core.is_leader():
            return None  # A follower drops the proposal anyway.
        answering = self._recent(self.membership.others, self._reply_timeout_s())
        return self.membership.check_change(
            roster,
            committed=self.core.commit_index(),
            noop_index=self.core.noop_index(),
            matches={peer: self.core.match_index(peer) for peer in answering},
        )

    # ---- outgoing messages ----

    def on_core_message(self, peer: NodeName, message: dict[str, Any]) -> None:
        match message["type"]:
            case "request_vote":
                self.elections.request_vote(peer)
            case "response_vote":
                self._send(peer, vote_reply=peer_pb2.VoteReply(granted=True))
            case other:
                raise BrokenInvariant(
                    f"PySyncObj sent a message of type {other}, which coord never uses"
                )

    def send_to_followers(self) -> None:
        in_series = self.expects_proposal and 0 < len(self.ready.placed) <= BATCH_MAX
        self.deferral.choose(self._clock.engine_s(), in_series=in_series)
        for peer in self.membership.others:
            if peer in self.deferral.peers and self._lacks_only_new(peer):
                self.sender.defer(self.progress[peer])
            elif self.core.is_connected(peer):
                self.sender.send(peer, self.progress[peer], heartbeat=True)
        self._replied.clear()

    def _lacks_only_new(self, peer: NodeName) -> bool:
        """Apart from deferred entries. A follower that is catching up is never left out."""
        is_deferred = self.progress[peer].deferred_bytes > 0
        return is_deferred or self.core.next_index(peer) == self.ready.placed[0][1]

    def take_deferred(self) -> list[tuple[NodeName, peer_pb2.Raft]]:
        """For a leader whose sync is slow: any follower may have to take over."""
        if not self.deferral.peers:
            return []
        self.send_to_followers()
        messages, self.ready.outbox = self.ready.outbox, []
        return messages

    def _has_unsent(self, peer: NodeName) -> bool:
        if self.progress[peer].deferred_bytes:
            return False
        return self.core.next_index(peer) <= self.journal.last_index

    def oldest_needed(self, index: int) -> int:
        """The oldest entry that a follower which is catching up needs, at most `index`."""
        following = self._recent(self.membership.others, self._reply_timeout_s())
        return self.sender.oldest_needed(filter(self.core.is_connected, following), index)

    def _send(self, peer: NodeName, raft_term: int = 0, **kind: Any) -> None:
        if self.core.is_connected(peer):
            message = peer_pb2.Raft(
                raft_term=raft_term or self.core.term(), since=self.since, **kind
            )
            self.ready.outbox.append((peer, message))

    # ---- incoming messages ----

    def on_connection(self, peer: NodeName, connected: bool) -> None:
        """The link to the peer came up or went down. Messages in flight are lost."""
        self.core.set_connected(peer, connected)
        self.backoff.forget(peer)
        self.slow_links.forget(peer)
        if peer == self.core.leader():
            if connected:
                self.elections.on_leader_reconnected()
            else:
                self.elections.on_leader_disconnected()
        if peer not in self.membership.others:
            return
        if connected:
            self.elections.on_peer_connected()
        self.progress[peer] = self.progress[peer].reconnected()
        if self.core.is_leader():
            self.core.set_last_response(peer, self.progress[peer].last_contact_s)
            # Resume after the match index. If that is unknown, the peer's reply corrects it.
            matched = self.core.match_index(peer)
            self.core.rewind(peer, matched + 1 if matched else self.core.next_index(peer))

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> None:
        self.backoff.received(peer)
        kind = message.WhichOneof("kind")
        if kind in REPLIES and not self.membership.accepts_reply(peer, message.since):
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
                self.elections.on_timeout_now()
            case "invitation" if peer == self.core.leader() and message.raft_term == self._term():
                self.elections.on_invitation()

    def _term(self) -> int:
        return self.core.term()

    def _known_committed(self) -> int:
        """Includes what was committed before a restart, which the core has yet to learn again."""
        return max(self.core.commit_index(), self.journal.committed)

    def _on_append(self, peer: NodeName, raft_term: int, append: peer_pb2.Append) -> None:
        if not validation.is_contiguous(append) or not self._is_leader(
            peer, raft_term, append.sequence
        ):
            return
        self._check_rollback(raft_term, append.acked_index)
        has_part = append.HasField("part")
        whole = self._parts.add(self.journal, append) if has_part else append
        result = validation.match_append(self.journal, self._known_committed(), whole)
        if isinstance(result, validation.LogMismatch):
            self._follow(peer, raft_term, None)
            reply = peer_pb2.AppendReply(
                reset=True, next_index=result.index + 1, conflict_term=result.raft_term
            )
        else:
            self._follow(peer, raft_term, result)
            self._update_membership(result.entries)
            self.ready.appended += [(LogIndex(index), term) for _, index, term in result.entries]
            reply = peer_pb2.AppendReply(success=True, next_index=result.acked_index + 1)
            if has_part:
                reply.part_bytes = self._parts.received_bytes
            if result.entries:
                reply.sync_ms = self.journal.last_sync_ms
                self._receiver.reset()
        reply.sequence = append.sequence
        self._send(peer, append_reply=reply)

    def _is_leader(self, peer: NodeName, raft_term: int, sequence: int) -> bool:
        """Whether the sender is a current leader. A stale one is sent the newer term (D9)."""
        if raft_term < self._term():
            self._send(peer, append_reply=peer_pb2.AppendReply(sequence=sequence))
            return False
        if raft_term == self._term() and self.core.leader() not in (None, peer):
            raise Contradiction(
                f"{peer} and {self.core.leader()} are both leader in raft term {raft_term}: a "
                "node has lost its vote from disk, and the cluster may have lost acknowledged "
                f"changes. {validation.CONTRADICTION_REMEDY}"
            )
        return True

    def _check_rollback(self, raft_term: int, acked_index: int) -> None:
        if self.membership.since != UNKNOWN:  # Otherwise the leader means this node's predecessor.
            validation.check_rollback(self.journal.last_index, self._term(), acked_index, raft_term)

    def _follow(self, leader: NodeName, raft_term: int, match: validation.LogMatch | None) -> None:
        self.elections.on_leader_contact(leader)
        self.core.handle_append(leader, raft_term, match)

    def _on_append_reply(self, peer: NodeName, raft_term: int, reply: peer_pb2.AppendReply) -> None:
        """Only replies from the current term count (D6)."""
        if raft_term > self._term():
            if self.core.is_leader():
                self._invite_all()  # The peer may be a candidate that the others have rejected.
            self.core.step_down(raft_term)
        if raft_term != self._term() or not self.core.is_leader():
            return
        progress = self.progress[peer]
        # An append can wait for two syncs of the follower, and its reply for one of this node.
        disk_ms = 2 * (reply.sync_ms or self.journal.last_sync_ms) + self.journal.last_sync_ms
        sent = progress.record_reply(reply.sequence, self._clock.engine_s(), disk_ms / 1000)
        self.core.set_last_response(peer, progress.last_contact_s)
        if reply.success:
            self._on_accepted(peer, reply)
        elif reply.reset and progress.may_rewind(reply.sequence):
            if peer not in self.membership.voters:
                self.core.reset_match_index(peer)
            next_index = validation.next_to_try(
                self.journal, reply.next_index - 1, reply.conflict_term
            )
            self.core.rewind(peer, next_index)
        if sent is not None:
            self.slow_links.record_reply(peer, sent, disk_ms / 1000)
        if reply.success:
            sent = progress.take_part(reply.sequence) or sent
        if sent is not None:
            self.sender.on_reply(peer, progress, sent, reply)
        if self._has_unsent(peer) or self.sender.sends_ahead:
            self._replied[peer] = None

    def _on_accepted(self, peer: NodeName, reply: peer_pb2.AppendReply) -> None:
        self.progress[peer].accepted = reply.sequence
        self.core.handle_ack(peer, reply.next_index - 1)

    def is_confirmed(self, check: LeadershipCheck) -> bool:
        """Whether a majority has accepted a message that this leader sent after the check."""
        if not self.core.is_leader() or self._term() != check.raft_term:
            return False
        confirming = sum(
            self.progress[peer].accepted > check.sequences.get(peer, 0)
            for peer in self.membership.voters
        )
        return confirming + self.membership.is_voter >= self.membership.quorum

    # ---- heartbeat fast path ----

    def is_idle(self) -> bool:
        """Whether `tick` has the same result as a step without input."""
        core = self.core
        if not core.is_leader():
            is_due = self._clock.engine_s() >= core.due_s()
            return not is_due and self.elections.is_idle()
        return (
            core.applied_index() == self.journal.last_index
            and not (self.transferee or self.sender.sends_ahead or self.deferral.peers)
            and self._has_quorum(self._election_min_s)
        )

    def tick(self) -> list[tuple[NodeName, peer_pb2.Raft]]:
        """For an idle node. Returns the leader's heartbeats, if they are due."""
        self.observe_stalls()
        if not self.core.is_leader() or self._clock.engine_s() < self.core.due_s():
            return []
        self.core.send_appends()
        messages, self.ready.outbox = self.ready.outbox, []
        return messages

    def try_fast_path(
        self, peer: NodeName, message: peer_pb2.Raft
    ) -> tuple[bool, peer_pb2.Raft | None]:
        """Handles a heartbeat that changes nothing, or the reply to one, without a step.

        Nearly all messages of an idle cluster are of this kind, and a step would have the same
        result. Anything with a new term, entry or commit index must go through `receive`. Call this
        only between steps, with no input queued, and for a heartbeat with everything on disk.

        Returns whether the message was handled, and the reply to send, if any.
        """
        self.observe_stalls()
        self.backoff.received(peer)
        match message.WhichOneof("kind"):
            case "append" if self._is_idle_heartbeat(peer, message.raft_term, message.append):
                return True, self._reply_to_heartbeat(peer, message)
            case "append_reply" if self._is_idle_reply(peer, message):
                reply, progress = message.append_reply, self.progress[peer]
                if sent := progress.record_reply(reply.sequence, self._clock.engine_s()):
                    self.slow_links.record_reply(peer, sent)
                self.core.set_last_response(peer, progress.last_contact_s)
                self._on_accepted(peer, reply)
                return True, None
            case _:
                return False, None

    def _is_idle_heartbeat(self, peer: NodeName, raft_term: int, append: peer_pb2.Append) -> bool:
        """An append from the current leader with no entries and no new commit index."""
        core = self.core
        return (
            not append.entries
            and core.leader() == peer
            and raft_term == core.term()
            and core.is_connected(peer)
            and validation.is_heartbeat(self.journal, core.commit_index(), append)
        )

    def _reply_to_heartbeat(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft:
        self.elections.on_leader_contact(peer)
        self.core.reset_election_timer()
        append = message.append
        reply = peer_pb2.AppendReply(
            success=True, next_index=append.previous_index + 1, sequence=append.sequence
        )
        return peer_pb2.Raft(raft_term=message.raft_term, since=self.since, append_reply=reply)

    def _is_idle_reply(self, peer: NodeName, message: peer_pb2.Raft) -> bool:
        """A reply that acknowledges only committed entries, from a peer that lacks nothing."""
        reply, core = message.append_reply, self.core
        progress = self.progress.get(peer)
        return (
            reply.success
            and core.is_leader()
            and message.raft_term == core.term()
            and reply.next_index - 1 <= core.commit_index()
            and progress is not None
            and self.transferee is None
            and not self.sender.sends_ahead
            and not self._has_unsent(peer)
            and self.membership.accepts_reply(peer, message.since)
        )

    # ---- becoming leader, and leadership transfer ----

    def on_become_leader(self, no_op: tuple[LogIndex, int]) -> None:
        """Resets the followers' progress. `no_op`: (index, term) of the term's first entry."""
        now_s = self._clock.engine_s()
        self.progress = {other: FollowerProgress(now_s) for other in self.membership.others}
        self.transferee = None
        self.ready.appended.append(no_op)

    def transfer_leadership(self, to: NodeName) -> bool:
        """Names the transferee; later steps carry out the transfer. False: it does not qualify."""
        if not (
            self.core.is_leader()
            and to in self._recent(self.membership.voters, self._reply_timeout_s())
            and self.core.is_connected(to)
            and self.core.match_index(to) >= self.journal.first_index
        ):
            return False
        self.start_transfer(to)
        return True

    def start_transfer(self, peer: NodeName) -> None:
        self.transferee = peer
        self._transfer_deadline_s = self._clock.engine_s() + self._election_min_s

    def _continue_transfer(self, now_s: float) -> None:
        """Sends TimeoutNow once the transferee has caught up. Proposals are dropped until then, so
        the transfer is abandoned after the minimum election timeout."""
        if self.transferee is None:
            return
        if not self.core.is_leader() or now_s >= self._transfer_deadline_s:
            self.transferee = None
        elif self.core.match_index(self.transferee) == self.journal.last_index:
            self._send(self.transferee, timeout_now=peer_pb2.TimeoutNow())

    # ---- snapshots ----

    def _on_snapshot_chunk(
        self, peer: NodeName, raft_term: int, chunk: peer_pb2.SnapshotChunk
    ) -> None:
        if not self._is_leader(peer, raft_term, chunk.sequence):
            return
        self._check_rollback(raft_term, chunk.acked_index)
        validation.check_snapshot(self.journal, self._known_committed(), chunk)
        self._follow(peer, raft_term, None)
        reply = peer_pb2.AppendReply(sequence=chunk.sequence)
        if not validation.needs_snapshot(self.journal, self.core.commit_index(), chunk):
            self._receiver.reset()
            reply.success, reply.next_index = True, chunk.last_index + 1
        else:
            snapshot = self._receiver.add(chunk)
            reply.snapshot_bytes = self._receiver.received_bytes
            if snapshot is not None:
                self._install(snapshot)
                reply.success, reply.next_index = True, snapshot.index + 1
        self._send(peer, append_reply=reply)

    def _install(self, snapshot: StoredSnapshot) -> None:
        validation.reset_to_snapshot(self.journal, snapshot)
        before = self.membership.roster
        self.membership.restore(snapshot.index, snapshot.nodes)
        self._sync_members(before)
        self.core.restore(snapshot)
        self.ready.install = StateSnapshot(
            LogIndex(snapshot.index), snapshot.raft_term, snapshot.payload
        )
        self.installed = snapshot

    # ---- status ----

    def _reply_timeout_s(self) -> float:
        """Not extended by this node's stalls, so that its status after a pause is not stale."""
        return self._election_min_s + self.backoff.extra_s

    def _has_quorum(self, within_s: float) -> bool:
        """Whether a majority, counting this node, has replied within `within_s`."""
        since_s, count = self._clock.engine_s() - within_s, 1
        for peer in self.membership.voters:
            count += self.progress[peer].last_contact_s > since_s
        return count >= self.membership.quorum

    def _recent(self, peers: Sequence[NodeName], within_s: float) -> list[NodeName]:
        """The peers that have replied within `within_s`."""
        since_s = self._clock.engine_s() - within_s
        return [peer for peer in peers if self.progress[peer].last_contact_s > since_s]

    def status(self) -> EngineStatus:
        role, leader = self.core.role(), self.core.leader()
        leads = role is RaftRole.LEADER
        has_contact = leader is not None and self.elections.has_leader_contact()
        return EngineStatus(
            role=role,
            leader=leader,
            raft_term=self.core.term(),
            last_index=LogIndex(self.journal.last_index),
            commit_index=LogIndex(self.core.commit_index()),
            first_index=LogIndex(self.journal.first_index),
            noop_index=LogIndex(self.core.noop_index()),
            quorum=self._has_quorum(self._reply_timeout_s()) if leads else has_contact,
            peers=tuple(
                PeerStatus(
                    peer,
                    self.core.is_connected(peer),
                    LogIndex(self.core.match_index(peer)),
                    self.progress[peer].last_contact_s if leads else 0.0,
                )
                for peer in self.membership.others
            ),
            elections=self.core.elections,
            election_backoff_ms=round(self.backoff.extra_s * 1000),
            journal_bytes=self.journal.size_bytes,
            sync_ms=self.journal.last_sync_ms,
            abstaining=self.journal.abstaining,
            start_index=self._start_index,
        )
