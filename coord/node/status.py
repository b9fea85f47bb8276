"""What each node tells all others about itself, about once a second: `coordctl status` shows it."""

import asyncio
from collections.abc import Callable, Sequence

from coord.core.ids import NodeName
from coord.core.leases import LeaseClock
from coord.core.state import State
from coord.engine.port import EngineStatus
from coord.store.v1 import peer_pb2


class Reports:
    """The newest report of each node, and when it came."""

    def __init__(self, nodes: Callable[[], Sequence[NodeName]]) -> None:
        """`nodes`: who belongs to the cluster now."""
        self._nodes = nodes
        self._heard: dict[NodeName, tuple[float, peer_pb2.NodeReport]] = {}

    def heard(self, node: NodeName, report: peer_pb2.NodeReport) -> None:
        self._heard[node] = (asyncio.get_running_loop().time(), report)

    def all(self) -> list[peer_pb2.NodeReport]:
        nodes = self._nodes()
        return [report for node, (_, report) in self._heard.items() if node in nodes]

    def silent_ms(self) -> dict[NodeName, int]:
        """For every node of the cluster; -1: never heard."""
        now_s = asyncio.get_running_loop().time()
        return {
            node: int((now_s - self._heard[node][0]) * 1000) if node in self._heard else -1
            for node in self._nodes()
        }


def described(
    report: peer_pb2.NodeReport, status: EngineStatus, leases: LeaseClock, state: State
) -> peer_pb2.NodeReport:
    """Adds what the engine, the lease clock and the state know."""
    report.applied_index = state.applied
    report.digest = state.digest
    report.raft_term = status.raft_term
    report.role = status.role.value
    report.journal_bytes = status.journal_bytes
    report.sync_ms = status.sync_ms
    stalls_ms = leases.stalls_ms()
    report.stalls = len(stalls_ms)
    report.worst_stall_ms = max(stalls_ms, default=0)
    return report
