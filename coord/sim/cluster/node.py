"""A coordinator node as a process on a machine: the real replica, engine and journal."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from coord.core.commands import Command
from coord.core.events import Answered, Event, Passed
from coord.core.ids import NodeName
from coord.core.nodes import FEATURE_LEVEL, Roster
from coord.core.state import Group, Outcome, Slot
from coord.engine.port import Image, Ready
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.storage.journal import Journal
from coord.errors import CoordError, StorageError
from coord.node.effects import Capture
from coord.node.waiters import Waiters
from coord.sim.cluster.checked_planner import WatchedPlanner
from coord.sim.cluster.identity import SPARE, Papers
from coord.sim.cluster.mishaps import Mishaps
from coord.sim.cluster.watched import WatchedReplica, Watcher
from coord.sim.env.clock import MS, SECOND, MachineClock, World
from coord.sim.env.disk import MemoryDisk, PowerLoss
from coord.sim.env.network import Network
from coord.sim.env.rng import SimRandomSource
from coord.sim.options import Options
from coord.store.v1 import peer_pb2
from coord.wire.commands import encode_command
from coord.wire.states import encode_state

UNREAD_MAX = 10_000
"""What a frozen process's sockets hold; more is not accepted."""
SLEEP_MS = 10_000
"""An idle node looks at its clocks every `tick_ms` and does nothing else. A simulated one sleeps
longer, and takes all those looks when it wakes."""
NOTICE_US = 200
"""Until a process notices what came in, at pace 1: what comes together is read together."""
READ_MS = 3
"""Until a process that stood still has read all that came meanwhile."""
STEPS_MAX = 400
"""More steps than this within a second, without anything coming in, are a loop that burns CPU."""
SYNC_MS = 0.5


class SimNode:
    """Implements `network.Host`."""

    def __init__(
        self,
        name: NodeName,
        world: World,
        network: Network,
        clock: MachineClock,
        rng: SimRandomSource,
        options: Options,
        watcher: Watcher,
    ) -> None:
        self.name = name
        self.clock = clock
        self.disk = MemoryDisk(capacity_bytes=1 << 30)
        self.alive = False
        self.frozen = False
        self.starts = 0
        self.gone = -1 if name in options.nodes else SPARE
        """The epoch at which the one came that had this name, and is gone for good; -1: nobody."""
        self.roster = Roster()
        """The newest one that this machine ever applied, whatever became of its disk."""
        self.papers = Papers(name, options.nodes, joins=name not in options.nodes)
        self.settings = options.settings
        self.sync_ms = SYNC_MS
        self._world = world
        self._network = network
        self._rng = rng
        self._options = options
        self._notice_us = int(NOTICE_US * options.pace)
        self._watcher = watcher
        self._life = 0
        """Whatever was planned in an earlier life does not happen."""
        self._busy = False
        self._alarm_us = -1
        self._idle_since_ms = -1
        self._own_steps, self._own_since_us = 0, 0
        self._led_term = 0
        self.thawed_us = 0
        self._unread: list[Callable[[], None]] = []
        self._asked: dict[str, Callable[[Outcome | CoordError], None]] = {}
        self._reads: dict[int, int] = {}
        """Reads that wait: token -> the index that their answer must contain."""
        network.add(self)

    @property
    def running(self) -> bool:
        return self.alive and not self.frozen

    @property
    def journal(self) -> Journal:
        return self.engine._journal

    # ---- life and death ----

    def start(self) -> None:
        """Starts the process; it dies at once if its disk says so."""
        if self.alive or self.gone == SPARE:
            return
        self.clock.resume()  # A machine on which something starts is awake.
        self._life += 1
        self.starts += 1
        self.frozen = self._busy = False
        self._alarm_us = self._idle_since_ms = -1
        self._led_term = 0
        self._unread, self._asked, self._reads = [], {}, {}
        self.waiters = Waiters()
        try:
            self._load()
        except StorageError:
            self.disk.close()
            return
        except PowerLoss:
            self.disk.crash(self._rng)
            return
        self.alive = True
        self._watcher.started(self)
        self._network.review()
        self.wake()

    def _load(self) -> None:
        options, rng = self._options, self._rng
        self.papers.open(self.disk, rng.child(f"papers {self.starts}"))
        self.engine = SyncObjEngine(
            name=self.name,
            peers=options.nodes,
            clock=self.clock,
            rng=rng.child(f"engine {self.starts}"),
            disk=self.disk,
            settings=options.engine,
            joins=self.papers.admission.joins,
        )
        self.replica = WatchedReplica(
            name=self.name,
            engine=self.engine,
            clock=self.clock,
            settings=self.settings,
            groups=[
                Group(name=plan.name, spec=plan.spec, slots=(Slot(),) * plan.spec.slots)
                for plan in options.groups
            ],
            snapshot_every=options.snapshot_every,
        )
        self.replica.keep_pace(options.pace)
        self.replica.on_applied = lambda entry, events: self._watcher.applied(self, entry, events)
        self.replica.judge.planner = planner = WatchedPlanner()
        planner.found = self._watcher.found
        self.replica.begin()
        self.papers.admission.set_roster_from_log(*self.engine.roster)

    def crash(self, *, power: bool) -> None:
        """The process dies; with `power`, what its disk had not synced is up to chance."""
        self._die()
        if power:
            self.disk.crash(self._rng)
        else:
            self.disk.close()

    def lose_disk(self, since: int) -> None:
        """From now on this is another node."""
        if self.alive:
            self.crash(power=False)
        self.gone, self.papers = since, self.papers.anew()
        self.empty_disk()

    def empty_disk(self) -> None:
        self.disk = MemoryDisk(capacity_bytes=1 << 30)

    def _die(self) -> None:
        self.alive = self.frozen = False
        self._life += 1
        self._network.died(self.name)

    def freeze(self, *, machine: bool) -> None:
        """SIGSTOP, or (with `machine`) a suspended VM, whose steady clock stands still, too."""
        if self.running:
            self._look_at_clock()
            self.frozen = True
            if machine:
                self.clock.suspend()
            self._network.review()

    def thaw(self) -> None:
        self.clock.resume()
        self.thawed_us = self._world.now_us
        if self.alive and self.frozen:
            self.frozen = False
            self._network.review()
            unread, self._unread = self._unread, []
            for place, call in enumerate(unread):
                # What waited in its sockets is read while it is at work again, not before.
                self._later(READ_MS * place / len(unread), partial(self._take, call))
            self.wake()

    def broken(self, error: BaseException) -> None:
        """A storage error ends the process, as it should; anything else is a finding."""
        if isinstance(error, PowerLoss):
            self.crash(power=True)
        elif isinstance(error, StorageError):
            self._watcher.stopped(self, error.message)
            self.crash(power=False)
        else:
            self._watcher.found(f"{self.name} stopped: {type(error).__name__}: {error}")
            self._die()

    # ---- its loop: as node.coordinator, without its sockets and threads ----

    def wake(self) -> None:
        """Something came in: a step soon."""
        self._own_steps = 0
        if self.alive:
            self._plan_step(self._world.now_us + self._notice_us)

    def _plan_step(self, when_us: int) -> None:
        if self._alarm_us < 0 or when_us < self._alarm_us:
            self._alarm_us = when_us
            life = self._life
            self._world.at(when_us, lambda: self._step(life, when_us))

    def _step(self, life: int, planned_us: int) -> None:
        if life != self._life or planned_us != self._alarm_us:
            return
        self._alarm_us = -1
        if self._busy or self.frozen:
            return  # The end of the sync, or of the freeze, plans the next one.
        self._refuse_to_spin()
        with Mishaps(self):
            self._look_at_clock()
            ready = self.replica.step()
            for peer, message in ready.early:
                self._network.send(self.name, peer, peer_pb2.Envelope(raft=message))
            if not ready.must_sync:
                self._finish(ready)
                return
            self._busy = True

            def synced() -> None:
                self._busy = False
                self.engine.sync()
                self._finish(ready)

            self._later(self.sync_ms * self._rng.between(0.5, 1.5), synced)

    def _later(self, delay_ms: float, call: Callable[[], None]) -> None:
        """What this process does then, if it still lives."""
        life = self._life

        def now() -> None:
            if life == self._life:
                if self.frozen:
                    self._unread.append(now)
                else:
                    with Mishaps(self):
                        call()

        self._world.after(delay_ms * MS, now)

    def _look_at_clock(self) -> None:
        """The looks that an idle node has taken between its last step and now."""
        if self._idle_since_ms >= 0:
            now_ms, tick_ms = self.clock.node_ms(), self.replica.leases.tick_ms()
            for look_ms in range(self._idle_since_ms + tick_ms, now_ms + 1, tick_ms):
                self.replica.leases.read(look_ms)
            self._idle_since_ms = -1

    def _refuse_to_spin(self) -> None:
        self._own_steps += 1
        if self._own_steps == 1 or self._world.now_us - self._own_since_us > SECOND:
            self._own_steps, self._own_since_us = 1, self._world.now_us
        elif self._own_steps > STEPS_MAX:
            self._watcher.found(f"{self.name} spins: {STEPS_MAX} steps in a second, for nothing")

    def _finish(self, ready: Ready) -> None:
        effects = self.replica.finish(ready)
        for peer, envelope in effects.outbox:
            self._network.send(self.name, peer, envelope)
        state = self.replica.state
        if state.roster.epoch > self.roster.epoch:
            self.roster = state.roster
        if effects.installed:
            self.waiters.replaced(state)
            self._watcher.started(self)
        if effects.events:
            self._answer(effects.events)
            self.waiters.tell(state, effects.events)
        found = self.engine.leadership()
        led_term = found.raft_term if found.leads else 0
        if led_term != self._led_term:
            self._led_term = led_term
            (self._watcher.leads if led_term else self._watcher.deposed)(self, found.raft_term)
        for request_id, error in effects.failed:
            if (told := self._asked.pop(request_id, None)) is not None:
                told(error)
        self.waiters.strangers(effects.strangers)
        if effects.capture is not None:
            self._save(effects.capture)
        self._idle_since_ms = self.clock.node_ms()
        self._plan_step(self._world.now_us + max(50, self.replica.due_in_ms(SLEEP_MS) * MS))

    def _save(self, capture: Capture) -> None:
        """Beside the steps; if it fails, a later snapshot is tried."""
        image = Image(capture.index, capture.raft_term, encode_state(capture.state))

        def write() -> None:
            try:
                self.engine.save(image)
            except CoordError:
                self.replica.not_saved()
            else:
                self.replica.saved(image.index)

        self._later(self.sync_ms * self._rng.between(1, 5), write)

    # ---- links ----

    def hello(self) -> peer_pb2.Hello:
        return self.papers.hello()

    def welcomes(self, hello: peer_pb2.Hello) -> bool:
        with Mishaps(self):
            return self.papers.objection(hello, self.replica.state) is None
        return False

    def hear(self, peer: NodeName, envelope: peer_pb2.Envelope) -> None:
        def receive() -> None:
            answer = self.replica.receive(peer, envelope)
            if answer is not None:
                self._network.send(self.name, peer, answer)
            if self.replica.waits:
                self.wake()
            elif envelope.HasField("talk"):
                self._plan_step(self._world.now_us + self.replica.due_in_ms(SLEEP_MS) * MS)

        self._take(receive, wakes=False)

    def link_up(self, peer: NodeName) -> None:
        def connect() -> None:
            self.replica.connected(peer)
            self.replica.judge.peer_levels[peer] = FEATURE_LEVEL  # As the peer's report would.

        self._take(connect)

    def link_down(self, peer: NodeName) -> None:
        self._take(lambda: self.replica.disconnected(peer))

    def _take(self, call: Callable[[], None], *, wakes: bool = True) -> None:
        if self.frozen:
            if len(self._unread) < UNREAD_MAX:
                self._unread.append(call)
        elif self.alive:
            with Mishaps(self):
                call()
            if wakes:
                self.wake()

    # ---- what its servers would do ----

    def ask(
        self,
        request_id: str,
        command: Command,
        told: Callable[[Outcome | CoordError], None],
        timeout_ms: float = 0,
    ) -> None:
        """Submits a command; `told` hears the outcome, or never, as with any crashed server."""

        def submit() -> None:
            self._asked[request_id] = told
            self.replica.submit(request_id, encode_command(command))
            if timeout_ms:
                self._later(timeout_ms, time_out)

        def time_out() -> None:
            if self._asked.get(request_id) is told:
                del self._asked[request_id]
                told(self.replica.give_up(request_id))

        self._take(submit)

    def do(self, call: Callable[["SimNode"], None]) -> None:
        """A client's message has arrived: handled now, or when the process thaws."""
        self._take(lambda: call(self))

    def read(self, token: int, newest: int) -> None:
        """A linearizable read: its answer must contain everything up to `newest`."""

        def confirm() -> None:
            self._reads[token] = newest
            self.replica.confirm(token)

        self._take(confirm)

    def _passed(self, tokens: Iterable[int]) -> None:
        for token in tokens:
            newest = self._reads.pop(token, 0)
            if self.replica.state.applied < newest:
                self._watcher.found(
                    f"a read at {self.name} was answered from index {self.replica.state.applied}, "
                    f"though {newest} had been told before it began"
                )

    def _answer(self, events: Sequence[Event]) -> None:
        for event in events:
            match event:
                case Answered(request_id, outcome) if request_id in self._asked:
                    self._asked.pop(request_id)(outcome)
                case Passed(tokens):
                    self._passed(tokens)
                case _:
                    pass
