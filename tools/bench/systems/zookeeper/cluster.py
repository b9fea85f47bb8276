"""A ZooKeeper ensemble. Members hold a session each and queue with ephemeral znodes."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from coord.daemon.local import LocalNode
from tools.bench.systems.base import PeerCluster, PeerTiming

LIBRARY = "/usr/share/java/zookeeper.jar"
TICK_MS = 50
"""Sessions last at least two ticks and expire on a tick."""


class ZooKeeper(PeerCluster):
    name = "zookeeper"
    system_packages = ("default-jre-headless", "libzookeeper-java")
    program = "java"
    file = LIBRARY
    candidates = tuple(
        PeerTiming(ms, TICK_MS) for ms in (400, 600, 800, 1000, 1250, 1500, 2000, 3000, 5000)
    )
    default_timing = PeerTiming(3000, 1000)
    shipped_timing = PeerTiming(10_000, 2000)
    """kazoo's session timeout, and the tick of zoo_sample.cfg."""
    when_partitioned = "steps down if the client checks its clock"
    timer = "tick {} ms"

    def command(self, node: LocalNode) -> Sequence[str]:
        data, config = self.folder / node.name, self.folder / f"{node.name}.cfg"
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(node.name[1:])
        host, port = node.api.split(":")
        lines = [
            f"tickTime={self.timing.timer_ms}\ninitLimit=50\nsyncLimit=10",
            f"dataDir={data}\nclientPortAddress={host}\nclientPort={port}",
            "maxSessionTimeout=60000\nmaxClientCnxns=0\nadmin.enableServer=false",
            "4lw.commands.whitelist=srvr",
            # Peers need two ports: one for replication and one for elections.
            *(f"server.{one.name[1:]}={one.peer}:{one.http.split(':')[1]}"
              for one in self.nodes.values()),
        ]  # fmt: skip
        config.write_text("\n".join(lines) + "\n")
        return ("-cp", LIBRARY, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config))

    async def find_leader(self) -> str | None:
        modes = {await get_mode(node.api): node.name for node in self.running}
        return modes.get("leader") if set(modes) == {"leader", "follower"} else None


async def get_mode(address: str) -> str:
    """Return "leader", "follower", or "" while the node is not serving."""
    host, port = address.split(":")
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(1):
            reader, writer = await asyncio.open_connection(host, int(port))
            try:
                writer.write(b"srvr")
                read_reply = (await reader.read()).decode()
            finally:
                writer.close()
            for line in read_reply.splitlines():
                if line.startswith("Mode: "):
                    return line.removeprefix("Mode: ")
    return ""
