"""One replica on a scripted engine, which a test advances step by step."""

from coord.core import commands as c
from coord.engine.interface import RaftEntry, Ready, StateSnapshot
from coord.node.leader.leadership import LeaderPhase
from coord.node.replica import Replica
from coord.node.waiters import Waiters
from coord.store.v1.peer_pb2 import Envelope, NodeMessage
from coord.wire.commands import encode_command
from coord.wire.states import encode_state
from tests.support.clocks import SharedClock
from tests.support.node.scripted import RAFT_TERM, SETTINGS, Log, ScriptedEngine

NOTE = c.AddAuditEntry(request_id="r")
ENCODED = encode_command(NOTE)


def snapshot_of(state):
    return StateSnapshot(state.applied, RAFT_TERM, encode_state(state))


class Node:
    """A follower of n2. It starts from a snapshot with the primary `a`, whose window is 50 ms."""

    def __init__(self, **options):
        self.log, self.engine, self.clock = Log(), ScriptedEngine(), SharedClock()
        self.log.grant(self.log.join("a"))
        self.engine.snapshot = snapshot_of(self.log.state)
        self.clock.ms = 1000
        self.waiters = Waiters()
        self.replica = Replica(
            name="n1",
            engine=self.engine,
            clock=self.clock,
            settings=SETTINGS,
            acknowledge=self.waiters.acknowledge_vouched,
            **options,
        )
        self.replica.start()
        self.engine.follow("n2")
        self.step()

    def step(self, after_ms=0, **ready):
        self.clock.ms += after_ms
        self.engine.ready = Ready(**ready)
        return self.replica.finish(self.replica.step())

    def sent(self, after_ms=0):
        return [(peer, envelope.node_message) for peer, envelope in self.step(after_ms).outbox]

    def entries(self, *commands):
        first = self.replica.state.applied + 1
        return [
            RaftEntry(i, RAFT_TERM, encode_command(one)) for i, one in enumerate(commands, first)
        ]

    def commit(self, *commands, after_ms=0):
        return self.step(after_ms, committed=self.entries(*commands))

    def receive(self, peer="n2", **node_message):
        assert self.replica.receive(peer, Envelope(node_message=node_message)) is None

    def lead(self):
        self.engine.lead()
        assert self.sent() == [
            (n, NodeMessage(ask_held={"round": RAFT_TERM})) for n in ("n2", "n3")
        ]
        for peer in ("n2", "n3"):
            self.receive(peer, held={"round": RAFT_TERM})
        self.step()
        self.commit(*self.engine.proposed())
        self.step()
        assert self.replica.leader.phase is LeaderPhase.ACTIVE
        return self

    @property
    def due_in_ms(self):
        return self.replica.due_in_ms()
