"""A shell script made highly available: a coord cluster, two agents, and whatever is killed.

python keep_ticking.py [--json]
"""

import argparse
import asyncio
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from coord.client.witness import ask
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable

HERE = Path(__file__).parent
SETTINGS = '[[group]]\nname = "ticker"\nlease = "10s"\n'
TIMEOUT_S = 60.0
"""For what takes a second on an idle machine."""


class Pair:
    """Two agents, `left` and `right`, each with the script as its program."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self.ticks = cluster.folder / "ticks"
        self.agents: dict[str, asyncio.subprocess.Process] = {}

    async def start(self, name: str) -> None:
        home = self._cluster.folder / name
        home.mkdir()
        settings = (HERE / "agent.toml").read_text().replace('"left"', f'"{name}"')
        (home / "agent.toml").write_text(f'{settings}\n[agent]\nstate = "state"\n')
        self.agents[name] = await spawn(
            *(sys.executable, "-m", "coord.agent.main", "--config", str(home / "agent.toml")),
            *("--", str(HERE / "ticker.sh"), str(self.ticks)),
            log=home / "log",
            endpoints=self._cluster.endpoints,
        )

    async def until(self, name: str, reached: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """What `coord-agent status` says there, once it is as wanted."""
        socket = str(self._cluster.folder / name / "state" / "agent.sock")
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    if reached(state := await ask(socket, "status")):
                        return state
                except Unavailable:
                    pass  # It is still starting.
                await asyncio.sleep(0.002)

    async def close(self) -> None:
        for agent in self.agents.values():
            if agent.returncode is None:
                agent.terminate()
            await agent.wait()


def is_primary(state: dict[str, Any]) -> bool:
    return bool(state["role"] == "primary")


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-agent-") as folder:
        async with LocalCluster(Path(folder), settings=SETTINGS) as cluster:
            pair = Pair(cluster)
            try:
                await pair.start("left")
                first = await pair.until("left", is_primary)
                await pair.start("right")
                await pair.until("right", lambda state: state["role"] == "standby")

                began_s = time.monotonic()
                os.kill(first["pid"], signal.SIGKILL)
                second = await pair.until(
                    "left", lambda state: is_primary(state) and state["pid"] != first["pid"]
                )
                mended_s = time.monotonic() - began_s

                began_s = time.monotonic()
                os.kill(second["pid"], signal.SIGKILL)
                third = await pair.until("right", is_primary)
                moved_s = time.monotonic() - began_s
            finally:
                await pair.close()
            ticks = [line.split() for line in pair.ticks.read_text().splitlines()]
    terms = [int(term) for _, term in ticks]
    return {
        "lease_ms": 10_000,
        "restarted_in_place_ms": round(mended_s * 1000),
        "moved_to_the_other_ms": round(moved_s * 1000),
        "terms": [first["term"], second["term"], third["term"]],
        "ran_twice_at_once": terms != sorted(terms),
    }


def main() -> None:
    options = argparse.ArgumentParser(description="A shell script made highly available.")
    options.add_argument("--json", action="store_true", help="one JSON object")
    chosen = options.parse_args()
    told = asyncio.run(run())
    if chosen.json:
        print(json.dumps(told))
        return
    print(f"killed once:   started again in place after {told['restarted_in_place_ms']} ms")
    print(f"killed again:  runs on the other member after {told['moved_to_the_other_ms']} ms")
    print(f"the lease is {told['lease_ms']} ms; run twice at once: {told['ran_twice_at_once']}")


if __name__ == "__main__":
    main()
