"""The list of the cluster's API addresses, which clients use to find the other nodes."""

from functools import lru_cache
from typing import Final

from coord.api.v1 import types_pb2
from coord.net.addresses import is_wildcard, split_host_port
from coord.node.interface import Coordinator
from coord.store.v1 import peer_pb2

REPORT_AGE_MAX_MS: Final = 5_000
"""Nodes report about once a second. One that missed five reports is not suggested to clients."""


def recent_reports(coordinator: Coordinator, age_ms: int) -> dict[str, peer_pb2.NodeReport]:
    """By node. An older report may be from a replaced node of the same name."""
    recent = {name for name, ms in coordinator.nodes_silent_ms().items() if 0 <= ms <= age_ms}
    return {report.node: report for report in coordinator.nodes() if report.node in recent}


def build_node_list(coordinator: Coordinator) -> types_pb2.NodeList:
    """Includes nodes that are down or still joining, because a client may need them later."""
    roster, silent_ms = coordinator.roster, coordinator.nodes_silent_ms()
    # A node's own configuration decides where it listens, and may have changed since it joined.
    reported = {report.node: report.api for report in coordinator.nodes()}
    node_list = types_pb2.NodeList(epoch=roster.epoch)
    settings = coordinator.state.settings
    node_list.ancestry.restore_epoch = settings.epoch
    node_list.ancestry.ancestors.extend(settings.ancestors)
    for node in roster.nodes:
        is_recent = 0 <= silent_ms.get(node.name, -1) < REPORT_AGE_MAX_MS
        api = reported.get(node.name, "") if is_recent or not node.api else ""
        if address := _without_wildcard(api or node.api, node.peer):
            node_list.nodes.add(name=node.name, api=address)
    return node_list


@lru_cache
def _without_wildcard(api: str, peer: str) -> str:
    """A node that listens on all interfaces is also reachable at the host of its peer address."""
    host, port = split_host_port(api, keep_brackets=True)
    if is_wildcard(host):
        host, _ = split_host_port(peer, keep_brackets=True)
    return f"{host}:{port}" if host and not is_wildcard(host) else ""
