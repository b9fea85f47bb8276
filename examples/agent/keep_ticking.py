"""Run a shell script under two agents and kill it twice: it restarts, then fails over.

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
"""For steps that take a second on an idle machine."""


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
        """Poll the agent's status until `reached` accepts it, and return it."""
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

                started_s = time.monotonic()
                os.kill(first["pid"], signal.SIGKILL)
                second = await pair.until(
                    "left", lambda state: is_primary(state) and state["pid"] != first["pid"]
                )
                restart_s = time.monotonic() - started_s

                started_s = time.monotonic()
                os.kill(second["pid"], signal.SIGKILL)
                third = await pair.until("right", is_primary)
                failover_s = time.monotonic() - started_s
            finally:
                await pair.close()
            ticks = [line.split() for line in pair.ticks.read_text().splitlines()]
    terms = [int(term) for _, term in ticks]
    return {
        "lease_ms": 10_000,
        "restarted_in_place_ms": round(restart_s * 1000),
        "moved_to_the_other_ms": round(failover_s * 1000),
        "terms": [first["term"], second["term"], third["term"]],
        "ran_twice_at_once": terms != sorted(terms),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description="Restart and fail over a shell script.")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    result = asyncio.run(run())
    if args.json:
        print(json.dumps(result))
        return
    print(f"killed once:   restarted in place after {result['restarted_in_place_ms']} ms")
    print(
        f"killed again:  failed over to the other member after {result['moved_to_the_other_ms']} ms"
    )
    print(f"the lease is {result['lease_ms']} ms; ran twice at once: {result['ran_twice_at_once']}")


if __name__ == "__main__":
    main()
