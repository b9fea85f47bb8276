"""Compares this node's disk with its peers', to decide which node should lead.

A node with a bad disk says so in every Raft message. Its speed is also measured from outside: the
leader and its followers write the same entries at the same time, so the delay of a follower's
acknowledgement compares directly with the leader's own sync. That and the free space in its node
report also enter its grade.

Leadership moves only to a better node, and a disk that was slow keeps a bad grade for a while. So
it does not move back and forth.
"""

from collections import defaultdict
from dataclasses import dataclass
from math import inf

from coord.core.ids import NodeName
from coord.engine.interface import DiskGrade
from coord.engine.raft.disk_health import SPACE_CHECK_S, DiskHealth
from coord.engine.raft.replication import Replicator
from coord.engine.settings import EngineSettings
from coord.interfaces import Clock
from coord.store.v1 import peer_pb2

FASTER = 2
"""A successor must be this many times as fast as a slow leader."""
URGENT_FASTER = 4
URGENT_LEASE_SHARE = 6
"""Once a sync takes the shortest lease divided by this, a peer that was slow itself may take over,
if it is now URGENT_FASTER times as fast."""
LOW_WAIT_S = 1.2 * SPACE_CHECK_S
"""A leader that is low on space waits until the peers have checked theirs: the same cause may have
filled every disk."""
RETURN_WAIT_S = 10.0
"""A leader that is low on space waits this long before it hands back to its predecessor, which may
have given up the leadership in order to stop or to be removed."""
RETRY_S, RETRY_MAX_S = 1.0, 30.0
"""A handover that failed is repeated after this delay, which doubles: each one pauses renewals."""


@dataclass(slots=True)
class PeerDisk:
    grade: int = DiskGrade.HEALTHY
    """From the peer's latest message."""
    reported_space: int = DiskGrade.HEALTHY
    """From the free space in its latest node report."""
    sync_ms: int = 0
    """As the peer states it; 0 while it is healthy."""
    heard_s: float = -inf
    led_s: float = -inf
    """When it last sent a message that only a leader sends."""
    acked: tuple[int, int] = (0, 0)
    """The Raft term and the index of its newest acknowledgement."""
    ack_ms: float = inf
    """How long after the start of this node's latest sync that arrived."""


class LeaderHandover:
    """Sees messages when they arrive, because a leader whose sync hangs runs no step."""

    def __init__(
        self, replicator: Replicator, health: DiskHealth, settings: EngineSettings, clock: Clock
    ) -> None:
        self.peers: dict[NodeName, PeerDisk] = defaultdict(PeerDisk)
        self.lease_ms: int | None = None
        """The shortest lease."""
        self._replicator = replicator
        self._health = health
        self._settings = settings
        self._clock = clock
        self._tried_term = 0
        self._retry_s, self._delay_s = -inf, RETRY_S

    def observe(self, peer: NodeName, message: peer_pb2.Raft) -> None:
        disk = self.peers[peer]
        disk.grade, disk.sync_ms = message.disk_grade, message.sync_ms
        disk.heard_s = self._clock.engine_s()
        kind = message.WhichOneof("kind")
        if kind in ("append", "snapshot_chunk"):
            disk.led_s = disk.heard_s
        elif kind == "append_reply" and (reply := message.append_reply).success:
            acked = (message.raft_term, reply.next_index - 1)
            if acked > disk.acked:
                disk.acked, disk.ack_ms = acked, (disk.heard_s - self._health.started_s) * 1000

    def observe_report(self, peer: NodeName, report: peer_pb2.NodeReport) -> None:
        disk = self.peers[peer]
        disk.grade = report.disk_grade
        disk.reported_space = self._health.grade_space(report.free_bytes)

    def grade_of(self, peer: NodeName) -> int:
        return max(self.peers[peer].grade, self.peers[peer].reported_space)

    def _voters(self) -> list[NodeName]:
        return list(filter(self._replicator.core.is_connected, self._replicator.membership.voters))

    def has_better_candidate(self, good_enough: DiskGrade) -> bool:
        """Another voter should win the next election. The lost leader is not expected to."""
        grade, lost = self._health.grade, self._replicator.core.leader()
        return grade > good_enough and any(
            self.grade_of(peer) < grade for peer in self._voters() if peer != lost
        )

    def choose_successor(self) -> NodeName | None:
        """The peer to which this node should transfer its leadership now, if there is one."""
        core, now_s = self._replicator.core, self._clock.engine_s()
        if not core.is_leader() or not self._health.grade:
            return None
        if self._tried_term != core.term():
            self._retry_s, self._delay_s = -inf, RETRY_S
        if now_s < self._retry_s or not (better := self._faster() or self._roomier()):
            return None
        self._tried_term, self._retry_s = core.term(), now_s + self._delay_s
        self._delay_s = min(2 * self._delay_s, RETRY_MAX_S)
        return min(better, key=lambda peer: (self.grade_of(peer), self.peers[peer].ack_ms, peer))

    def _faster(self) -> list[NodeName]:
        """Empty unless a majority without this node is faster. Otherwise the election and every
        commit would still wait for a slow disk."""
        if self._health.grade < DiskGrade.SLOW:
            return []
        own_ms, replicator = self._health.sync_ms, self._replicator
        if own_ms < self._settings.election_min_ms / 2:
            return []  # It is full, but not slow.
        last = (replicator.core.term(), replicator.journal.last_index)
        delays_ms = {
            peer: max(self.peers[peer].ack_ms, self.peers[peer].sync_ms)
            for peer in self._voters()
            if self.peers[peer].acked == last
        }
        fast = [peer for peer, delay_ms in delays_ms.items() if FASTER * delay_ms <= own_ms]
        if len(fast) < replicator.membership.quorum:
            return []
        urgent = self.lease_ms is not None and own_ms >= self.lease_ms / URGENT_LEASE_SHARE
        if replicator.backoff.overload_lasts and not urgent:
            return []  # The sync has probably waited for the CPU, as a successor's would.
        return [
            peer
            for peer in fast
            if self.grade_of(peer) <= DiskGrade.LOW
            or (
                urgent
                and self.grade_of(peer) < DiskGrade.FULL
                and URGENT_FASTER * delays_ms[peer] <= own_ms
            )
        ]

    def _roomier(self) -> list[NodeName]:
        now_s, replicator = self._clock.engine_s(), self._replicator
        if now_s - self._health.low_since_s < LOW_WAIT_S:
            return []
        return [
            peer
            for peer in self._voters()
            if self.grade_of(peer) < self._health.space
            and now_s - self.peers[peer].heard_s < self._settings.election_min_ms / 1000
            and now_s - self.peers[peer].led_s >= RETURN_WAIT_S
            and not replicator.slow_links.is_late(peer)
            and replicator.core.match_index(peer) >= replicator.core.commit_index()
        ]
