"""ZooKeeper: members hold a session each and queue up with ephemeral nodes, by kazoo's election."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from coord.daemon.local import LocalNode
from tools.bench.systems.base import Pace, Rival

LIBRARY = "/usr/share/java/zookeeper.jar"
TICK_MS = 50
"""Sessions last two ticks at least, and end at a tick."""


class ZooKeeper(Rival):
    name = "zookeeper"
    package = "zookeeper"
    program = "java"
    file = LIBRARY
    ladder = tuple(Pace(ms, TICK_MS) for ms in (400, 600, 800, 1000, 1250, 1500, 2000, 3000, 5000))
    usual = Pace(3000, 1000)
    cut_off = "stops, if it minds its clock"
    timer = "tick {} ms"

    def command(self, node: LocalNode) -> Sequence[str]:
        data, config = self.folder / node.name, self.folder / f"{node.name}.cfg"
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(node.name[1:])
        host, port = node.api.split(":")
        lines = [
            f"tickTime={self.pace.timer_ms}\ninitLimit=50\nsyncLimit=10",
            f"dataDir={data}\nclientPortAddress={host}\nclientPort={port}",
            "maxSessionTimeout=60000\nmaxClientCnxns=0\nadmin.enableServer=false",
            "4lw.commands.whitelist=srvr",
            # Between nodes it needs two ports: one for the log, one for elections.
            *(f"server.{one.name[1:]}={one.peer}:{one.http.split(':')[1]}"
              for one in self.nodes.values()),
        ]  # fmt: skip
        config.write_text("\n".join(lines) + "\n")
        return ("-cp", LIBRARY, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config))

    async def agreed(self) -> str | None:
        modes = {await mode(node.api): node.name for node in self.running}
        return modes.get("leader") if set(modes) == {"leader", "follower"} else None


async def mode(address: str) -> str:
    """leader, follower, or nothing while it takes no part."""
    host, port = address.split(":")
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(1):
            reader, writer = await asyncio.open_connection(host, int(port))
            try:
                writer.write(b"srvr")
                answer = (await reader.read()).decode()
            finally:
                writer.close()
            for line in answer.splitlines():
                if line.startswith("Mode: "):
                    return line.removeprefix("Mode: ")
    return ""
