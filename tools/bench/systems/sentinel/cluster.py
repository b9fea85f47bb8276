"""Redis Sentinel: its members are Redis servers, and it knows no others. A replica is promoted when
two of three sentinels find the primary silent. No lease: a primary that is cut off goes on."""

import asyncio
import random
import shutil
from collections.abc import Sequence
from itertools import pairwise

from coord.daemon.local import LocalNode
from tools.bench.cluster import GROUP
from tools.bench.systems.base import Pace, Rival

FAILOVER_TIMEOUT_MS = 2000
"""After a failover that came to nothing, the next one waits twice as long."""
QUORUM = 2


class Sentinel(Rival):
    name = "sentinel"
    package = "redis-server"
    program = "redis-server"
    ladder = tuple(Pace(ms, FAILOVER_TIMEOUT_MS) for ms in (50, 100, 200, 300, 500, 1000))
    """From half a tick: it looks at its servers ten times a second."""
    usual = Pace(3000, FAILOVER_TIMEOUT_MS)
    cut_off = "goes on, beside the new one"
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
                f"sentinel down-after-milliseconds {GROUP} {self.pace.lease_ms}",
                f"sentinel failover-timeout {GROUP} {self.pace.timer_ms}",
            ]
            # It writes down there what it learns, too.
            config.write_text("\n".join(lines) + "\n")
        return (str(config), "--sentinel")

    def program_of(self, name: str) -> Sequence[str]:
        port = self.spare_ports[int(name.rpartition("-")[2])]
        program = shutil.which(self.program) or self.program
        return (*super().program_of(name), str(port), program, str(self.folder))

    async def sees(self, members: int) -> bool:
        """Sentinels, too, hear of each other only through the primary."""
        others = ("num-other-sentinels", str(len(self.nodes) - 1))
        for node in self.running:
            told = await self._ask(node.api, "replicas")
            replicas = [flags for name, flags in pairwise(told) if name == "flags"]
            if replicas != ["slave"] * (members - 1):
                return False
            if others not in pairwise(await self._ask(node.api, "master")):
                return False
        return True

    async def agreed(self) -> str | None:
        """Any sentinel, once all answer: none of them leads but during a failover."""
        answers = [await self._ask(node.api, "master") for node in self.running]
        return random.choice(self.running).name if all(answers) else None

    async def _ask(self, address: str, about: str) -> list[str]:
        """Names and values, one after the other."""
        command = ("redis-cli", "-p", address.split(":")[1], "sentinel", about, GROUP)
        asking = await asyncio.create_subprocess_exec(
            *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
        )
        return (await asking.communicate())[0].decode().splitlines()
