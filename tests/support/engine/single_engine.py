"""One real engine, n1. The test sends the messages of all its peers."""

from typing import Any

from coord.core.ids import NodeName
from coord.engine.interface import RaftRole, Ready
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.store.v1 import peer_pb2
from tools.sim.env.disk import MemoryDisk
from tools.sim.env.rng import SimRandomSource


class SingleEngine:
    """Drives the engine, and also serves as its clock."""

    def __init__(self, size: int = 3, **settings: Any) -> None:
        self.now_s = 100.0
        self.disk = MemoryDisk()
        self.peers = [NodeName(f"n{i + 1}") for i in range(1, size)]
        self.settings = EngineSettings(**{"free_bytes_min": 0, **settings})
        self.rng = SimRandomSource("lone")
        self.start()

    def engine_s(self) -> float:
        return self.now_s

    def node_ms(self) -> int:
        return int(self.now_s * 1000)

    member_ms = wall_ms = node_ms

    def start(self) -> None:
        self.engine = SyncObjEngine(
            name=NodeName("n1"),
            peers=self.peers,
            clock=self,
            rng=self.rng,
            disk=self.disk,
            settings=self.settings,
        )
        self.engine.start()
        for peer in self.peers:
            self.engine.connected(peer)

    def cut_power(self) -> None:
        self.disk.crash(self.rng)
        self.start()

    def step(self, after_s: float = 0.001) -> Ready:
        self.now_s += after_s
        ready = self.engine.step()
        if ready.must_sync:
            self.engine.sync()
        ready.outbox = ready.early + ready.outbox
        return ready

    def deliver(self, peer: str, raft_term: int, **kind: Any) -> Ready:
        """Delivers a peer's message and runs the step that handles it."""
        answer = self.engine.receive(NodeName(peer), peer_pb2.Raft(raft_term=raft_term, **kind))
        ready = self.step()
        if answer is not None:
            ready.outbox.insert(0, (NodeName(peer), answer))
        return ready

    def append(
        self, leader: str, raft_term: int, previous: tuple[int, int], *entries: int, commit: int = 0
    ) -> peer_pb2.AppendReply:
        """Delivers an append and returns the reply. `previous`: (index, term); `entries`: terms."""
        append = peer_pb2.Append(
            previous_index=previous[0], previous_term=previous[1], commit_index=commit
        )
        for i, term in enumerate(entries):
            append.entries.add(index=previous[0] + 1 + i, raft_term=term, command=b"\0entry")
        ready = self.deliver(leader, raft_term, append=append)
        return ready.outbox[-1][1].append_reply

    def run(self, seconds: float) -> None:
        """Lets time pass without a stall."""
        for _ in range(round(seconds / 0.05)):
            self.step(after_s=0.05)

    def time_out(self) -> Ready:
        """Steps without a stall until the engine sends something."""
        for _ in range(100):
            if (ready := self.step(after_s=0.05)).outbox:
                return ready
        raise AssertionError("the election timeout did not expire")

    def campaign(self) -> int:
        """Runs the election timeout and a successful pre-vote. Returns the candidate's term."""
        request = self.time_out().outbox[0][1]
        grant = peer_pb2.VoteReply(pre=True, granted=True, sequence=request.vote_request.sequence)
        for peer in self.peers:
            self.deliver(peer, 0, vote_reply=grant)
        return self.engine.status().raft_term

    def become_leader(self) -> int:
        """Makes the engine the leader and returns its term."""
        raft_term = self.campaign()
        for peer in self.peers:
            self.deliver(peer, raft_term, vote_reply=peer_pb2.VoteReply(granted=True))
        assert self.engine.status().role is RaftRole.LEADER
        return raft_term
