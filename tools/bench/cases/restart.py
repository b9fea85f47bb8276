"""A program that coord-agent keeps is killed: until its new process is there, and until that is
ready, under the same term. Then the agent itself is killed: until another one keeps the same
process."""

import asyncio
import os
import signal
import socket
import sys
import time
from collections.abc import Callable
from statistics import median
from typing import Any

from coord.client.witness import ask
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.cluster import GROUP, TIMEOUT_S, three_nodes

LEASE_MS = 10_000
SETTINGS = """
[member]
group = "{group}"
id = "kept"
[agent]
state = "kept"
[process]
run = "primary"
within = "1s"
[[check]]
kind = "tcp"
address = "127.0.0.1:{port}"
"""
SERVER = "import socket, sys; one = socket.create_server(('127.0.0.1', int(sys.argv[1])))\n"
SERVER += "while True: one.accept()"
STEADY_S = {"pid": 1.2, "agent": 5.5}
"""Each crash shall be the first in a row, as `within` has it, and the agent's parent."""
LOOK_S = 0.002


async def measure(quick: bool) -> dict[str, float]:
    async with three_nodes(LEASE_MS) as cluster:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        agent = await _start(cluster, port)
        try:
            place = str(cluster.folder / "kept/agent.sock")
            first = await _until(place, lambda state: bool(state["program"] == "ready"))
            term, programs, agents = first["term"], [], []
            for _ in range(5 if quick else 20):
                programs.append(await _kill(place, "pid"))
            for _ in range(3 if quick else 6):
                agents.append(await _kill(place, "agent"))
            last = await _until(place, lambda state: True)
        finally:
            agent.terminate()
            await agent.wait()
    return {
        "lease_ms": LEASE_MS,
        "n": len(programs),
        "there_median_ms": round(median(there for there, _ in programs), 1),
        "there_worst_ms": round(max(there for there, _ in programs), 1),
        "median_ms": round(median(ready for _, ready in programs), 1),
        "worst_ms": round(max(ready for _, ready in programs), 1),
        "agent_median_ms": round(median(ready for _, ready in agents), 1),
        "agent_worst_ms": round(max(ready for _, ready in agents), 1),
        "terms_lost": last["term"] - term,
    }


async def _start(cluster: LocalCluster, port: int) -> asyncio.subprocess.Process:
    config = cluster.folder / "agent.toml"
    config.write_text(SETTINGS.format(group=GROUP, port=port))
    return await spawn(
        *(sys.executable, "-m", "coord.agent.main", "--config", str(config)),
        *("--", sys.executable, "-ISc", SERVER, str(port)),
        log=cluster.folder / "agent.log",
        endpoints=cluster.endpoints,
    )


async def _kill(place: str, whom: str) -> tuple[float, float]:
    """Kills the program ("pid") or the agent, and returns the ms until there is another one, and
    until all is well again."""
    await asyncio.sleep(STEADY_S[whom])
    before = await _until(place, lambda state: bool(state["program"] == "ready"))
    began = time.monotonic()
    os.kill(before[whom], signal.SIGKILL)
    await _until(place, lambda state: state[whom] not in (None, before[whom]))
    there_ms = (time.monotonic() - began) * 1000
    after = await _until(
        place,
        lambda state: (
            state[whom] not in (None, before[whom])
            and (state["role"], state["program"]) == ("primary", "ready")
        ),
    )
    ready_ms = (time.monotonic() - began) * 1000
    if whom == "agent" and after["pid"] != before["pid"]:
        raise Unavailable("the program did not outlive its agent: is this machine very busy?")
    return there_ms, ready_ms


async def _until(place: str, reached: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            try:
                if reached(state := await ask(place, "status")):
                    return state
            except (Unavailable, KeyError):
                pass  # It is starting.
            await asyncio.sleep(LOOK_S)
