"""Node reports: the status that each node sends to its peers about once a second.

`coordctl status` displays them.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

from coord.core.ids import NodeName
from coord.core.nodes import Roster
from coord.engine.interface import RaftRole
from coord.node.clock_log import ClockLog
from coord.node.fitness import Fitness
from coord.node.health_log import HealthLog
from coord.node.replica import Effects, Replica
from coord.node.report_position import ReportPosition
from coord.node.state_check import StateCheck
from coord.node.waiters import Waiters
from coord.store.v1 import peer_pb2
from coord.system.polling import until_multiple_ms

REPORT_EVERY_MS = 1000
REPORT_GAP_MS = 100
"""The minimum interval between node reports, for those that are sent early."""
CALM_REPORTS = 4
"""A busy leader stays so for this many reports, in which the members that have waited can renew."""
HANDOVERS_KEPT = 8
"""More than a node can make between two reports."""


class NodeReporter:
    """Builds and sends this node's reports, and keeps the latest one of each node."""

    def __init__(
        self,
        replica: Replica,
        waiters: Waiters,
        state_check: StateCheck,
        health_log: HealthLog,
        roster: Callable[[], Roster],
        build_report: Callable[[], peer_pb2.NodeReport],
        send: Callable[[NodeName, peer_pb2.NodeMessage], bool],
    ) -> None:
        self._replica = replica
        self._waiters = waiters
        self._state_check = state_check
        self._health_log = health_log
        self._roster = roster
        self._build_report = build_report
        self._send = send
        self._latest: dict[NodeName, tuple[float, peer_pb2.NodeReport]] = {}
        """The latest report of each running node, and when it arrived."""
        self.highest_applied = 0
        """The highest applied index in any report so far."""
        self._due = asyncio.Event()
        """Set when the peers need a report before the next periodic one."""
        self._position = ReportPosition(replica.digests)
        """Chooses the log index whose digest the next report has."""
        self._clock_log = ClockLog()
        self.fitness = Fitness(replica.leader)
        """Which standbys are unfit to serve clients, according to the leader."""
        self.draining = False
        """Whether the node is shutting down, which its reports say. It is never reset."""
        self.handover_terms: deque[int] = deque(maxlen=HANDOVERS_KEPT)
        """The latest Raft terms in which this node began to hand over its leadership."""
        self.waiting: dict[NodeName, peer_pb2.NodeReport] = {}
        """The reports of the nodes that wait to start, which may include this one. An entry ends
        with that node's first ordinary report, or with its connection."""
        self._calm_reports = CALM_REPORTS
        """How many reports in a row found neither this node nor most nodes busy with members. The
        leader counts as busy while that is below CALM_REPORTS."""

    @property
    def peers(self) -> list[NodeName]:
        return [node.name for node in self._roster().nodes if node.name != self._replica.name]

    def store(self, node: NodeName, report: peer_pb2.NodeReport) -> None:
        """Only makes the report visible. It may arrive again, through `receive`."""
        self._latest[node] = (asyncio.get_running_loop().time(), report)
        self.highest_applied = max(self.highest_applied, report.applied_index)

    def add(self, node: NodeName, report: peer_pb2.NodeReport) -> None:
        """Stores the report of a node that no longer waits to start."""
        self.waiting.pop(node, None)
        self.store(node, report)
        self._clock_log.add(node, report)

    def receive(self, peer: NodeName, report: peer_pb2.NodeReport) -> None:
        """Takes each of a peer's reports once and in order."""
        self.add(peer, report)
        self._state_check.on_report(report)
        self.fitness.receive(report)
        self._position.on_report(report, asyncio.get_running_loop().time())

    def all(self) -> list[peer_pb2.NodeReport]:
        nodes = [node.name for node in self._roster().nodes]
        return [report for node, (_, report) in self._latest.items() if node in nodes]

    def silent_ms(self) -> dict[NodeName, int]:
        """The age of each node's latest report; -1: none was received."""
        now_s = asyncio.get_running_loop().time()
        return {
            node: int((now_s - self._latest[node][0]) * 1000) if node in self._latest else -1
            for node in (one.name for one in self._roster().nodes)
        }

    async def run(self) -> None:
        loop, due = asyncio.get_running_loop(), self._due
        while True:
            due.clear()
            self.send()
            sent_s, wait_ms = loop.time(), REPORT_EVERY_MS - REPORT_GAP_MS
            timer = loop.call_later((wait_ms + until_multiple_ms(REPORT_GAP_MS)) / 1000, due.set)
            try:
                await due.wait()
            finally:
                timer.cancel()
            if (early_s := sent_s + REPORT_GAP_MS / 1000 - loop.time()) > 0:
                await asyncio.sleep(early_s)

    def on_step(self, effects: Effects) -> None:
        if effects.fitness_changed:
            self._due.set()
        if effects.checkpoint is not None:
            self._state_check.submit(effects.checkpoint)
            self._position.on_checkpoint((effects.checkpoint.applied, effects.checkpoint.digest))
        if self._position.answer_is_due(asyncio.get_running_loop().time()):
            self.send()

    def send(self, peers: Sequence[NodeName] | None = None) -> None:
        """Sends a report at once, by default to all peers. The node must have started."""
        message = peer_pb2.NodeMessage(node_report=self.build())
        report, now_s = message.node_report, asyncio.get_running_loop().time()
        self._position.add_to_report(report, now_s)
        self.add(self._replica.name, report)
        self._state_check.on_report(report)
        self._health_log.note_receipts(report)
        self._health_log.note_disk(report, now_s)
        for peer in self.peers if peers is None else peers:
            self._send(peer, message)

    def send_waiting(self, missing: Sequence[NodeName]) -> None:
        report = self.waiting[self._replica.name] = self._build_report()
        report.node, report.role = self._replica.name, "waiting"
        report.waiting_for.extend(missing)
        for peer in self.peers:
            self._send(peer, peer_pb2.NodeMessage(waiting=report))

    def build(self) -> peer_pb2.NodeReport:
        report, replica, status = self._build_report(), self._replica, self._replica.status()
        report.node = replica.name
        report.applied_index = replica.state.applied
        report.digest = replica.state.digest
        report.raft_term = status.raft_term
        report.role = status.role.value
        report.journal_bytes = status.journal_bytes
        report.sync_ms = status.sync_ms
        report.sync_running_ms = status.sync_running_ms
        report.disk_grade = status.disk
        report.abstaining = status.abstaining
        report.start_index = status.start_index
        stalls_ms = replica.leases.stalls_ms()
        report.stalls = len(stalls_ms)
        report.worst_stall_ms = max(stalls_ms, default=0)
        busy = [one.busy_with_members for one in self.all()]
        is_busy = report.busy_with_members or 2 * sum(busy) > len(busy)
        self._calm_reports = 0 if is_busy else self._calm_reports + 1
        replica.leader.context.busy = self._calm_reports < CALM_REPORTS
        replica.add_to_report(report)
        report.stopping = self.draining
        report.handover_terms.extend(self.handover_terms)
        report.streams = len(self._waiters.streams)
        self._state_check.add_to_report(report)
        replica.cluster_clock.add_to_report(report)
        if report.role == RaftRole.LEADER.value:
            self.fitness.publish(replica.state, report)
        return report
