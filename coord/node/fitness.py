"""Tracks, on every node, which standbys are unfit to serve clients.

Only the leader has the members' reports. It lists the unfit members in each of its node reports, so
that `/standby` and DNS agree on all nodes without a log entry.
"""

from coord.core.ids import Handle
from coord.core.planning.ranking import NO_REPORT, why_unfit
from coord.core.state import State
from coord.engine.interface import RaftRole
from coord.node.leader.role import Leader
from coord.store.v1 import peer_pb2


class Fitness:
    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._unfit: frozenset[Handle] = frozenset()
        self._raft_term = 0

    def is_unfit(self, state: State, handle: Handle) -> bool:
        """A member is unfit before its first heartbeat. A new leader keeps its predecessor's
        verdict until the member's report arrives."""
        session = state.sessions.get(handle)
        if session is None:
            return False
        if not self._leader.has_report(handle):
            is_new = not session.lock and state.renewed[handle][0] == session.opened_index
            return is_new or handle in self._unfit
        if self._leader.why_unusable(state, handle):
            return True
        report = self._leader.reports.get(handle, NO_REPORT)
        group = state.groups[session.group]
        step = group.restart.step if group.restart and group.restart.moving else None
        if step and step.member != session.member and report.replication and not report.health:
            return bool(report.replication.why_unfit(has_primary=False))
        return bool(why_unfit(group, report))

    def publish(self, state: State, report: peer_pb2.NodeReport) -> None:
        """Adds the unfit members to the leader's own node report."""
        reports = self._leader.reports.items()
        suspects = self._unfit.union(h for h, r in reports if r.health or r.replication)
        report.unfit.extend(h for h in suspects if self.is_unfit(state, h))
        self.receive(report)

    def receive(self, report: peer_pb2.NodeReport) -> None:
        if report.role == RaftRole.LEADER.value and report.raft_term >= self._raft_term:
            self._raft_term = report.raft_term
            self._unfit = frozenset(map(Handle, report.unfit))
