"""A simulated coordinator node: the real replica, engine and journal in a modelled I/O loop."""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from math import inf
from typing import Protocol

from coord.core.commands import Command
from coord.core.events import Answered, Event, Passed
from coord.core.ids import LogIndex, NodeName, SessionId
from coord.core.levels import MIN_LEVEL, VOUCHING_LEVEL
from coord.core.nodes import Roster
from coord.core.planning.ranking import Report
from coord.core.receipts import KEY_BYTES
from coord.core.state import Group, Outcome, Session, Slot
from coord.core.vouching import Voters
from coord.daemon import quarantine
from coord.engine.interface import RaftEntry, Ready, RolledBack, StateSnapshot
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.storage.journal import Journal
from coord.errors import ConfigError, CoordError, StorageError
from coord.interfaces import NodeMs
from coord.node.coordinator import BARRIER_BIT
from coord.node.leader.proposer import Origin
from coord.node.leader.reads import READ_BIT, Reads
from coord.node.replica import Replica
from coord.node.snapshots import SnapshotJob
from coord.node.vouching.exchange import Acks
from coord.node.vouching.slow_disks import SlowDisks
from coord.node.waiters import Waiters
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, encode_command
from coord.wire.states import encode_state
from tools.sim.checks.reads import ReadChecker
from tools.sim.checks.vouching import Taken, VouchingChecker
from tools.sim.cluster.checked_planner import CheckedPlanner
from tools.sim.cluster.identity import ACTIVE, DAMAGED, SPARE, SimIdentity
from tools.sim.env.clock import MS, SECOND, MachineClock, World
from tools.sim.env.disk import MemoryDisk, PowerLoss
from tools.sim.env.network import Network
from tools.sim.env.rng import SimRandomSource
from tools.sim.options import Options

UNREAD_MAX = 10_000
"""The number of messages that a frozen process's sockets buffer. Further ones are dropped."""
SLEEP_MS = 10_000
"""A real idle node only reads its clock every `tick_ms`. A simulated one sleeps up to this long and
replays those readings when it wakes."""
NOTICE_US = 200
"""The delay before a node handles input, at time scale 1. Input within it is batched."""
READ_MS = 3
"""The time a thawed process takes to read its backlog."""
WAKEUPS_MAX = 400
WAKEUPS_PER_INPUT = 4
"""A node is in a busy loop if it wakes that often in a second, beyond what its input explains."""
WAKEUP_MIN_US = 50
"""The delay of a step or tick that is due at once."""
IMMEDIATE_MAX = 10
"""A node is also in a busy loop if this many in a row are due at once, and do no work."""
SYNC_MS = 0.5
OLD_LEVEL = 12
"""The last feature level without vouching. A leader of 0.7.0 can still serve at it."""


class NodeWatcher(Protocol):
    """Receives the lifecycle events and applied entries of all nodes."""

    reads: ReadChecker
    vouching: VouchingChecker
    last_applied: int

    def fail(self, violation: str) -> None: ...

    def started(self, node: "SimNode") -> None: ...

    def stopped(self, node: "SimNode", error: StorageError) -> None: ...

    def leads(self, node: "SimNode", raft_term: int) -> None: ...

    def deposed(self, node: "SimNode", raft_term: int) -> None: ...

    def applied(self, node: "SimNode", entry: RaftEntry, events: Sequence[Event]) -> None: ...


class WatchedReplica(Replica):
    """The real replica, with callbacks for each applied entry and each read that it confirms."""

    on_applied: Callable[[RaftEntry, Sequence[Event]], None]
    on_confirmed: Callable[[list[int], LogIndex], None]
    # All nodes apply the same entries, and commands are immutable, so they share one decode cache.
    decode = staticmethod(lru_cache(10_000)(decode_command))

    def scale_timeouts(self, time_scale: float) -> None:
        """Lengthens the resend interval for runs in which messages take seconds."""
        self._pending.resend_ms = int(self._pending.resend_ms * max(1, time_scale))

    def _apply(self, entry: RaftEntry) -> list[Event]:
        events = super()._apply(entry)
        self.on_applied(entry, events)
        return events

    def _answer_reads(self, events: list[Event]) -> None:
        if (reads := self.leader.reads) and "take_confirmed" not in vars(reads):
            reads.take_confirmed = partial(self._take_confirmed, reads)  # type: ignore[method-assign]
        super()._answer_reads(events)

    def _take_confirmed(self, reads: Reads) -> list[tuple[Origin, list[int], LogIndex]]:
        confirmed = Reads.take_confirmed(reads)
        for _, tokens, index in confirmed:
            self.on_confirmed(tokens, index)
        return confirmed


class NoFastDisks(SlowDisks):
    """For `Options.always_vouch`."""

    def has_fast_majority(self, voters: Voters, now_ms: int) -> bool:
        return False


class CrashOnError:
    """Context for code in a node's process: an exception ends the process, not the run."""

    __slots__ = ("_node",)

    def __init__(self, node: "SimNode") -> None:
        self._node = node

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        if error is None or isinstance(error, KeyboardInterrupt | SystemExit | AssertionError):
            return False
        self._node.handle_exception(error)
        return True


class SimNode:
    """One node's machine and process, across restarts. Implements `network.NetworkHost`."""

    def __init__(
        self,
        name: NodeName,
        world: World,
        network: Network,
        clock: MachineClock,
        rng: SimRandomSource,
        options: Options,
        watcher: NodeWatcher,
    ) -> None:
        self.name = name
        self.clock = clock
        self.disk = MemoryDisk(capacity_bytes=1 << 30)
        self._rejected_disk: MemoryDisk | None = None
        self.alive = False
        self.frozen = False
        self.starts = 0
        self.status = ACTIVE if name in options.nodes else SPARE
        """ACTIVE or another constant of `identity`. A value >= 0 means that the previous node of
        this name is lost, and is the configuration epoch at which that node had joined."""
        self.roster = Roster()
        """The newest cluster configuration that this machine applied. It survives disk loss."""
        self.identity = SimIdentity(name, options.nodes, joins=name not in options.nodes)
        self.settings = options.settings
        self.address = "production"
        """Its file gives all nodes this address. Only receipts use it, in runs with a rollback."""
        self.sync_ms = SYNC_MS
        self.stalled_until_us = 0
        """No sync that begins earlier ends before this time."""
        self.unlogged: set[str] = set()
        """The members whose heartbeats are lost on the way from this node to the log."""
        self.log_limit: int | None = None
        """Later entries do not arrive, as if the leader's messages had no room for them."""
        self.misses_consent_requests = False
        is_old = options.upgrade and name in options.nodes
        self.min_level = OLD_LEVEL if is_old else MIN_LEVEL
        """The level that it records as leader. An old node runs the same code, but stands for one
        of 0.7.0 whose cluster an absent node holds back."""
        self.snapshot_padding = b""
        """Appended to each snapshot, to make it as large as that of a real cluster."""
        self._world = world
        self._network = network
        self._rng = rng
        self._options = options
        self._notice_us = int(NOTICE_US * options.time_scale)
        self._watcher = watcher
        self._generation = 0
        """Incremented at each start and exit, which cancels the events scheduled before."""
        self._busy = False
        self._next_step_us = -1
        """When the node next wakes, for a step or a tick. -1: that is not scheduled."""
        self._step_due_us: float = inf
        """Before this time, it wakes only for ticks."""
        self._idle_since_ms = -1
        self.steps = self.wakeups = 0
        """Of all its processes. It wakes for each step and each tick."""
        self._excess_wakeups = self._excess_since_us = 0
        """The wake-ups since that time that no input explains."""
        self._immediate = 0
        """The wake-ups since the last input or work that were due at once."""
        self._led_term = 0
        self.thawed_us = 0
        self._unread: list[Callable[[], None]] = []
        self._callbacks: dict[str, Callable[[Outcome | CoordError], None]] = {}
        network.add(self)

    @property
    def running(self) -> bool:
        return self.alive and not self.frozen

    @property
    def journal(self) -> Journal:
        return self.engine._journal

    # ---- process lifecycle ----

    def start(self) -> None:
        """Starts the process. It exits at once if its disk is rejected."""
        if self.alive or self.status == SPARE:
            return
        self.clock.resume()  # Starting a process implies that the machine is awake.
        self._generation += 1
        self.starts += 1
        self.frozen = self._busy = False
        self._next_step_us = self._idle_since_ms = -1
        self._led_term = 0
        self._unread, self._callbacks = [], {}
        self.waiters = Waiters()
        try:
            self._load()
        except (StorageError, ConfigError):
            self.disk.close()
            return
        except PowerLoss:
            self.disk.crash(self._rng)
            return
        self.alive = True
        if self.disk is self._rejected_disk:
            self._watcher.fail(f"{self.name} runs again on a disk that it found to be rolled back")
        if self.journal.loss and self.status != DAMAGED:
            self._watcher.fail(f"{self.name} abstains although its disk is intact")
        self._watcher.started(self)
        self._network.links_changed()
        self.wake()

    def _load(self) -> None:
        options, rng = self._options, self._rng
        quarantine.check_quarantine(self.disk)
        # Stream names are part of the seed. "papers" is the stream of the node's identity.
        self.identity.open(self.disk, rng.child(f"papers {self.starts}"))
        self.engine = SyncObjEngine(
            name=self.name,
            peers=options.nodes,
            clock=self.clock,
            rng=rng.child(f"engine {self.starts}"),
            disk=self.disk,
            settings=options.engine,
            joins=self.identity.join_guard.joins,
        )
        addresses = dict.fromkeys((self.name, *options.nodes), self.address)
        self.replica = WatchedReplica(
            name=self.name,
            engine=self.engine,
            clock=self.clock,
            settings=self.settings,
            acknowledge=self._acknowledge_vouched,
            groups=[
                Group(name=plan.name, spec=plan.spec, slots=(Slot(),) * plan.spec.slots)
                for plan in options.groups
                if not plan.temporary
            ],
            snapshot_every=options.snapshot_every,
            cluster_uid=rng.child(f"uid {self.starts}").token(8).hex(),
            receipt_key=rng.child(f"receipt key {self.starts}").token(KEY_BYTES),
            addresses=addresses if options.rollback else None,
            incarnation=self.identity.incarnation,
        )
        if options.always_vouch:
            self.replica.vouching.disks = NoFastDisks(self.name, self.engine.poll_ms)
        self.replica.scale_timeouts(options.time_scale)
        self.replica.on_applied = lambda entry, events: self._watcher.applied(self, entry, events)
        self.replica.on_confirmed = self._check_confirmation
        self.replica.leader.context.new_planner = partial(CheckedPlanner, fail=self._watcher.fail)
        self.replica.leader.context.levels.min_level = self.min_level
        self.replica.start()
        self.identity.join_guard.set_roster_from_log(*self.engine.roster)

    def crash(self, *, power: bool) -> None:
        """Kills the process. With `power`, unsynced data may be lost too."""
        self._die()
        if power:
            self.disk.crash(self._rng)
        else:
            self.disk.close()

    def lose_disk(self, since: int) -> None:
        """Replaces this node by a new incarnation with an empty disk."""
        if self.alive:
            self.crash(power=False)
        self.status, self.identity = since, self.identity.replacement()
        self.empty_disk()

    def empty_disk(self) -> None:
        self.min_level = MIN_LEVEL
        self.disk = MemoryDisk(capacity_bytes=1 << 30)

    def _die(self) -> None:
        self.alive = self.frozen = False
        self._generation += 1
        self._watcher.reads.forget(self.name)
        self._network.died(self.name)

    def freeze(self, *, machine: bool) -> None:
        """SIGSTOP, or (with `machine`) a VM suspend, which also stops the monotonic clock."""
        if self.running:
            self._replay_idle_ticks()
            self.frozen = True
            if machine:
                self.clock.suspend()
            self._network.links_changed()

    def thaw(self) -> None:
        self.clock.resume()
        self.thawed_us = self._world.now_us
        if self.alive and self.frozen:
            self.frozen = False
            self._network.links_changed()
            unread, self._unread = self._unread, []
            for index, call in enumerate(unread):
                # The backlog is read while the node is already stepping again, not before.
                self._later(READ_MS * index / len(unread), partial(self._handle, call))
            self.wake()

    def handle_exception(self, error: BaseException) -> None:
        """A storage error stops the process, as intended. Any other exception is a violation."""
        if isinstance(error, PowerLoss):
            self.crash(power=True)
        elif isinstance(error, StorageError):
            self._watcher.stopped(self, error)
            self.crash(power=False)
            if isinstance(error, RolledBack) and quarantine.store_finding(self.disk, error):
                self._rejected_disk = self.disk
        else:
            self._watcher.fail(f"{self.name} stopped: {type(error).__name__}: {error}")
            self._die()

    # ---- the I/O loop: models node.coordinator without sockets and threads ----

    def wake(self) -> None:
        """Schedules a step, because input has arrived."""
        self._excess_wakeups = max(0, self._excess_wakeups - WAKEUPS_PER_INPUT)
        self._immediate = 0
        if self.alive:
            self._schedule_step(self._world.now_us + self._notice_us)

    def _schedule_step(self, when_us: int) -> None:
        self._step_due_us = min(self._step_due_us, when_us)
        self._schedule_wakeup(when_us)

    def _schedule_tick(self) -> None:
        self._idle_since_ms = self.clock.node_ms()
        tick_us, now_us = self.replica.tick_in_ms(SLEEP_MS) * MS, self._world.now_us
        wait_us = min(tick_us, self._step_due_us - now_us)
        self._immediate = self._immediate + 1 if wait_us <= WAKEUP_MIN_US else 0
        self._schedule_wakeup(now_us + int(max(WAKEUP_MIN_US, wait_us)))

    def _schedule_wakeup(self, when_us: int) -> None:
        if self._next_step_us < 0 or when_us < self._next_step_us:
            self._next_step_us = when_us
            generation = self._generation
            self._world.at(when_us, lambda: self._step(generation, when_us))

    def _step(self, generation: int, planned_us: int) -> None:
        if generation != self._generation or planned_us != self._next_step_us:
            return
        self._next_step_us = -1
        if self._busy or self.frozen:
            return  # The next step is scheduled when the sync or the freeze ends.
        self._check_busy_loop()
        with CrashOnError(self):
            self._replay_idle_ticks()
            if planned_us < self._step_due_us and (messages := self.replica.tick()) is not None:
                for peer, message in messages:
                    self._network.send(self.name, peer, peer_pb2.Envelope(raft=message))
                self._schedule_tick()
                return
            self._step_due_us = inf
            self.steps += 1
            ready = self.replica.step()
            for peer, message in ready.early:
                self._network.send(self.name, peer, peer_pb2.Envelope(raft=message))
            if not ready.must_sync:
                self._finish(ready)
                return
            self._busy = True
            finished = False

            def poll() -> None:
                if not finished:
                    for peer, envelope in self.replica.poll_sync():
                        self._network.send(self.name, peer, envelope)
                    self._later(self.engine.poll_ms, poll)

            def synced() -> None:
                nonlocal finished
                self._busy, finished = False, True
                self.engine.sync()
                self._finish(ready)

            sync_ms = self.sync_ms * self._rng.between(0.5, 1.5)
            sync_ms += max(0, self.stalled_until_us - self._world.now_us) / MS
            self._later(sync_ms, synced)
            if sync_ms > self.engine.poll_ms:
                self._later(self.engine.poll_ms, poll)

    def _later(self, delay_ms: float, call: Callable[[], None]) -> None:
        """Runs `call` in this process after a delay, unless the process has exited."""
        generation = self._generation

        def run() -> None:
            if generation == self._generation:
                if self.frozen:
                    self._unread.append(run)
                else:
                    with CrashOnError(self):
                        call()

        self._world.after(delay_ms * MS, run)

    def _replay_idle_ticks(self) -> None:
        """Replays the clock readings that a real idle node would have taken since its last step."""
        if self._idle_since_ms >= 0:
            now_ms, tick_ms = self.clock.node_ms(), self.replica.leases.tick_ms()
            for at_ms in range(self._idle_since_ms + tick_ms, now_ms + 1, tick_ms):
                self.replica.leases.read(NodeMs(at_ms))
            self._idle_since_ms = -1

    def _check_busy_loop(self) -> None:
        self.wakeups += 1
        self._excess_wakeups += 1
        if self._excess_wakeups == 1 or self._world.now_us - self._excess_since_us > SECOND:
            self._excess_wakeups, self._excess_since_us = 1, self._world.now_us
        elif self._excess_wakeups > WAKEUPS_MAX:
            self._watcher.fail(
                f"{self.name} is in a busy loop: {WAKEUPS_MAX} wake-ups in a second without input"
            )
        if self._immediate > IMMEDIATE_MAX:
            self._watcher.fail(
                f"{self.name} is in a busy loop: {IMMEDIATE_MAX} times in a row it asked to run "
                "again at once, and had no work"
            )

    def _finish(self, ready: Ready) -> None:
        effects = self.replica.finish(ready)
        state = self.replica.state
        for peer, envelope in effects.outbox:
            if state.feature_level < VOUCHING_LEVEL and envelope.node_message.HasField("vouching"):
                self._watcher.fail(f"{self.name} takes part in vouching before its feature level")
            self._network.send(self.name, peer, envelope)
        if ready.must_sync or ready.committed:
            self._immediate = 0
        if state.roster.epoch > self.roster.epoch:
            self.roster = state.roster
        if effects.installed:
            self.waiters.on_snapshot(state)
            self._watcher.started(self)
        if effects.events:
            self._complete_requests(effects.events)
            self.waiters.notify(state, effects.events)
        leadership = self.engine.leadership()
        led_term = leadership.raft_term if leadership.is_leader else 0
        if led_term != self._led_term:
            self._led_term = led_term
            (self._watcher.leads if led_term else self._watcher.deposed)(self, leadership.raft_term)
        for request_id, error in effects.failed:
            if (callback := self._callbacks.pop(request_id, None)) is not None:
                callback(error)
        self.waiters.close_unknown(effects.unknown_sessions)
        if effects.snapshot_job is not None:
            self._save(effects.snapshot_job)
        due_us = self._world.now_us + max(WAKEUP_MIN_US, self.replica.due_in_ms() * MS)
        self._step_due_us = min(self._step_due_us, due_us)
        self._schedule_tick()

    def _save(self, capture: SnapshotJob) -> None:
        """Saves a snapshot in the background. After a failure, a later snapshot is tried."""
        payload = encode_state(capture.state) + self.snapshot_padding
        image = StateSnapshot(capture.index, capture.raft_term, payload)

        def write() -> None:
            try:
                self.engine.save(image)
            except CoordError:
                self.replica.snapshots.on_failed()
            else:
                self.replica.snapshots.on_saved(image.index)

        self._later(self.sync_ms * self._rng.between(1, 5), write)

    # ---- links ----

    def hello(self) -> peer_pb2.Hello:
        # A real node does this whenever it applies a configuration.
        self.identity.join_guard.update_roster(self.replica.state, Roster)
        return self.identity.hello()

    def accepts_peer(self, hello: peer_pb2.Hello) -> bool:
        with CrashOnError(self):
            return self.identity.check_peer(hello, self.replica.state) is None
        return False

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> None:
        if self.misses_consent_requests and envelope.node_message.vouching.HasField("ask_consent"):
            return
        if self.log_limit is not None and (append := envelope.raft.append).entries:
            del append.entries[max(0, self.log_limit - append.previous_index) :]

        def handle() -> None:
            reply = self.replica.receive(peer, envelope)
            if reply is not None:
                self._network.send(self.name, peer, reply)
            if self.replica.has_input:
                self.wake()
            elif envelope.HasField("node_message"):
                self._schedule_step(self._world.now_us + self.replica.due_in_ms() * MS)

        self._handle(handle, wakes=False)

    def link_up(self, peer: NodeName) -> None:
        def connect() -> None:
            self.replica.connected(peer)
            self.replica.addresses.on_report(peer, self._network.address_of(peer))

        self._handle(connect)

    def link_down(self, peer: NodeName) -> None:
        self._handle(lambda: self.replica.disconnected(peer))

    def _handle(self, call: Callable[[], None], *, wakes: bool = True) -> None:
        if self.frozen:
            if len(self._unread) < UNREAD_MAX:
                self._unread.append(call)
        elif self.alive:
            with CrashOnError(self):
                call()
            if wakes:
                self.wake()

    # ---- client requests: models the server ----

    def heartbeat(self, session: SessionId, sequence: int, report: Report, taken: Taken) -> None:
        replica, state = self.replica, self.replica.state
        live = state.sessions[state.handles[session]] if session in state.handles else None
        if live:
            self._watcher.vouching.received(live, sequence, taken)
        if live and live.member in self.unlogged:
            replica.vouching.add_heartbeat(state, live.handle, sequence, report, taken)
        else:
            replica.heartbeat(session, sequence, report, taken)
        if live and self._options.always_vouch:
            self.ask_to_vouch(live)

    def ask_to_vouch(self, session: Session) -> None:
        for peer, envelope in self.replica._run_vouching(sync_running_ms=session.ttl_ms):
            self._network.send(self.name, peer, envelope)

    def _acknowledge_vouched(self, acks: Acks) -> None:
        for handle, sequence in acks:
            self._watcher.vouching.vouched(handle, sequence)
        self.waiters.acknowledge_vouched(acks)

    def submit(
        self,
        command: Command,
        callback: Callable[[Outcome | CoordError], None] = lambda _: None,
        timeout_ms: float = 0,
    ) -> None:
        """Submits a command. `callback` gets the outcome, unless the node crashes first."""
        request_id = getattr(command, "request_id", "")

        def propose() -> None:
            self._callbacks[request_id] = callback
            self.replica.submit(request_id, encode_command(command))
            if timeout_ms:
                self._later(timeout_ms, time_out)

        def time_out() -> None:
            if self._callbacks.get(request_id) is callback:
                del self._callbacks[request_id]
                callback(self.replica.link.give_up(request_id))

        self._handle(propose)

    def dispatch(self, call: Callable[["SimNode"], None]) -> None:
        """Handles a client message now, or when the process thaws."""
        self._handle(lambda: call(self))

    def read(self) -> None:
        """Starts a linearizable read, which never times out."""
        reads = self._watcher.reads
        token = BARRIER_BIT | READ_BIT | next(reads.numbers)

        def begin() -> None:
            reads.began(token, self.name, self._watcher.last_applied)
            self.replica.read_barrier(token)

        self._handle(begin)

    def _check_confirmation(self, tokens: list[int], index: LogIndex) -> None:
        heard_us = [
            inf if name == self.name else self._network.heard_us.get((name, self.name), 0)
            for name, _ in self.engine.roster[0].voters
        ]
        self._watcher.reads.confirmed(self.name, tokens, index, heard_us)

    def _complete_requests(self, events: Sequence[Event]) -> None:
        for event in events:
            match event:
                case Answered(request_id, outcome) if request_id in self._callbacks:
                    self._callbacks.pop(request_id)(outcome)
                case Passed(tokens):
                    self._watcher.reads.passed(self.name, tokens, self.replica.state.applied)
