"""Real agents and their programs, in one group of a cluster that the tests share."""

import asyncio
import signal
import sys
import threading
from collections.abc import Coroutine
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from coord.client.witness import ask
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tools.polling import eventually

TIMEOUT_S = 60
"""Generous, for a loaded machine. The awaited events take a fraction of a second."""

WRITER = """
import os, sys, time
while True:
    with open(sys.argv[1], "a") as output:
        print(os.environ["COORD_TERM"], os.getpid(), time.monotonic_ns(), file=output)
    time.sleep(0.005)
"""
"""A program without coord support that must not run twice. It appends its term, pid and time."""


@dataclass
class RunningAgent:
    """A running `coord-agent`."""

    name: str
    folder: Path
    process: asyncio.subprocess.Process

    @property
    def socket(self) -> str:
        return str(self.folder / "state" / "agent.sock")

    async def status(self) -> dict[str, Any]:
        try:
            return await ask(self.socket, "status")
        except Unavailable:
            return {}

    async def until(self, **fields: Any) -> dict[str, Any]:
        """Waits until the status has these fields, and returns it."""

        async def reached() -> dict[str, Any]:
            state = await self.status()
            return state if fields.items() <= state.items() else {}

        found: dict[str, Any] = await eventually(reached)
        return found

    def log(self) -> str:
        return (self.folder / "log").read_text()


class AgentGroup:
    """The agents of one group, on a cluster that is shared with other tests."""

    def __init__(self, folder: Path, endpoints: list[str], group: str) -> None:
        self.folder = folder
        self.endpoints = endpoints
        self.group = group
        self.running: list[RunningAgent] = []
        self.book = folder / "book"
        """The file that all WRITER programs append to."""

    async def agent(
        self,
        name: str,
        settings: str,
        *command: str,
        folder: str = "",
        witness_only: bool = False,
        drillable: bool = False,
    ) -> RunningAgent:
        """Starts an agent for the member `name`. The default program is WRITER."""
        program = command or (sys.executable, "-ISc", WRITER, str(self.book))
        member = f'[member]\ngroup = "{self.group}"\nid = "{name}"\n'
        member += "drillable = true\n" if drillable else ""
        return await self.start(
            folder or name,
            f'{member}[agent]\nstate = "state"\n{settings}',
            *(() if witness_only else ("--", *program)),
        )

    async def start(self, name: str, settings: str, *arguments: str) -> RunningAgent:
        """Starts an agent with this agent.toml, in its own directory."""
        home = self.folder / name
        home.mkdir(exist_ok=True)
        config = home / "agent.toml"
        config.write_text(settings)
        process = await spawn(
            *(sys.executable, "-m", "coord.agent.main", "--config", str(config), *arguments),
            log=home / "log",
            endpoints=self.endpoints,
        )
        return self.watch(name, home, process)

    def watch(self, name: str, home: Path, process: asyncio.subprocess.Process) -> RunningAgent:
        """Adds a running process, so that `close` stops it."""
        self.running.append(agent := RunningAgent(name, home, process))
        return agent

    def entries(self) -> list[tuple[int, int, int]]:
        """The (term, pid, ns) of every write."""
        lines = [line.split() for line in self.book.read_text().splitlines()]
        return [(int(line[0]), int(line[1]), int(line[2])) for line in lines if len(line) == 3]

    def has_output(self) -> bool:
        return self.book.exists() and bool(self.entries())

    def check(self) -> None:
        """Asserts that no two processes' writes overlap in time, and that terms never decrease."""
        spans: dict[tuple[int, int], list[int]] = {}
        for term, pid, at_ns in self.entries():
            spans.setdefault((term, pid), []).append(at_ns)
        assert spans
        ordered = sorted(spans.items(), key=lambda span: min(span[1]))
        for (earlier, before), (later, after) in pairwise(ordered):
            assert max(before) < min(after)
            assert earlier[0] <= later[0]

    async def close(self) -> None:
        for agent in self.running:
            if agent.process.returncode is None:
                agent.process.send_signal(signal.SIGCONT)
                agent.process.terminate()
        for agent in self.running:
            async with asyncio.timeout(TIMEOUT_S):
                await agent.process.wait()


LEASES = SHORT, LONG, MEDIUM = "2s", "60s", "15s"
"""MEDIUM is for tests that wait for a periodic heartbeat."""
GROUPS = 20
"""For each lease. Every test file has its own cluster."""


class SharedCluster:
    """A single-node cluster that all agent tests share."""

    def __init__(self, folder: Path) -> None:
        groups = "".join(
            f'[[group]]\nname = "{lease}-{number}"\nlease = "{lease}"\n'
            for lease in LEASES
            for number in range(GROUPS)
        )
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._cluster = LocalCluster(folder, nodes=1, settings=groups)
        self._free = {lease: iter(range(GROUPS)) for lease in LEASES}
        self.run(self._cluster.__aenter__())
        self.endpoints = self._cluster.endpoints

    def run(self, work: Coroutine[Any, Any, Any]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def group(self, lease: str) -> str:
        """Returns a group that no test has used."""
        return f"{lease}-{next(self._free[lease])}"

    def stop(self) -> None:
        """Makes the whole cluster unreachable."""
        self.run(self._cluster.kill("n1"))

    def start(self) -> None:
        self.run(self._cluster.start("n1"))

    def close(self) -> None:
        self.run(self._cluster.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
