"""Real agents on this machine, and what they keep."""

import asyncio
import signal
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from coord.client.witness import ask
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable

TIMEOUT_S = 60
"""For a loaded machine; what is waited for takes a fraction of a second."""
POLL_S = 0.02

WRITER = """
import os, sys, time
while True:
    with open(sys.argv[1], "a") as book:
        print(os.environ["COORD_TERM"], os.getpid(), time.monotonic_ns(), file=book)
    time.sleep(0.005)
"""
"""A program that knows nothing of coord, and must not run twice."""


async def eventually(reached: Callable[[], Any]) -> Any:
    """What `reached` returns, once it is something; it may be a coroutine function."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            found = reached()
            if asyncio.iscoroutine(found):
                found = await found
            if found:
                return found
            await asyncio.sleep(POLL_S)


@dataclass
class Kept:
    """One agent with its program."""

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

    async def until(self, **facts: Any) -> dict[str, Any]:
        """Its status, once it has these facts."""

        async def reached() -> dict[str, Any]:
            state = await self.status()
            return state if facts.items() <= state.items() else {}

        found: dict[str, Any] = await eventually(reached)
        return found

    def log(self) -> str:
        return (self.folder / "log").read_text()


class AgentGroup:
    """Agents of one group, on a cluster that others use as well."""

    def __init__(self, folder: Path, endpoints: list[str], group: str) -> None:
        self.folder = folder
        self.endpoints = endpoints
        self.group = group
        self.kept: list[Kept] = []
        self.book = folder / "book"
        """What all programs write to."""

    async def agent(
        self,
        name: str,
        settings: str,
        *command: str,
        folder: str = "",
        witness_only: bool = False,
        drillable: bool = False,
    ) -> Kept:
        """Starts one for the member `name`; its program is a WRITER unless told otherwise."""
        program = command or (sys.executable, "-ISc", WRITER, str(self.book))
        member = f'[member]\ngroup = "{self.group}"\nid = "{name}"\n'
        member += "drillable = true\n" if drillable else ""
        return await self.start(
            folder or name,
            f'{member}[agent]\nstate = "state"\n{settings}',
            *(() if witness_only else ("--", *program)),
        )

    async def start(self, name: str, settings: str, *words: str) -> Kept:
        """Starts an agent with this agent.toml, in a folder of its own."""
        home = self.folder / name
        home.mkdir(exist_ok=True)
        config = home / "agent.toml"
        config.write_text(settings)
        process = await spawn(
            *(sys.executable, "-m", "coord.agent.main", "--config", str(config), *words),
            log=home / "log",
            endpoints=self.endpoints,
        )
        return self.watch(name, home, process)

    def watch(self, name: str, home: Path, process: asyncio.subprocess.Process) -> Kept:
        """An agent that runs already; it is ended with the others."""
        self.kept.append(kept := Kept(name, home, process))
        return kept

    def entries(self) -> list[tuple[int, int, int]]:
        """(term, pid, ns) of all that was written."""
        lines = [line.split() for line in self.book.read_text().splitlines()]
        return [(int(line[0]), int(line[1]), int(line[2])) for line in lines if len(line) == 3]

    def begun(self) -> bool:
        return self.book.exists() and bool(self.entries())

    def check(self) -> None:
        """Never two: each process's writing ends before the next one's begins, and terms grow."""
        spans: dict[tuple[int, int], list[int]] = {}
        for term, pid, at_ns in self.entries():
            spans.setdefault((term, pid), []).append(at_ns)
        assert spans
        ordered = sorted(spans.items(), key=lambda span: min(span[1]))
        for (earlier, before), (later, after) in pairwise(ordered):
            assert max(before) < min(after)
            assert earlier[0] <= later[0]

    async def close(self) -> None:
        for kept in self.kept:
            if kept.process.returncode is None:
                kept.process.send_signal(signal.SIGCONT)
                kept.process.terminate()
        for kept in self.kept:
            async with asyncio.timeout(TIMEOUT_S):
                await kept.process.wait()


SHORT, LONG = "2s", "60s"
GROUPS = 32


class SharedCluster:
    """One node is enough for the agents' own rules, and one cluster for all their tests."""

    def __init__(self, folder: Path) -> None:
        groups = "".join(
            f'[[group]]\nname = "{lease}-{number}"\nlease = "{lease}"\n'
            for lease in (SHORT, LONG)
            for number in range(GROUPS)
        )
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._cluster = LocalCluster(folder, nodes=1, settings=groups)
        self._free = {lease: iter(range(GROUPS)) for lease in (SHORT, LONG)}
        self.run(self._cluster.__aenter__())
        self.endpoints = self._cluster.endpoints

    def run(self, work: Coroutine[Any, Any, Any]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def group(self, lease: str) -> str:
        """One that no test has used."""
        return f"{lease}-{next(self._free[lease])}"

    def stop(self) -> None:
        """The whole cluster is out of reach."""
        self.run(self._cluster.kill("n1"))

    def start(self) -> None:
        self.run(self._cluster.start("n1"))

    def close(self) -> None:
        self.run(self._cluster.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    cluster = SharedCluster(tmp_path_factory.mktemp("nodes"))
    yield cluster
    cluster.close()


@pytest.fixture
def stage(cluster: SharedCluster, tmp_path: Path) -> Any:
    """A context for agents; whatever happens in it, all of them are ended."""

    @asynccontextmanager
    async def open_stage(lease: str = LONG) -> AsyncIterator[AgentGroup]:
        stage = AgentGroup(tmp_path, cluster.endpoints, cluster.group(lease))
        try:
            yield stage
        finally:
            await stage.close()

    return open_stage


@pytest.fixture
def until() -> Any:
    return eventually


@pytest.fixture
def lives() -> Any:
    """Whether a process runs: a zombie does not."""

    def alive(pid: int) -> bool:
        try:
            return b") Z" not in Path(f"/proc/{pid}/stat").read_bytes()
        except OSError:
            return False

    return alive
