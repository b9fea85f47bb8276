"""Three replicas with real engines in one process, on a simulated clock, without sockets."""

import heapq
from collections.abc import Callable, Iterator

from coord.core import invariants
from coord.core.commands import Command, Open, PutGroup
from coord.core.events import Answered, Event, Renewed
from coord.core.ids import GroupName, Handle, MemberId, NodeName, SessionId
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.state import Group, GroupSpec, Opening, Outcome, Settings
from coord.engine.interface import StateSnapshot
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.node.leader.leadership import LeaderPhase
from coord.node.replica import Effects, Replica
from coord.store.v1 import peer_pb2
from coord.wire.commands import encode_command
from coord.wire.states import encode_state
from tests.support.clocks import SharedClock
from tests.support.randomness import LcgRandom
from tools.sim.env.disk import MemoryDisk

PAYMENTS = GroupName("payments")


class OneNode:
    def __init__(self, cluster: "Replicas", name: NodeName) -> None:
        self.name = name
        self.cluster = cluster
        self.disk = MemoryDisk()
        self.alive = False
        self.events: list[Event] = []
        self.failed: dict[str, Exception] = {}
        self.sync_ms = 0.0
        """How long each sync takes, including one that has begun."""
        self.install_ms = 0.0
        """The same for a sync with the leader's snapshot."""
        self.vouched: list[tuple[Handle, int]] = []
        self.start()

    def start(self) -> None:
        names = self.cluster.names
        self.engine = SyncObjEngine(
            name=self.name,
            peers=names,
            clock=self.cluster.clock,
            rng=LcgRandom(names.index(self.name) + 1),
            disk=self.disk,
            settings=EngineSettings(tail_kept=20),
        )
        self.replica = Replica(
            name=self.name,
            engine=self.engine,
            clock=self.cluster.clock,
            settings=Settings(cluster_id="test", lease_default_ms=self.cluster.lease_ms),
            acknowledge=self.vouched.extend,
            groups=(Group(name=PAYMENTS),),
            snapshot_every=100,
        )
        self.replica.start()
        self._syncing = None
        self.alive = True
        self.due_ms = self.cluster.clock.ms

    def crash(self) -> None:
        self.alive = False
        self.disk.crash(LcgRandom(7))
        for peer in self.cluster.others(self.name):
            self.cluster.post(peer, lambda replica: replica.disconnected(self.name))

    def step(self) -> None:
        now_ms = self.cluster.clock.ms
        ready, since_ms = self._syncing = self._syncing or (self.replica.step(), now_ms)
        for peer, message in ready.early:
            self.cluster.send(self.name, peer, peer_pb2.Envelope(raft=message))
        ready.early.clear()
        sync_ms = max(self.sync_ms, self.install_ms if ready.install is not None else 0)
        if ready.must_sync and now_ms < since_ms + sync_ms:
            for peer, envelope in self.replica.poll_sync():
                self.cluster.send(self.name, peer, envelope)
            self.due_ms = now_ms + self.engine.poll_ms
            return
        self._syncing = None
        if ready.must_sync:
            self.engine.sync()
        self._use(self.replica.finish(ready))
        tick_ms = self.replica.tick_in_ms(self.replica.leases.tick_ms())
        self.due_ms = self.cluster.clock.ms + max(0.1, min(tick_ms, self.replica.due_in_ms()))

    def _use(self, effects: Effects) -> None:
        self.events += effects.events
        self.failed |= dict(effects.failed)
        for peer, envelope in effects.outbox:
            self.cluster.send(self.name, peer, envelope)
        if effects.snapshot_job is not None:
            job = effects.snapshot_job
            self.engine.save(StateSnapshot(job.index, job.raft_term, encode_state(job.state)))
            self.replica.snapshots.on_saved(job.index)


class Replicas:
    """The cluster. Messages take 1 ms; `cut` links lose them."""

    def __init__(self, size: int = 3, lease_ms: int = 1000) -> None:
        self.lease_ms = lease_ms
        self.clock = SharedClock()
        self.names = [NodeName(f"n{number}") for number in range(1, size + 1)]
        self.cut: set[frozenset[str]] = set()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self.nodes = {name: OneNode(self, name) for name in self.names}
        for name in self.names:
            self.connect(name)
        self._request_count = 0

    def others(self, name: str) -> Iterator[OneNode]:
        return (node for node in getattr(self, "nodes", {}).values() if node.name != name)

    def connect(self, name: str) -> None:
        for peer in self.others(name):
            if peer.alive:
                peer.replica.connected(NodeName(name))
                self.nodes[NodeName(name)].replica.connected(peer.name)

    def send(self, sender: NodeName, to: NodeName, envelope: object) -> None:
        def handle(replica: Replica) -> None:
            if frozenset((sender, to)) not in self.cut:
                answer = replica.receive(sender, envelope)  # type: ignore[arg-type]
                if answer is not None:
                    self.send(to, sender, answer)

        self.post(self.nodes[to], handle)

    def post(self, node: OneNode, handle: Callable[[Replica], None]) -> None:
        """Delivers input in order, like a connection, whose close arrives last."""
        replica = node.replica

        def deliver() -> None:
            if node.alive and node.replica is replica:
                handle(replica)
                node.due_ms = self.clock.ms

        self._count += 1
        heapq.heappush(self._events, (self.clock.ms + 1, self._count, deliver))

    def run(self, for_ms: float) -> None:
        self.until(lambda: False, for_ms, "", strict=False)

    def until(
        self, true: Callable[[], bool], within_ms: float = 5000, what: str = "", strict: bool = True
    ) -> None:
        """Advances time until the condition holds."""
        end_ms = self.clock.ms + within_ms
        while not true():
            alive = [node for node in self.nodes.values() if node.alive]
            times = [node.due_ms for node in alive] + [at for at, _, _ in self._events[:1]]
            now_ms = min(times, default=end_ms + 1)
            if now_ms > end_ms:
                self.clock.ms = end_ms
                assert not strict, f"not within {within_ms} ms: {what}"
                return
            self.clock.ms = max(self.clock.ms, now_ms)
            while self._events and self._events[0][0] <= self.clock.ms:
                heapq.heappop(self._events)[2]()
            for node in alive:
                if node.alive and node.due_ms <= self.clock.ms:
                    node.step()
                    assert invariants.check(node.replica.state) == []

    # ---- client operations ----

    @property
    def active_leaders(self) -> list[OneNode]:
        return [
            n
            for n in self.nodes.values()
            if n.alive and n.replica.leader.phase is LeaderPhase.ACTIVE
        ]

    def settle(self) -> OneNode:
        self.until(lambda: len(self.active_leaders) == 1, what="one leader is active")
        return self.active_leaders[0]

    def submit(self, node: OneNode, command: Command) -> Outcome:
        request_id = getattr(command, "request_id")  # noqa: B009
        node.replica.submit(request_id, encode_command(command))
        node.due_ms = self.clock.ms

        def answer() -> Outcome | None:
            for event in node.events:
                if isinstance(event, Answered) and event.request_id == request_id:
                    return event.outcome
            return None

        self.until(lambda: answer() is not None, what=f"{type(command).__name__} answered")
        outcome = answer()
        assert outcome is not None
        return outcome

    def join(self, node: OneNode, member: str) -> SessionId:
        self._request_count += 1
        session = SessionId(f"{member} {self._request_count}".encode())
        opening = Opening(id=session, group=PAYMENTS, member=MemberId(member))
        outcome = self.submit(node, Open(request_id=f"join {self._request_count}", opening=opening))
        assert not outcome.error, outcome.message
        return session

    def create(self, node: OneNode, name: str) -> Outcome:
        self._request_count += 1
        return self.submit(
            node,
            PutGroup(
                request_id=f"make {self._request_count}", name=GroupName(name), spec=GroupSpec()
            ),
        )

    def heartbeat(
        self, node: OneNode, session: SessionId, sequence: int, report: Report = NO_REPORT
    ) -> None:
        node.replica.heartbeat(session, sequence, report, ())
        node.due_ms = self.clock.ms

    def acked(self, node: OneNode, session: SessionId) -> list[int]:
        """Sequences that this node may acknowledge to its member."""
        handle = node.replica.state.handles.get(session)
        return [
            sequence
            for event in node.events
            if isinstance(event, Renewed)
            for raw, sequence in zip(event.handles, event.sequences, strict=True)
            if Handle(raw) == handle
        ]

    def primary(self, node: OneNode) -> str:
        owner = node.replica.state.owner_of(PAYMENTS)
        return owner.member if owner else ""
