"""The engine's step cycle: queue inputs, run a step, and make its results durable.

Three things happen between or beside the steps: inputs are queued, one thread syncs the journal,
and another saves snapshots. None of them touches the data that a step works on.

No step runs during a sync, however long it takes. Meanwhile a follower still shows the leader that
it is alive, and a leader can hand over. Neither says anything about the contents of the disk.
"""

import logging
import threading
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from math import inf

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.engine.interface import (
    DiskGrade,
    EngineStatus,
    LeadershipCheck,
    LeaderStatus,
    LogTail,
    RaftRole,
    Ready,
    StateSnapshot,
)
from coord.engine.raft.core import RaftCore
from coord.engine.raft.disk_health import DiskHealth
from coord.engine.raft.handover import LeaderHandover
from coord.engine.raft.membership import Membership
from coord.engine.raft.replication import Replicator
from coord.engine.raft.snapshot_transfer import OutgoingSnapshot
from coord.engine.raft.validation import LogEntry, entry_at, reconcile
from coord.engine.settings import LOW_SPACE_SHARE, EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.engine.stored_log import tail_of
from coord.errors import BrokenInvariant, TooMuch
from coord.interfaces import Clock, Disk
from coord.store.v1 import peer_pb2
from coord.wire.commands import peek_roster

log = logging.getLogger("coord.engine")

PROPOSALS_MAX = 10_000
"""Proposals queued for one step. A step takes a few ms, so a longer queue means a hung node."""
COMPACT_PER_STEP = 10_000
"""Entries that one step frees after a snapshot. Freeing more would delay heartbeats."""
INBOX_MAX = 50_000
"""Messages queued for one step. More are dropped, which Raft tolerates."""
INBOX_BYTES_MAX = 64 << 20
"""The same limit in bytes: eight times what a leader may have in flight."""
SYNC_WAIT_MS = 5000
"""For this long a node that waits for its disk counts as part of a majority."""


class _CurrentEngine(threading.local):
    """The clock of the engine that this thread is running. Simulated nodes share a process, but
    each has its own clock."""

    clock: Clock | None = None


current = _CurrentEngine()


class Stepper(ABC):
    """Implements `coord.engine.interface.Engine`. A subclass supplies the Raft core."""

    def __init__(
        self,
        name: NodeName,
        initial_nodes: Sequence[NodeName],
        clock: Clock,
        disk: Disk,
        settings: EngineSettings,
    ) -> None:
        self._clock = clock
        self._disk = disk
        self._settings = settings
        self._journal = Journal(disk, fsync=settings.fsync, clock=clock)
        self._store = SnapshotStore(disk)
        self._saving = threading.Lock()
        self._replicator = Replicator(
            Membership(name, initial_nodes), name, self._journal, settings, clock
        )
        self._health = DiskHealth(settings, clock, disk)
        self._handover = LeaderHandover(self._replicator, self._health, settings, clock)
        self._replicator.elections.has_better_candidate = self._handover.has_better_candidate
        self._unsynced_outbox: Sequence[tuple[NodeName, peer_pb2.Raft]] = ()
        self._linked: set[NodeName] = set()
        self._inbox: list[tuple[NodeName, peer_pb2.Raft | bool]] = []
        self._inbox_bytes = 0
        self._proposals: list[tuple[int, bytes]] = []
        self._proposed = 0
        self._compact_to = 0
        self._must_sync = False
        self._synced = (0, 0)
        """The term and the last index that are known to be on disk."""
        self._failure: BaseException | None = None
        self._leadership = LeaderStatus(False, None, 0, LogIndex(0))
        self._context = _EngineContext(self)

    @abstractmethod
    def _create_core(self, replicator: Replicator) -> RaftCore:
        """Creates the Raft core on the replicator's journal."""

    def join(self) -> None:
        """Marks this node as joining a running cluster. Call it before `start`."""
        self._replicator.membership.bootstrap(())

    def start(self) -> StateSnapshot | None:
        with self._context:
            self._journal.open()
            snapshot = self._store.load()
            reconcile(self._journal, snapshot)
            membership = self._replicator.membership
            if snapshot is not None:
                membership.restore(snapshot.index, snapshot.nodes)
            membership.on_append(
                [e for e in self._journal[:] if snapshot is None or e[1] > snapshot.index]
            )
            core = self._create_core(self._replicator)
            self._replicator.attach_core(core)
            first_new = 0
            if snapshot is not None:
                core.restore(snapshot)
                self._replicator.outgoing_snapshot = OutgoingSnapshot.of(snapshot)
                first_new = snapshot.index + 1
            self._replicator.ready.appended = [
                (LogIndex(index), term) for _, index, term in self._journal[:] if index >= first_new
            ]
            if self._replicator.elections.may_campaign and not membership.voters:
                core.campaign()
        if snapshot is None:
            return None
        return StateSnapshot(LogIndex(snapshot.index), snapshot.raft_term, snapshot.payload)

    def expire_election_timer(self) -> None:
        """Has the next step start a pre-vote, which a cluster with a leader rejects."""
        with self._context:
            self._replicator.core.expire_election_timer()

    def expire_space_check(self) -> None:
        """Has the next step read the disk's free space."""
        self._health.expire_space_check()

    # ---- inputs ----

    def propose(self, command: bytes) -> int:
        if len(command) > self._settings.max_command_bytes:
            raise TooMuch(
                f"a command of {len(command)} bytes is above the limit of "
                f"{self._settings.max_command_bytes}",
                limit=self._settings.max_command_bytes,
                size=len(command),
            )
        if len(self._proposals) >= PROPOSALS_MAX:
            raise TooMuch(f"{PROPOSALS_MAX} commands are already queued: try again later")
        roster = peek_roster(command)
        if roster is not None and command != self._replicator.membership.command:
            error = self._replicator.check_change(roster)
            if error:
                raise error
        self._proposed += 1
        self._proposals.append((self._proposed, command))
        return self._proposed

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft | None:
        if not self._is_known(peer) or len(self._inbox) >= INBOX_MAX:
            return None
        self._handover.observe(peer, message)
        # The fast path must not overtake queued input or acknowledge unsynced state.
        must_wait = self._must_sync and not self._is_reply_in_short_sync(message)
        if not (self._inbox or must_wait or self._failure) and self._leadership.raft_term:
            with self._context:
                handled, reply = self._replicator.try_fast_path(peer, message)
            if handled:
                return None if reply is None else self._add_grade(reply)
        size = message.ByteSize()
        if self._inbox_bytes + size <= INBOX_BYTES_MAX:
            self._inbox_bytes += size
            self._inbox.append((peer, message))
            if self._must_sync and message.HasField("append"):
                return self._reply_during_sync(peer, message)
        return None

    def _is_reply_in_short_sync(self, message: peer_pb2.Raft) -> bool:
        """The slower follower often acknowledges an entry while the leader syncs the next. A long
        sync must go on counting as a stall."""
        is_short = self._health.running_ms < self._settings.append_period_ms
        return is_short and message.HasField("append_reply")

    def _reply_during_sync(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft | None:
        """A reply that acknowledges nothing. Without it, a leader whose majority includes a slow
        disk would step down, although its entries commit."""
        running_ms, raft_term = self._health.running_ms, message.raft_term
        if running_ms < self._settings.append_period_ms or raft_term < self._leadership.raft_term:
            return None
        self._leadership = LeaderStatus(False, peer, raft_term, LogIndex(0), True)
        if running_ms >= SYNC_WAIT_MS:
            return None
        reply = peer_pb2.AppendReply(sequence=message.append.sequence)
        since = self._replicator.since
        return self._add_grade(peer_pb2.Raft(raft_term=raft_term, since=since, append_reply=reply))

    def _add_grade(self, message: peer_pb2.Raft) -> peer_pb2.Raft:
        if grade := self._health.grade:
            message.disk_grade, message.sync_ms = grade, round(self._health.sync_ms)
        return message

    def observe_report(self, peer: NodeName, report: peer_pb2.NodeReport) -> None:
        self._handover.observe_report(peer, report)
        self._replicator.backoff.set_overloaded(peer, report.overloaded)
        self._replicator.slow_links.set_streams(peer, report.streams)

    @property
    def has_input(self) -> bool:
        return bool(self._inbox or self._proposals)

    def connected(self, peer: NodeName) -> None:
        self._linked.add(peer)
        self._inbox.append((peer, True))

    def disconnected(self, peer: NodeName) -> None:
        if self._is_known(peer):
            self._inbox.append((peer, False))
        self._linked.discard(peer)
        self._handover.peers.pop(peer, None)

    def _is_known(self, peer: NodeName) -> bool:
        """In this node's configuration, or accepted by the transport for a newer one (D10)."""
        return peer in self._linked or peer in self._replicator.membership.others

    # ---- the step ----

    def step(self, *, expects_proposal: bool = False) -> Ready:
        with self._context:
            if self._must_sync:
                raise BrokenInvariant(
                    "step() was called before sync() made the previous step durable"
                )
            if self._is_idle_leader():
                return Ready()
            replicator = self._replicator
            replicator.expects_proposal = expects_proposal
            replicator.observe_stalls()
            inbox, self._inbox, self._inbox_bytes = self._inbox, [], 0
            proposals, self._proposals = self._proposals, []
            for peer, item in inbox:
                if isinstance(item, bool):
                    replicator.on_connection(peer, item)
                else:
                    replicator.receive(peer, item)
            self._health.check_space()
            if grade := self._health.grade:
                self._hand_over()
            replicator.advance(proposals)
            self._compact()
            ready, replicator.ready = replicator.ready, Ready()
            if grade:
                for _, message in ready.outbox:
                    self._add_grade(message)
            ready.must_sync = self._journal.dirty or replicator.installed is not None
            self._must_sync = ready.must_sync
            core = replicator.core
            if ready.must_sync and replicator.installed is None:
                self._release_appends_early(core, ready)
            if ready.must_sync:
                self._unsynced_outbox = ready.outbox
                self._health.begin_sync()
            leads, leader = core.is_leader(), core.leader()
            elections = replicator.elections
            in_contact = leads or (leader is not None and elections.has_leader_contact())
            lost_s = inf if in_contact else elections.contact_lost_s()
            self._leadership = LeaderStatus(
                leads, leader, core.term(), LogIndex(core.noop_index()), in_contact, lost_s
            )
            return ready

    def is_idle(self) -> bool:
        if self._must_sync or self._inbox or self._proposals or self._compact_to:
            return False
        return self._leadership.in_contact and self._replicator.is_idle()

    def tick(self) -> list[tuple[NodeName, peer_pb2.Raft]] | None:
        with self._context:
            self._health.check_space()
            if self.is_idle() and not self._health.grade:
                return self._replicator.tick()
        due_s = self.due_s()  # It is never before its own reading of the clock, so it comes first.
        return [] if self._clock.engine_s() < due_s else None

    def _is_idle_leader(self) -> bool:
        """After most commits the node takes a step only to plan, and proposes nothing."""
        replicator = self._replicator
        return (
            not (self._inbox or self._proposals or self._compact_to)
            and self._leadership.is_leader
            and not (replicator.transferee or replicator.sender.sends_ahead or self._health.grade)
            and self._clock.engine_s() < replicator.core.due_s()
        )

    def _release_appends_early(self, core: RaftCore, ready: Ready) -> None:
        """Moves a leader's appends to `ready.early`, so that it and its followers write in
        parallel.

        The replies are counted in a later step, after the local sync, so a commit still needs a
        majority of disks. Votes and replies report the state of the local disk and must wait for
        it. So must a leader whose own term or committed entries are not on disk yet.
        """
        term, last_index = self._synced
        if core.is_leader() and core.term() == term and core.commit_index() <= last_index:
            outbox, ready.outbox = ready.outbox, []
            for peer, message in outbox:
                early = message.HasField("append")
                (ready.early if early else ready.outbox).append((peer, message))

    def sync(self) -> None:
        with self._context:
            installed = self._replicator.installed
            if installed is not None:
                # The snapshot first: a journal that starts after a missing one is unusable.
                self._save(installed)
                self._replicator.installed = None
            self._journal.since = self._replicator.since
            self._journal.sync()
            self._synced = (self._replicator.core.term(), self._journal.last_index)
            self._health.end_sync()
            for _, message in self._unsynced_outbox:
                self._add_grade(message)
            self._unsynced_outbox, self._must_sync = (), False

    @property
    def poll_ms(self) -> int:
        return self._settings.append_period_ms

    def poll_sync(self) -> list[tuple[NodeName, peer_pb2.Raft]]:
        self._health.poll()
        if self._leadership.is_leader and (deferred := self._replicator.take_deferred()):
            return [(peer, self._add_grade(message)) for peer, message in deferred]
        successor = self._hand_over() if self._leadership.is_leader else None
        last = (self._leadership.raft_term, self._journal.last_index)
        if successor is None or self._handover.peers[successor].acked != last:
            return []
        message = peer_pb2.Raft(
            raft_term=last[0], since=self._replicator.since, timeout_now=peer_pb2.TimeoutNow()
        )
        return [(successor, self._add_grade(message))]

    def _hand_over(self) -> NodeName | None:
        """Starts a leadership transfer if a peer has a better disk, and returns that peer."""
        successor = self._handover.choose_successor()
        if successor is not None:
            self._replicator.start_transfer(successor)
            log.warning(
                "handing leadership to a node with a better disk",
                extra={"peer": successor, "disk": self._health.grade.name.lower()},
            )
        return successor

    @property
    def low_on_space(self) -> bool:
        return self._health.space is not DiskGrade.HEALTHY

    def due_s(self) -> float:
        now_s = self._clock.engine_s()
        if self._inbox or self._proposals:
            return now_s
        return max(now_s, min(self._replicator.core.due_s(), self._replicator.backoff.due_s()))

    def check_leadership(self) -> LeadershipCheck:
        replicator = self._replicator
        replicator.core.send_soon()
        sequences = {peer: progress.sequence for peer, progress in replicator.progress.items()}
        return LeadershipCheck(replicator.core.term(), sequences)

    def confirmed_index(self, check: LeadershipCheck) -> LogIndex | None:
        return LogIndex(self._journal.last_index) if self._replicator.is_confirmed(check) else None

    def limit_backoff(self, lease_ms: int | None) -> None:
        self._replicator.backoff.limit_for_lease(lease_ms)
        self._handover.lease_ms = lease_ms

    def leadership(self) -> LeaderStatus:
        return self._leadership

    @property
    def roster(self) -> tuple[Roster, LogIndex]:
        """The configuration in effect and its log index; 0: the initial configuration."""
        membership = self._replicator.membership
        return membership.roster, LogIndex(membership.index)

    def status(self) -> EngineStatus:
        status, grade = self._replicator.status(), self._health.grade
        running_ms = int(self._health.running_ms)
        if status.quorum and not grade and not running_ms:
            return status
        view = self._leadership
        if self._must_sync and view.leader is not None and not view.is_leader:
            # It may have heard from a new leader during the sync.
            status = replace(
                status, role=RaftRole.FOLLOWER, leader=view.leader, raft_term=view.raft_term
            )
        quorum = status.quorum or self._majority_waits_for_disk(status)
        return replace(status, quorum=quorum, disk=grade, sync_running_ms=running_ms)

    def _majority_waits_for_disk(self, status: EngineStatus) -> bool:
        """A node reads no message during its sync, and a leader sends none. So the usual timeouts
        would report a lost majority while entries still commit."""
        now_s, membership = self._clock.engine_s(), self._replicator.membership
        if status.role is RaftRole.LEADER:
            if self._health.running_ms >= SYNC_WAIT_MS:
                return False
            # A message and its reply can each wait for one sync, and then take another.
            wait_ms = self._settings.election_min_ms + 4 * min(self._health.sync_ms, SYNC_WAIT_MS)
            answering = [
                peer
                for peer in status.peers
                if peer.name in membership.voters and peer.name in self._linked
                if now_s - peer.last_contact_s < wait_ms / 1000
            ]
            return len(answering) + 1 >= membership.quorum
        leader = self._handover.peers.get(status.leader) if status.leader else None
        if leader is None or not (leader.sync_ms or self._must_sync or self._inbox):
            return False
        wait_ms = self._settings.election_max_ms + min(2 * leader.sync_ms, SYNC_WAIT_MS)
        return now_s - leader.led_s < wait_ms / 1000

    def log_tail(self, after: LogIndex) -> LogTail:
        return tail_of(self._journal, after)

    def transfer_leadership(self, to: NodeName | None = None) -> bool:
        if to is not None:
            return self._replicator.transfer_leadership(to)
        grade_of, match_index = self._handover.grade_of, self._replicator.core.match_index
        peers = sorted(
            self._replicator.membership.voters,
            key=lambda peer: (-grade_of(peer), match_index(peer), peer),
        )
        return any(map(self._replicator.transfer_leadership, reversed(peers)))

    # ---- snapshots ----

    def save(self, snapshot: StateSnapshot) -> None:
        previous = self._entry(snapshot.index - 1)
        self._save(
            StoredSnapshot(
                index=snapshot.index,
                raft_term=snapshot.raft_term,
                previous_index=previous[1] if previous else 0,
                previous_term=previous[2] if previous else 0,
                command=(self._entry(snapshot.index) or (b"", 0, 0))[0],
                payload=snapshot.payload,
                nodes=self._replicator.membership.command_at(snapshot.index),
            )
        )

    def _entry(self, index: int) -> LogEntry | None:
        """Retries, because a concurrent step may compact the log and shift list positions."""
        while True:
            try:
                entry = entry_at(self._journal, index)
            except IndexError:
                continue
            if entry is None or entry[1] == index:
                return entry

    def _save(self, snapshot: StoredSnapshot) -> None:
        """Never replaces a newer snapshot with an older one, whichever thread comes first."""
        with self._saving:
            saved = self._replicator.outgoing_snapshot
            if saved is None or saved.snapshot.index < snapshot.index:
                self._store.save(snapshot)
                self._replicator.outgoing_snapshot = OutgoingSnapshot.of(snapshot)

    def compact(self, index: LogIndex) -> None:
        self._compact_to = max(self._compact_to, index)

    def _compact(self) -> None:
        saved = self._replicator.outgoing_snapshot
        if not self._compact_to or saved is None:
            return
        covered = min(self._compact_to, saved.snapshot.index)
        self._compact_to = 0
        # The library always needs the entry before the snapshot's last one.
        position = covered - 1 - self._journal.first_index
        last = position - self._settings.tail_kept + 1
        bytes_left = self._settings.tail_bytes // (LOW_SPACE_SHARE if self.low_on_space else 1)
        while position > max(0, last) and bytes_left > 0:
            position -= 1
            bytes_left -= len(self._journal[position][0])
        position = min(
            position, self._replicator.oldest_needed(covered) - self._journal.first_index
        )
        if position > COMPACT_PER_STEP:
            position, self._compact_to = COMPACT_PER_STEP, covered  # The next step continues.
        if position > 0:
            self._journal.deleteEntriesTo(position)

    def close(self) -> None:
        self._failure = self._failure or BrokenInvariant("this engine is closed")


class _EngineContext:
    """Gives the library this engine's clock. Any exception stops the engine permanently, because
    the step is half done and its partial results must not be used."""

    __slots__ = ("_engine",)

    def __init__(self, engine: Stepper) -> None:
        self._engine = engine

    def __enter__(self) -> None:
        if self._engine._failure is not None:
            raise BrokenInvariant(
                f"this node's engine has stopped: {self._engine._failure}"
            ) from self._engine._failure
        current.clock = self._engine._clock

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        current.clock = None
        if error is not None:
            self._engine._failure = error
