"""An etcd cluster. Members hold a lease each and queue for a key, as in etcd's election recipe."""

import asyncio
import json
import urllib.error
import urllib.request
from collections.abc import Sequence
from typing import Any

from coord.daemon.local import LocalNode
from tools.bench.systems.base import PeerCluster, PeerTiming

HEARTBEATS = 10
"""Heartbeats per election timeout, as in etcd's defaults."""


class Etcd(PeerCluster):
    name = "etcd"
    unpacked_packages = ("etcd-server",)
    program = "etcd"
    candidates = (
        PeerTiming(1000, 100),
        PeerTiming(1000, 200),
        PeerTiming(2000, 200),
        PeerTiming(3000, 500),
    )
    """Leases are whole seconds."""
    default_timing = PeerTiming(3000, 1000)
    when_partitioned = "steps down if the client checks its clock"
    timer = "election {} ms"

    def command(self, node: LocalNode) -> Sequence[str]:
        peers = ",".join(f"{one.name}=http://{one.peer}" for one in self.nodes.values())
        options = {
            "name": node.name,
            "data-dir": str(self.folder / node.name),
            "listen-peer-urls": f"http://{node.peer}",
            "initial-advertise-peer-urls": f"http://{node.peer}",
            "listen-client-urls": f"http://{node.api}",
            "advertise-client-urls": f"http://{node.api}",
            "initial-cluster": peers,
            "heartbeat-interval": str(self.timing.timer_ms // HEARTBEATS),
            "election-timeout": str(self.timing.timer_ms),
            "log-level": "warn",
        }
        return [f"--{key}={value}" for key, value in options.items()]

    async def find_leader(self) -> str | None:
        nodes = self.running
        statuses = await asyncio.gather(
            *(asyncio.to_thread(get_status, node.api) for node in nodes)
        )
        if not all(statuses):
            return None
        names = {
            one["header"]["member_id"]: node.name
            for one, node in zip(statuses, nodes, strict=True)
            if one
        }
        leaders = {one.get("leader", "") for one in statuses if one}
        revisions = {one["header"]["revision"] for one in statuses if one}
        return names.get(leaders.pop()) if len(leaders) == len(revisions) == 1 else None


def get_status(address: str) -> dict[str, Any] | None:
    """Return one node's view of the cluster, or None if it does not answer."""
    request = urllib.request.Request(f"http://{address}/v3/maintenance/status", data=b"{}")
    try:
        with urllib.request.urlopen(request, timeout=1) as response:
            found: dict[str, Any] = json.load(response)
            return found
    except (OSError, urllib.error.URLError):
        return None
