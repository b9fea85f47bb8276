"""Which of the clients' certificates are listed, and the warnings about all that expire."""

from collections import defaultdict
from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from typing import Final, TypeAlias

from coord.api.v1 import types_pb2
from coord.core.warnings import ClusterCode, StatusWarning
from coord.tls.expiry import RENEW, ROTATE, describe_end, is_near

LISTED_MAX: Final = 100
"""Clients' certificates in a node's report, in status output and in the metrics."""
NAMED_MAX: Final = 4
"""Warnings about clients, and clients in one warning."""

Sighting: TypeAlias = tuple[int, str, str, str, bool]
"""The end in seconds since the epoch, the client's name and host, the kind of certificate, and
whether the client has an open stream."""

_KINDS: Final = {
    "node": ("the certificate", RENEW),
    "client": ("the certificate", f"{RENEW} and install it there"),
    "chain": ("an intermediate certificate", "install the current chain of its CA"),
    "ca": ("the CA certificate", ROTATE),
}


def in_use(sightings: Iterable[Sighting], of_nodes: Iterable[tuple[str, int]]) -> list[Sighting]:
    """Those that expire first, in that order, one for each client, host and kind. `of_nodes` has
    the kinds and ends of the nodes' certificates, whose CAs are not repeated for each client.

    Without a stream, a certificate is left out once its host has used one that lasts longer.
    """
    by_client: dict[tuple[str, str, str], list[Sighting]] = defaultdict(list)
    for sighting in sightings:
        by_client[sighting[1:4]].append(sighting)
    shared = set(of_nodes)
    chosen = (
        min((one for one in all_ if one[4]), default=max(all_)) for all_ in by_client.values()
    )
    return sorted(one for one in chosen if (one[3], one[0]) not in shared)[:LISTED_MAX]


def node_warnings(
    expires_s: Mapping[str, Mapping[str, int]], now_s: float, short_lived: Container[int] = ()
) -> Iterator[StatusWarning]:
    """`expires_s` is by node and kind of certificate. Nodes with the same CA share a warning."""
    affected: dict[tuple[int, str], list[str]] = defaultdict(list)
    for node, ends_s in expires_s.items():
        for kind, end_s in ends_s.items():
            if _is_due(kind, end_s, now_s, [ends_s.get("ca", 0)], short_lived):
                affected[end_s, kind].append(node)
    for (end_s, kind), nodes in sorted(affected.items()):
        whose = f"node{'s' * (len(nodes) > 1)} {', '.join(nodes)}"
        texts = _describe(kind, whose, nodes[0], end_s, now_s)
        yield ClusterCode.NODE_CERTIFICATE_EXPIRES(*texts, node="" if nodes[1:] else nodes[0])


def client_warnings(
    certificates: Collection[types_pb2.ClientCertificate],
    nodes: Iterable[types_pb2.Node],
    now_s: float,
    short_lived: Container[int] = (),
) -> Iterator[StatusWarning]:
    ca_ends_s = {one.expires.seconds for one in certificates if one.kind == "ca"}
    for ends in (node.certificates_expire for node in nodes):
        ca_ends_s.update([ends["ca"].seconds] if "ca" in ends else [])
    affected: dict[tuple[int, str], list[types_pb2.ClientCertificate]] = defaultdict(list)
    for one in certificates:
        if _is_due(one.kind, one.expires.seconds, now_s, ca_ends_s, short_lived):
            affected[one.expires.seconds, one.kind].append(one)
    code = ClusterCode.CLIENT_CERTIFICATE_EXPIRES
    for (end_s, kind), clients in sorted(affected.items())[:NAMED_MAX]:
        whose = f"client{'s' * (len(clients) > 1)} "
        whose += ", ".join(map(describe_client, clients[:NAMED_MAX]))
        whose += f" and {len(clients) - NAMED_MAX} more" if len(clients) > NAMED_MAX else ""
        summary, remedy = _describe(kind, whose, clients[0].name, end_s, now_s)
        effect = ". Until then, no new connection succeeds" if end_s <= now_s else ""
        yield code(summary, remedy + effect)
    if len(affected) > NAMED_MAX:
        yield code("more certificates of clients expire soon", "; see: coordctl status -o json")


def describe_client(certificate: types_pb2.ClientCertificate) -> str:
    return f"{certificate.name} at {certificate.host or 'this machine'}"


def _is_due(
    kind: str, end_s: int, now_s: float, ca_ends_s: Container[int], short_lived: Container[int]
) -> bool:
    """A certificate that ends with its CA gets no warning, because only a new CA helps."""
    has_own_end = kind == "ca" or end_s not in ca_ends_s
    return kind in _KINDS and has_own_end and is_near(end_s, now_s, short_lived)


def _describe(kind: str, whose: str, name: str, end_s: int, now_s: float) -> tuple[str, str]:
    subject, remedy = _KINDS[kind]
    return f"{subject} of {whose} {describe_end(end_s, now_s)}", f"; {remedy.replace('NAME', name)}"
