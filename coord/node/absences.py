"""Why other nodes take no part, as far as this node knows. For status output and the metrics."""

from typing import NamedTuple

from coord.core.nodes import NodeRole
from coord.node.findings import is_fatal
from coord.node.interface import Coordinator
from coord.node.state_check import explain
from coord.store.v1 import peer_pb2


class Absence(NamedTuple):
    cause: str
    """A value of `Node.unreachable_cause` in the API."""
    detail: str
    """A sentence with the remedy."""


def find_absences(coordinator: Coordinator) -> dict[str, Absence]:
    """By node. One that is merely silent is left out: it may be dead, hung or cut off."""
    roster, own_name = coordinator.roster, coordinator.name
    reports = {
        report.node: report
        for report in (*coordinator.nodes(), *coordinator.waiting_nodes())
        if report.incarnation not in roster.removed
    }
    own = reports.get(own_name) or peer_pb2.NodeReport()
    findings = {one.node: one for one in own.divergences if is_fatal(one)}
    learners = {node.name for node in roster.nodes if node.role is NodeRole.LEARNER}
    connected = {peer.name for peer in coordinator.status().peers if peer.connected}
    absences: dict[str, Absence] = {}
    for name in coordinator.nodes_silent_ms().keys() - connected - {own_name}:
        if reason := own.refused.get(name):
            cause, text = "refused", f"is refused by {own_name}: {reason}"
        elif reason := own.refused_by.get(name):
            cause, text = "refusing", f"refuses {own_name}: {reason}"
        elif name in findings:
            cause, text = "quarantined", f"has stopped for good: {explain(findings[name])}"
        elif name in reports and reports[name].stopping:
            cause = "stopped"
            text = "was stopped, and has not connected since; start it, or see its log if you have"
        elif name in learners and name not in reports:
            cause = "added"
            text = "was added, and has not joined yet; start it (the first time without data)"
        else:
            continue
        absences[name] = Absence(cause, f"node {name} {text}")
    return absences
