"""Three Redis Sentinels. Their members are Redis servers.

A replica is promoted when two of the three sentinels get no reply from the primary. There is no
lease, so a partitioned primary keeps accepting writes.
"""

import asyncio
import random
from collections.abc import Sequence
from itertools import pairwise

from coord.daemon.local import LocalNode
from tools.bench.cluster import GROUP
from tools.bench.systems.base import PeerCluster, PeerTiming

FAILOVER_TIMEOUT_MS = 2000
"""After a failed failover, Sentinel waits twice this long before the next attempt."""
QUORUM = 2


class Sentinel(PeerCluster):
    name = "sentinel"
    # redis-server is a link to a binary in redis-tools, which also provides redis-cli.
    unpacked_packages = ("redis-server", "redis-tools")
    system_packages = ("redis-tools",)
    program = "redis-server"
    candidates = tuple(PeerTiming(ms, FAILOVER_TIMEOUT_MS) for ms in (50, 100, 200, 300, 500, 1000))
    """The shortest is half a tick: Sentinel checks its servers ten times a second."""
    default_timing = PeerTiming(3000, FAILOVER_TIMEOUT_MS)
    shipped_timing = PeerTiming(30_000, 180_000)
    when_partitioned = "stays primary (split brain)"
    timer = "failover-timeout {} ms"
    has_load_generators = False

    def command(self, node: LocalNode) -> Sequence[str]:
        config = self.folder / f"{node.name}.conf"
        if not config.exists():
            host, port = node.api.split(":")
            first = self.spare_ports[1]
            lines = [
                f"port {port}\nbind {host}\ndir {self.folder}",
                f"sentinel monitor {GROUP} {host} {first} {QUORUM}",
                f"sentinel down-after-milliseconds {GROUP} {self.timing.lease_ms}",
                f"sentinel failover-timeout {GROUP} {self.timing.timer_ms}",
            ]
            # Sentinel also stores its state in this file, so it is written only once.
            config.write_text("\n".join(lines) + "\n")
        return (str(config), "--sentinel")

    def member_command(self, name: str) -> Sequence[str]:
        port = self.spare_ports[int(name.rpartition("-")[2])]
        return (*super().member_command(name), str(port), self.find_program(), str(self.folder))

    async def has_discovered(self, members: int) -> bool:
        """Also wait until the sentinels know each other, which they learn through the primary."""
        others = ("num-other-sentinels", str(len(self.nodes) - 1))
        for node in self.running:
            reply = await self._query(node.api, "replicas")
            replicas = [flags for name, flags in pairwise(reply) if name == "flags"]
            if replicas != ["slave"] * (members - 1):
                return False
            if others not in pairwise(await self._query(node.api, "master")):
                return False
        return True

    async def find_leader(self) -> str | None:
        """Return a random sentinel once all answer. Sentinel has a leader only during a
        failover."""
        answers = [await self._query(node.api, "master") for node in self.running]
        return random.choice(self.running).name if all(answers) else None

    async def _query(self, address: str, subcommand: str) -> list[str]:
        """Run a SENTINEL subcommand. The reply alternates between field names and values."""
        command = ("redis-cli", "-p", address.split(":")[1], "sentinel", subcommand, GROUP)
        process = await asyncio.create_subprocess_exec(
            *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
        )
        return (await process.communicate())[0].decode().splitlines()
