"""The expiry of the nodes' certificates in status output, and the warnings about it."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from google.protobuf.timestamp_pb2 import Timestamp

from coord.api.v1 import types_pb2
from coord.store.v1 import peer_pb2

WARNING_DAYS: Final = 21
"""The alert CoordCertificateExpiresSoon uses the same period."""

_KINDS: Final = {
    "node": (
        "the certificate",
        "renew it (with coord's CA: coordctl certs renew NODE)",
    ),
    "chain": ("an intermediate certificate", "install the current chain of its CA"),
    "ca": ("the CA certificate", "replace the CA (with coord's CA: coordctl certs rotate)"),
}


def expiry_to_proto(report: peer_pb2.NodeReport) -> dict[str, Timestamp]:
    return {kind: Timestamp(seconds=end_s) for kind, end_s in report.certificates_expire_s.items()}


def certificate_warnings(nodes: Sequence[types_pb2.Node], wall_ms: int) -> list[str]:
    expires_s = {
        node.name: {kind: end.seconds for kind, end in node.certificates_expire.items()}
        for node in nodes
    }
    return expiry_warnings(expires_s, wall_ms) + [
        f"node {node.name} keeps its previous certificates: {node.certificate_problem}"
        for node in nodes
        if node.certificate_problem
    ]


def expiry_warnings(expires_s: Mapping[str, Mapping[str, int]], wall_ms: int) -> list[str]:
    """`expires_s` is by node and kind of certificate. Nodes with the same CA share a warning."""
    affected: dict[tuple[int, str], list[str]] = defaultdict(list)
    for node, ends_s in expires_s.items():
        for kind, end_s in ends_s.items():
            if kind in _KINDS and end_s - wall_ms // 1000 < WARNING_DAYS * 86_400:
                affected[end_s, kind].append(node)
    warnings = []
    for (end_s, kind), nodes in sorted(affected.items()):
        subject, remedy = _KINDS[kind]
        verb = "expires" if end_s * 1000 > wall_ms else "expired"
        warnings.append(
            f"{subject} of node{'s' * (len(nodes) > 1)} {', '.join(nodes)} {verb} on "
            f"{datetime.fromtimestamp(end_s, UTC):%F %H:%M} UTC; {remedy.replace('NODE', nodes[0])}"
        )
    return warnings
