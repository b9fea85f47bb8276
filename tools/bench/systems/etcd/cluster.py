"""An etcd cluster. Members hold a lease each and queue for a key, as in etcd's election recipe."""

import asyncio
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from coord.config.certs import create_authority, issue
from coord.daemon.local import LOOPBACK, LocalNode
from tools.bench.systems.base import PeerCluster, PeerTiming
from tools.bench.systems.etcd import install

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
    shipped_timing = PeerTiming(60_000, 1000)
    """The lease is that of a session in the Go client's election recipe."""
    when_partitioned = "steps down if the client checks its clock"
    timer = "election {} ms"

    tls: ssl.SSLContext | None = None

    @classmethod
    def find_program(cls) -> str:
        return install.find_newest()

    @classmethod
    def upgrade(cls) -> None:
        install.upgrade()

    def command(self, node: LocalNode) -> Sequence[str]:
        scheme = "https" if self.tls else "http"
        peers = ",".join(f"{one.name}={scheme}://{one.peer}" for one in self.nodes.values())
        options = {
            "name": node.name,
            "data-dir": str(self.folder / node.name),
            "listen-peer-urls": f"{scheme}://{node.peer}",
            "initial-advertise-peer-urls": f"{scheme}://{node.peer}",
            "listen-client-urls": f"{scheme}://{node.api}",
            "advertise-client-urls": f"{scheme}://{node.api}",
            "initial-cluster": peers,
            "heartbeat-interval": str(self.timing.timer_ms // HEARTBEATS),
            "election-timeout": str(self.timing.timer_ms),
            "log-level": "warn",
        }
        return [f"--{key}={value}" for key, value in options.items()]

    def status_address(self, node: LocalNode) -> str:
        return node.api

    async def find_leader(self) -> str | None:
        nodes = self.running
        statuses = await asyncio.gather(
            *(asyncio.to_thread(get_status, self.status_address(node), self.tls) for node in nodes)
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


class SecureEtcd(Etcd):
    """Mutual TLS between the nodes and TLS for clients, with certificates of the same kind as
    coord's. Clients are not authenticated."""

    def __init__(self, folder: Path, timing: PeerTiming) -> None:
        super().__init__(folder, timing)
        self.ca = create_authority(folder / "certs")
        self._files = {name: issue(self.ca.parent, name, hosts=[LOOPBACK]) for name in self.nodes}
        self.tls = ssl.create_default_context(cafile=self.ca)

    def command(self, node: LocalNode) -> Sequence[str]:
        cert, key = self._files[node.name]
        return (
            *super().command(node),
            *(f"--cert-file={cert}", f"--key-file={key}"),
            *(f"--peer-cert-file={cert}", f"--peer-key-file={key}"),
            *(f"--peer-trusted-ca-file={self.ca}", "--peer-client-cert-auth"),
            # With TLS, Go's HTTP server would otherwise carry gRPC, which etcd advises against.
            *(() if install.is_outdated() else (f"--listen-client-http-urls=https://{node.http}",)),
        )

    def status_address(self, node: LocalNode) -> str:
        return node.api if install.is_outdated() else node.http


def get_status(address: str, tls: ssl.SSLContext | None) -> dict[str, Any] | None:
    """Return one node's view of the cluster, or None if it does not answer."""
    url = f"{'https' if tls else 'http'}://{address}/v3/maintenance/status"
    try:
        with urllib.request.urlopen(url, b"{}", timeout=1, context=tls) as response:
            found: dict[str, Any] = json.load(response)
            return found
    except (OSError, urllib.error.URLError):
        return None
