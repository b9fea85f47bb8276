"""Restart time of a supervised program and of its agent.

The program is killed, and the time is measured until a new process exists and until it is ready
under the same term. Then the agent is killed, and the time is measured until a new agent has
adopted the running program.
"""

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
from tools.bench.cluster import GROUP, TIMEOUT_S, start_cluster
from tools.polling import eventually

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
"""Long enough that each crash counts as the first in a series: longer than `within` for the
program, and than the parent's equivalent for the agent."""
POLL_S = 0.002


async def measure(quick: bool) -> dict[str, float]:
    async with start_cluster(LEASE_MS) as cluster:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        agent = await _start(cluster, port)
        try:
            agent_socket = str(cluster.folder / "kept/agent.sock")
            first = await _until(agent_socket, lambda state: bool(state["program"] == "ready"))
            term, programs, agents = first["term"], [], []
            for _ in range(5 if quick else 20):
                programs.append(await _kill(agent_socket, "pid"))
            for _ in range(3 if quick else 6):
                agents.append(await _kill(agent_socket, "agent"))
            last = await _until(agent_socket, lambda state: True)
        finally:
            agent.terminate()
            await agent.wait()
    return {
        "lease_ms": LEASE_MS,
        "n": len(programs),
        "there_median_ms": round(median(started for started, _ in programs), 1),
        "there_worst_ms": round(max(started for started, _ in programs), 1),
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


async def _kill(agent_socket: str, target: str) -> tuple[float, float]:
    """Kill the program ("pid") or the "agent".

    Return the ms until a new process exists, and until the member is a ready primary again.
    """
    await asyncio.sleep(STEADY_S[target])
    before = await _until(agent_socket, lambda state: bool(state["program"] == "ready"))
    started = time.monotonic()
    os.kill(before[target], signal.SIGKILL)
    await _until(agent_socket, lambda state: state[target] not in (None, before[target]))
    started_ms = (time.monotonic() - started) * 1000
    after = await _until(
        agent_socket,
        lambda state: (
            state[target] not in (None, before[target])
            and (state["role"], state["program"]) == ("primary", "ready")
        ),
    )
    ready_ms = (time.monotonic() - started) * 1000
    if target == "agent" and after["pid"] != before["pid"]:
        raise Unavailable("the program exited with its agent; retry on an idle machine")
    return started_ms, ready_ms


async def _until(agent_socket: str, reached: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
    async def status() -> dict[str, Any] | None:
        state = await ask(agent_socket, "status")
        return state if reached(state) else None

    starting = (Unavailable, KeyError)
    return await eventually(status, timeout_s=TIMEOUT_S, interval_s=POLL_S, ignoring=starting)
