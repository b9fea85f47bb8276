"""Node reports: the status that each node sends to its peers about once a second.

`coordctl status` displays them.
"""

import asyncio
from collections.abc import Callable, Sequence

from coord.core.ids import NodeName
from coord.core.leases import LeaseClock
from coord.core.state import State
from coord.engine.interface import EngineStatus
from coord.store.v1 import peer_pb2


class NodeReports:
    """The latest report of each node, and when it arrived."""

    def __init__(self, nodes: Callable[[], Sequence[NodeName]]) -> None:
        """`nodes` returns the cluster's current nodes."""
        self._nodes = nodes
        self._latest: dict[NodeName, tuple[float, peer_pb2.NodeReport]] = {}
        self.highest_applied = 0
        """The highest applied index in any report so far."""

    def add(self, node: NodeName, report: peer_pb2.NodeReport) -> None:
        self._latest[node] = (asyncio.get_running_loop().time(), report)
        self.highest_applied = max(self.highest_applied, report.applied_index)

    def all(self) -> list[peer_pb2.NodeReport]:
        nodes = self._nodes()
        return [report for node, (_, report) in self._latest.items() if node in nodes]

    def silent_ms(self) -> dict[NodeName, int]:
        """The age of each node's latest report; -1: none was received."""
        now_s = asyncio.get_running_loop().time()
        return {
            node: int((now_s - self._latest[node][0]) * 1000) if node in self._latest else -1
            for node in self._nodes()
        }


def fill_report(
    report: peer_pb2.NodeReport, status: EngineStatus, leases: LeaseClock, state: State
) -> peer_pb2.NodeReport:
    """Fills in the fields that come from the engine, the lease clock and the state."""
    report.applied_index = state.applied
    report.digest = state.digest
    report.raft_term = status.raft_term
    report.role = status.role.value
    report.journal_bytes = status.journal_bytes
    report.sync_ms = status.sync_ms
    report.sync_running_ms = status.sync_running_ms
    report.disk_grade = status.disk
    report.abstaining = status.abstaining
    report.start_index = status.start_index
    stalls_ms = leases.stalls_ms()
    report.stalls = len(stalls_ms)
    report.worst_stall_ms = max(stalls_ms, default=0)
    return report
