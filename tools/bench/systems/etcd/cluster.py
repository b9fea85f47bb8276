"""etcd: members hold a lease each and queue up for a key, as its own election recipe does."""

import asyncio
import json
import urllib.error
import urllib.request
from collections.abc import Sequence
from typing import Any

from coord.daemon.local import LocalNode
from tools.bench.systems.base import Pace, Rival

HEARTBEATS = 10
"""In the time until an election, as by default."""


class Etcd(Rival):
    name = "etcd"
    package = "etcd-server"
    program = "etcd"
    ladder = (Pace(1000, 100), Pace(1000, 200), Pace(2000, 200), Pace(3000, 500))
    """Leases are whole seconds."""
    usual = Pace(3000, 1000)
    cut_off = "stops, if it minds its clock"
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
            "heartbeat-interval": str(self.pace.timer_ms // HEARTBEATS),
            "election-timeout": str(self.pace.timer_ms),
            "log-level": "warn",
        }
        return [f"--{key}={value}" for key, value in options.items()]

    async def agreed(self) -> str | None:
        nodes = self.running
        told = await asyncio.gather(*(asyncio.to_thread(status, node.api) for node in nodes))
        if not all(told):
            return None
        names = {
            one["header"]["member_id"]: node.name
            for one, node in zip(told, nodes, strict=True)
            if one
        }
        leaders = {one.get("leader", "") for one in told if one}
        revisions = {one["header"]["revision"] for one in told if one}
        return names.get(leaders.pop()) if len(leaders) == len(revisions) == 1 else None


def status(address: str) -> dict[str, Any] | None:
    """What one node says of the cluster."""
    request = urllib.request.Request(f"http://{address}/v3/maintenance/status", data=b"{}")
    try:
        with urllib.request.urlopen(request, timeout=1) as answer:
            found: dict[str, Any] = json.load(answer)
            return found
    except (OSError, urllib.error.URLError):
        return None
