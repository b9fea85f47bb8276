"""Clusters of engines in one process, with virtual clocks, faulty links and power losses."""

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256

from coord.core.commands import SetNodes
from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import Roster
from coord.engine.interface import EngineStatus, RaftRole, Ready, StateSnapshot
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.errors import Conflict, Unavailable
from coord.store.v1 import peer_pb2
from coord.wire.commands import encode_command
from tools.sim.env.disk import MemoryDisk, PowerLoss
from tools.sim.env.rng import SimRandomSource

SETTINGS = EngineSettings(tail_kept=20, free_bytes_min=0)


class NodeClock:
    """One node's clock, with its own offset from the cluster's time."""

    def __init__(self, cluster: "Cluster", offset_s: float) -> None:
        self.cluster = cluster
        self.offset_s = offset_s

    def engine_s(self) -> float:
        return self.cluster.now_s + self.offset_s

    def node_ms(self) -> int:
        return int(self.engine_s() * 1000)

    member_ms = wall_ms = node_ms


@dataclass
class Bottleneck:
    """A queue that messages leave at a limited rate. Several links may share one."""

    bytes_per_s: float = 125_000
    sent_bytes: int = 0
    free_s: float = 0.0

    def delay_s(self, now_s: float, size: int) -> float:
        size += 66  # The headers of a packet.
        self.sent_bytes += size
        self.free_s = max(self.free_s, now_s) + size / self.bytes_per_s
        return self.free_s - now_s


@dataclass
class Link:
    """One direction between two nodes."""

    delay_s: float = 0.001
    jitter_s: float = 0.0
    """Above zero, messages can be reordered."""
    cut: bool = False
    """Messages are dropped silently."""
    lost: float = 0.0
    doubled: float = 0.0
    bottleneck: Bottleneck | None = None


@dataclass
class Member:
    """One node. Its disk survives restarts."""

    name: NodeName
    disk: MemoryDisk
    clock: NodeClock
    engine: SyncObjEngine | None = None
    starts: int = 0
    applied: int = 0
    applied_term: int = 0
    state: bytes = b""
    """A hash chain over all applied entries: equal states imply equal histories."""
    commands: list[bytes] = field(default_factory=list)
    """Commands applied since the last start."""
    waiting: dict[int, bytes] = field(default_factory=dict)
    placed: dict[int, tuple[int, bytes]] = field(default_factory=dict)
    dropped: list[bytes] = field(default_factory=list)
    steps: int = 0
    installs: int = 0
    joins: bool = False
    """It joined a running cluster, and learns the configuration from the log."""
    loses_power: bool = False
    """It loses power between the next step's sync and sending that step's messages."""
    stalled_until_s: float = 0.0


class Cluster:
    """Steps each node on input or at its deadline, and checks after each step that no two nodes
    disagree."""

    def __init__(
        self,
        size: int = 3,
        *,
        seed: object = 0,
        settings: EngineSettings = SETTINGS,
        snapshot_every: int = 0,
        payload_bytes: int = 0,
        name: Callable[[str], str] = str,
    ) -> None:
        self.now_s = self.turned_s = 0.0
        self.idle_turns = 0
        self.rng = SimRandomSource(f"cluster {seed}")
        self.settings = settings
        self.snapshot_every = snapshot_every
        self.payload_bytes = payload_bytes
        names = self.initial_nodes = [NodeName(name(f"n{i + 1}")) for i in range(size)]
        self.members = {
            name: Member(name, MemoryDisk(), NodeClock(self, 1000.0 * i))
            for i, name in enumerate(names)
        }
        self.links = {(a, b): Link() for a in names for b in names if a != b}
        self.sent: list[tuple[NodeName, NodeName, peer_pb2.Raft]] = []
        self.events: list[tuple[float, int, Callable[[], None]]] = []
        self.order = self.changes = 0
        self.history: dict[int, bytes] = {}
        """The state after each index, as the first node had it."""
        self.leaders: dict[int, NodeName] = {}
        self.acknowledged: list[bytes] = []
        self.applied_anywhere: set[bytes] = set()
        """Commands that some node applied."""
        for name in names:
            self.start(name)

    # ---- faults and restarts ----

    def start(self, name: NodeName) -> None:
        member = self.members[name]
        engine = SyncObjEngine(
            name=name,
            peers=self.initial_nodes,
            joins=member.joins,
            clock=member.clock,
            rng=self.rng.child(f"{name} {member.starts}"),
            disk=member.disk,
            settings=self.settings,
        )
        snapshot = engine.start()
        member.engine = engine
        member.starts += 1
        member.applied, member.state = 0, b""
        member.commands, member.waiting, member.placed = [], {}, {}
        if snapshot is not None:
            self.load(member, snapshot)
        for other in self.members:
            if other != name and self.members[other].engine:
                self.connect(name, other)
                self.connect(other, name)

    def join(self, name: str) -> NodeName:
        """Starts a new node, or an existing name with an empty disk."""
        new = NodeName(name)
        known = self.members.get(new)
        if known is None:
            self.links |= {
                pair: Link() for other in self.members for pair in ((new, other), (other, new))
            }
        elif known.engine:
            self.stop(new)
        clock = known.clock if known else NodeClock(self, 1000.0 * len(self.members))
        starts = known.starts if known else 0
        self.members[new] = Member(new, MemoryDisk(), clock, starts=starts, joins=True)
        self.start(new)
        return new

    def forget(self, name: NodeName) -> None:
        """Removes the machine permanently."""
        self.stop(name)
        self.run(0.5)  # Messages in flight to it are lost.
        del self.members[name]
        self.links = {pair: link for pair, link in self.links.items() if name not in pair}

    def connect(self, name: NodeName, other: NodeName) -> None:
        self.at(self.links[name, other].delay_s, lambda: self.notify(name, "connected", other))

    def reconnect(self) -> None:
        for name, other in self.links:
            self.notify(name, "disconnected", other)
            self.connect(name, other)

    def notify(self, name: NodeName, what: str, other: NodeName) -> None:
        engine = self.members[name].engine
        if engine:
            getattr(engine, what)(other)

    def stop(self, name: NodeName, *, power: bool = False) -> None:
        """kill -9; with `power`, unsynced writes are lost as well."""
        member = self.members[name]
        member.engine = None
        member.loses_power = False
        member.disk.before = None
        if power:
            member.disk.crash(self.rng)
        for other in self.members:
            if other != name:
                self.notify(other, "disconnected", name)

    def stall(self, name: NodeName, seconds: float) -> None:
        """The node gets no CPU. Afterwards its timer fires before it reads its messages."""
        self.members[name].stalled_until_s = self.now_s + seconds

    def cut(self, *names: str, both: bool = True) -> None:
        """Partitions these nodes from all others."""
        for (a, b), link in self.links.items():
            if (a in names and b not in names) or (both and b in names and a not in names):
                link.cut = True

    def heal(self) -> None:
        for link in self.links.values():
            link.cut, link.lost, link.doubled, link.jitter_s = False, 0.0, 0.0, 0.0

    # ---- time ----

    def at(self, delay_s: float, event: Callable[[], None]) -> None:
        self.order += 1
        heapq.heappush(self.events, (self.now_s + delay_s, self.order, event))

    def turn(self) -> None:
        """Runs the next event or step."""
        self.idle_turns = self.idle_turns + 1 if self.turned_s == self.now_s else 0
        self.turned_s = self.now_s
        assert self.idle_turns < 2000, "a node keeps stepping while no time passes"
        due_s, name = min(
            (
                (
                    max(member.engine.due_s() - member.clock.offset_s, member.stalled_until_s),
                    member.name,
                )
                for member in self.members.values()
                if member.engine
            ),
            default=(float("inf"), NodeName("")),
        )
        if self.events and self.events[0][0] <= due_s:
            self.now_s, _, event = heapq.heappop(self.events)
            event()
        else:
            self.now_s = max(self.now_s, due_s)
            self.step(name)

    def run(self, seconds: float) -> None:
        end_s = self.now_s + seconds
        self.at(seconds, lambda: None)
        while self.now_s < end_s:
            self.turn()

    def until(self, true: Callable[[], object], limit_s: float = 10.0) -> None:
        end_s = self.now_s + limit_s
        while not true():
            assert self.now_s < end_s, f"not within {limit_s} s: {self.statuses()}"
            self.turn()

    # ---- a node's loop ----

    def step(self, name: NodeName) -> None:
        member = self.members[name]
        engine = member.engine
        assert engine
        member.steps += 1
        ready = engine.step()
        for other, message in ready.early:
            self.send(name, other, message)
        try:
            if ready.must_sync:
                engine.sync()
        except PowerLoss:
            member.loses_power = True
        if member.loses_power:
            self.stop(name, power=True)
            return
        self.use(member, ready)
        status = engine.status()
        if status.role is RaftRole.LEADER:
            assert self.leaders.setdefault(status.raft_term, name) == name, "two leaders in a term"

    def use(self, member: Member, ready: Ready) -> None:
        for other, message in ready.outbox:
            self.send(member.name, other, message)
        for number, index, raft_term in ready.placed:
            member.placed[index] = (raft_term, member.waiting.pop(number))
        member.dropped += [member.waiting.pop(number) for number in ready.dropped]
        if ready.install:
            member.installs += 1
            self.load(member, ready.install)
        for entry in ready.committed:
            assert entry.index == member.applied + 1, "an entry was skipped or repeated"
            member.applied, member.applied_term = entry.index, entry.raft_term
            member.state = sha256(
                member.state + b"%d %d " % (entry.index, entry.raft_term) + entry.command
            ).digest()
            self.compare(member)
            if entry.command:
                self.applied_anywhere.add(entry.command)
                member.commands.append(entry.command)
            if entry.index in member.placed:
                raft_term, command = member.placed.pop(entry.index)
                if raft_term == entry.raft_term:
                    self.acknowledged.append(command)
        if self.snapshot_every and member.engine:
            first = member.engine.status().first_index
            if member.applied - first >= self.snapshot_every + self.settings.tail_kept:
                self.snapshot(member.name)

    def compare(self, member: Member) -> None:
        known = self.history.setdefault(member.applied, member.state)
        assert known == member.state, (
            f"{member.name} has a different entry at index {member.applied}"
        )

    def send(self, name: NodeName, other: NodeName, message: peer_pb2.Raft) -> None:
        self.sent.append((name, other, message))
        link = self.links[name, other]
        start_count = self.members[other].starts
        data = message.SerializeToString()
        copies = 1 + (self.rng.fraction() < link.doubled)
        for _ in range(copies):
            if link.cut or self.rng.fraction() < link.lost:
                continue
            delay_s = link.delay_s + link.jitter_s * self.rng.fraction()
            if link.bottleneck:
                delay_s += link.bottleneck.delay_s(self.now_s, len(data))
            self.at(delay_s, lambda: self.deliver(name, other, start_count, data))

    def deliver(self, name: NodeName, other: NodeName, start_count: int, data: bytes) -> None:
        member = self.members.get(other)
        if member and self.now_s < member.stalled_until_s:
            self.order += 1
            due = (member.stalled_until_s + 1e-6, self.order)
            heapq.heappush(
                self.events, (*due, lambda: self.deliver(name, other, start_count, data))
            )
        elif (
            member
            and member.engine
            and member.starts == start_count
            and not self.links[name, other].cut
        ):
            answer = member.engine.receive(name, peer_pb2.Raft.FromString(data))
            if answer is not None:
                self.send(other, name, answer)

    def snapshot(self, name: NodeName) -> None:
        member = self.members[name]
        assert member.engine
        index = LogIndex(member.applied)
        payload = member.state + bytes(self.payload_bytes)
        try:
            member.engine.save(StateSnapshot(index, member.applied_term, payload))
        except PowerLoss:
            self.stop(name, power=True)
            return
        member.engine.compact(index)

    def load(self, member: Member, snapshot: StateSnapshot) -> None:
        assert snapshot.index > member.applied
        member.applied, member.applied_term = snapshot.index, snapshot.raft_term
        member.state = snapshot.payload[:32]
        self.compare(member)

    # ---- membership ----

    def roster(self, name: NodeName) -> Roster:
        """The configuration in effect on this node."""
        engine = self.members[name].engine
        assert engine
        return engine._replicator.membership.roster

    def set_nodes(self, name: NodeName, roster: Roster) -> None:
        """Proposes a configuration at this node. Raises Conflict, Unavailable."""
        self.changes += 1
        self.propose(name, encode_command(SetNodes(request_id=f"{self.changes}", roster=roster)))

    def change(self, new: Callable[[Roster], Roster], limit_s: float = 10.0) -> None:
        """Proposes a change at the leader as soon as that is allowed, and waits until it is in
        effect on every running node that it names."""
        end_s = self.now_s + limit_s
        while True:
            assert self.now_s < end_s, f"no change within {limit_s} s"
            leader = self.wait_for_leader(end_s - self.now_s)
            roster = new(self.roster(leader))
            try:
                self.set_nodes(leader, roster)
                break
            except (Conflict, Unavailable):
                self.run(0.05)
        names = [name for name, member in self.members.items() if member.engine]
        names = [name for name in names if roster.node(name)]
        self.until(lambda: all(self.roster(name) == roster for name in names))

    # ---- proposals and queries ----

    def propose(self, name: NodeName, command: bytes) -> None:
        engine = self.members[name].engine
        assert engine
        self.members[name].waiting[engine.propose(command)] = command

    def status(self, name: NodeName) -> EngineStatus:
        engine = self.members[name].engine
        assert engine
        return engine.status()

    def statuses(self) -> dict[NodeName, EngineStatus]:
        return {name: self.status(name) for name in self.members if self.members[name].engine}

    def leader(self) -> NodeName | None:
        """The leader that has a quorum, if there is one."""
        for name, status in self.statuses().items():
            if status.role is RaftRole.LEADER and status.quorum and status.noop_index:
                return name
        return None

    def wait_for_leader(self, limit_s: float = 10.0) -> NodeName:
        self.until(self.leader, limit_s)
        leader = self.leader()
        assert leader
        return leader

    def commit(self, *commands: bytes, limit_s: float = 10.0) -> None:
        """Commits the commands, and proposes them again after a leader change."""
        end_s = self.now_s + limit_s
        while missing := set(commands) - set(self.acknowledged):
            leader = self.wait_for_leader(end_s - self.now_s)
            for command in commands:
                if command in missing:
                    self.propose(leader, command)
            timeout_s = self.now_s + 1.0
            while missing - set(self.acknowledged) and self.now_s < min(timeout_s, end_s):
                self.turn()
            assert self.now_s < end_s, f"not committed within {limit_s} s: {self.statuses()}"
