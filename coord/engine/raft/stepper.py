"""The engine's outer half: inputs are noted, a step runs, its results become durable.

Three things happen beside the steps: the disk's sync, in one other thread, snapshots being saved in
a third, and inputs. None of them touches what a step works on.
"""

import threading
from abc import ABC, abstractmethod
from collections.abc import Sequence
from math import inf

from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.engine.port import EngineStatus, Leadership, Ready, StateSnapshot
from coord.engine.raft.core import RaftCore
from coord.engine.raft.membership import Membership
from coord.engine.raft.replication import Replicator
from coord.engine.raft.snapshot_transfer import OutgoingSnapshot
from coord.engine.raft.validation import LogEntry, entry_at, reconcile
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import Snapshot, SnapshotStore
from coord.errors import BrokenInvariant, TooMuch
from coord.ports import Clock, Disk
from coord.store.v1 import peer_pb2
from coord.wire.commands import peek_roster

PROPOSALS_MAX = 10_000
"""Noted for one step. A step takes a few milliseconds, so more than this is a node that hangs."""
COMPACT_PER_STEP = 10_000
"""Entries that a step frees, after a snapshot: more would keep heartbeats waiting."""
MESSAGES = 50_000
"""Noted for one step. What is above is dropped: Raft lives with lost messages."""
MESSAGE_BYTES = 64 << 20
"""The same by size: eight times what a leader sends without an answer."""


class _Running(threading.local):
    """The clock of the engine that this thread is in. Simulated nodes share a process, not a
    clock."""

    clock: Clock | None = None


running = _Running()


class Stepper(ABC):
    """Implements `coord.engine.port.Engine` around whatever `_found` makes."""

    def __init__(
        self,
        name: NodeName,
        founders: Sequence[NodeName],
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
            Membership(name, founders), name, self._journal, settings, clock
        )
        self._linked: set[NodeName] = set()
        self._inbox: list[tuple[NodeName, peer_pb2.Raft | bool]] = []
        self._inbox_bytes = 0
        self._proposals: list[tuple[int, bytes]] = []
        self._proposed = 0
        self._compact_to = 0
        self._disk_full = False
        self._space_due_s = -inf
        self._must_sync = False
        self._synced = (0, 0)
        """The term and the last index that are on the disk for sure."""
        self._failure: BaseException | None = None
        self._leadership = Leadership(False, None, 0, LogIndex(0))

    @abstractmethod
    def _found(self, replicator: Replicator) -> RaftCore:
        """The Raft itself, on the replicator's journal."""

    def join(self) -> None:
        """To be called before `start`: the cluster runs already, and this node did not found it."""
        self._replicator.membership.bootstrap(())

    def start(self) -> StateSnapshot | None:
        with _EngineContext(self):
            self._journal.open()
            snapshot = self._store.load()
            reconcile(self._journal, snapshot)
            membership = self._replicator.membership
            if snapshot is not None:
                membership.restore(snapshot.index, snapshot.nodes)
            membership.on_append(
                [e for e in self._journal[:] if snapshot is None or e[1] > snapshot.index]
            )
            core = self._found(self._replicator)
            self._replicator.attach_core(core)
            first_new = 0
            if snapshot is not None:
                core.restore(snapshot)
                self._replicator.outgoing_snapshot = OutgoingSnapshot.of(snapshot)
                first_new = snapshot.index + 1
            self._replicator.ready.appended = [
                (LogIndex(index), term) for _, index, term in self._journal[:] if index >= first_new
            ]
            if membership.is_voter and not membership.voters:
                core.campaign()
        if snapshot is None:
            return None
        return StateSnapshot(LogIndex(snapshot.index), snapshot.raft_term, snapshot.payload)

    # ---- inputs ----

    def propose(self, command: bytes) -> int:
        if len(command) > self._settings.max_command_bytes:
            raise TooMuch(
                f"a command of {len(command)} bytes is above the limit of "
                f"{self._settings.max_command_bytes}",
                limit=self._settings.max_command_bytes,
            )
        if len(self._proposals) >= PROPOSALS_MAX:
            raise TooMuch(f"{PROPOSALS_MAX} commands wait already: try again later")
        if self._disk_full:
            raise TooMuch(
                f"less than {self._settings.free_bytes_min} bytes are free on this node's disk: "
                "make room, then try again"
            )
        roster = peek_roster(command)
        if roster is not None and command != self._replicator.membership.command:
            why = self._replicator.check_change(roster)
            if why:
                raise why
        self._proposed += 1
        self._proposals.append((self._proposed, command))
        return self._proposed

    def receive(self, peer: NodeName, message: peer_pb2.Raft) -> peer_pb2.Raft | None:
        if not self._is_known(peer) or len(self._inbox) >= MESSAGES:
            return None
        # Nothing may overtake what is noted, nor speak of what is not on the disk yet.
        if not (self._inbox or self._must_sync or self._failure) and self._leadership.raft_term:
            with _EngineContext(self):
                idle, answer = self._replicator.try_fast_path(peer, message)
            if idle:
                return answer
        size = message.ByteSize()
        if self._inbox_bytes + size <= MESSAGE_BYTES:
            self._inbox_bytes += size
            self._inbox.append((peer, message))
        return None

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

    def _is_known(self, peer: NodeName) -> bool:
        """In this node's list, or in a newer one: then there is a link with it (D10)."""
        return peer in self._linked or peer in self._replicator.membership.others

    # ---- the step ----

    def step(self) -> Ready:
        with _EngineContext(self):
            if self._must_sync:
                raise BrokenInvariant("a step was asked for before the last one was made durable")
            replicator = self._replicator
            replicator.observe_stalls()
            noted, self._inbox, self._inbox_bytes = self._inbox, [], 0
            proposals, self._proposals = self._proposals, []
            for peer, note in noted:
                if isinstance(note, bool):
                    replicator.on_connection(peer, note)
                else:
                    replicator.receive(peer, note)
            replicator.advance(proposals)
            self._compact()
            self._check_free_space()
            ready, replicator.ready = replicator.ready, Ready()
            ready.must_sync = self._journal.dirty or replicator.installed is not None
            self._must_sync = ready.must_sync
            core = replicator.core
            if ready.must_sync and replicator.installed is None:
                self._release_appends_early(core, ready)
            self._leadership = Leadership(
                core.is_leader(), core.leader(), core.term(), LogIndex(core.noop_index())
            )
            return ready

    def _release_appends_early(self, core: RaftCore, ready: Ready) -> None:
        """A leader's entries go to the others while they are written here: two disks then take as
        long as one. Their answers are counted in a later step, when this disk has the entries too,
        so it still is a majority of DISKS that commits. All else waits: votes and answers speak of
        this very disk; and so does a leader whose own term or committed entries are not on it."""
        term, last_index = self._synced
        if core.is_leader() and core.term() == term and core.commit_index() <= last_index:
            outbox, ready.outbox = ready.outbox, []
            for peer, message in outbox:
                early = message.HasField("append")
                (ready.early if early else ready.outbox).append((peer, message))

    def sync(self) -> None:
        with _EngineContext(self):
            installed = self._replicator.installed
            if installed is not None:
                # First: a journal that begins behind a missing snapshot would be lost.
                self._save(installed)
                self._replicator.installed = None
            self._journal.sync()
            self._synced = (self._replicator.core.term(), self._journal[-1][1])
            self._must_sync = False

    def _check_free_space(self) -> None:
        now_s = self._clock.engine_s()
        if now_s >= self._space_due_s:
            self._space_due_s = now_s + 1.0
            self._disk_full = self._disk.free_bytes() < self._settings.free_bytes_min
            if self._disk_full:
                # Nothing gets into the log under a leader without room. Others may have some.
                self._replicator.transfer_leadership(None)

    def due_s(self) -> float:
        now_s = self._clock.engine_s()
        if self._inbox or self._proposals:
            return now_s
        return max(now_s, min(self._replicator.core.due_s(), self._replicator.backoff.due_s()))

    def fit_backoff(self, lease_ms: int | None) -> None:
        self._replicator.backoff.fit_lease(lease_ms)

    def leadership(self) -> Leadership:
        return self._leadership

    @property
    def roster(self) -> tuple[Roster, LogIndex]:
        """The nodes that this one goes by, and the entry that named them; 0: they founded it."""
        membership = self._replicator.membership
        return membership.roster, LogIndex(membership.index)

    def status(self) -> EngineStatus:
        return self._replicator.status()

    def transfer_leadership(self, to: NodeName | None = None) -> bool:
        return self._replicator.transfer_leadership(to)

    # ---- snapshots ----

    def save(self, image: StateSnapshot) -> None:
        previous = self._entry(image.index - 1)
        self._save(
            Snapshot(
                index=image.index,
                raft_term=image.raft_term,
                previous_index=previous[1] if previous else 0,
                previous_term=previous[2] if previous else 0,
                command=(self._entry(image.index) or (b"", 0, 0))[0],
                payload=image.payload,
                nodes=self._replicator.membership.command_at(image.index),
            )
        )

    def _entry(self, index: int) -> LogEntry | None:
        """Called beside a step, which may compact meanwhile: then positions have moved."""
        while True:
            try:
                entry = entry_at(self._journal, index)
            except IndexError:
                continue
            if entry is None or entry[1] == index:
                return entry

    def _save(self, snapshot: Snapshot) -> None:
        """An older one never replaces a newer one, whichever thread comes first."""
        with self._saving:
            offer = self._replicator.outgoing_snapshot
            if offer is None or offer.snapshot.index < snapshot.index:
                self._store.save(snapshot)
                self._replicator.outgoing_snapshot = OutgoingSnapshot.of(snapshot)

    def compact(self, index: LogIndex) -> None:
        self._compact_to = max(self._compact_to, index)

    def _compact(self) -> None:
        offer = self._replicator.outgoing_snapshot
        if not self._compact_to or offer is None:
            return
        covered = min(self._compact_to, offer.snapshot.index)
        self._compact_to = 0
        # The library needs the entry before the covered one in any case.
        position = covered - 1 - self._journal[0][1]
        last = position - self._settings.tail_kept + 1
        room = self._settings.tail_bytes
        while position > max(0, last) and room > 0:
            position -= 1
            room -= len(self._journal[position][0])
        if position > COMPACT_PER_STEP:
            position, self._compact_to = COMPACT_PER_STEP, covered  # The next step goes on.
        if position > 0:
            self._journal.deleteEntriesTo(position)

    def close(self) -> None:
        self._failure = self._failure or BrokenInvariant("this engine is closed")


class _EngineContext:
    """In here the library sees this engine's clock, and any exception ends the engine for good: the
    step is half done, and nobody may see its half."""

    __slots__ = ("_engine",)

    def __init__(self, engine: Stepper) -> None:
        self._engine = engine

    def __enter__(self) -> None:
        if self._engine._failure is not None:
            raise BrokenInvariant(
                f"this node's engine has stopped: {self._engine._failure}"
            ) from self._engine._failure
        running.clock = self._engine._clock

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        running.clock = None
        if error is not None:
            self._engine._failure = error
