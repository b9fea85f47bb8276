"""Three real nodes, and members in processes of their own: what failover is measured with."""

import asyncio
import json
import random
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import coord
from coord.client.witness import VARIABLE, ask
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable

GROUP = "bench"
TIMEOUT_S = 45.0
"""For what takes a second or two on an idle machine. Sentinel alone looks at a replica that came
back only every ten seconds."""
POLL_S = 0.005


class Change(NamedTuple):
    """What an actor told: it was "promoted" or "demoted"."""

    event: str
    term: int
    at_ns: int


@dataclass(slots=True)
class Actor:
    name: str
    process: asyncio.subprocess.Process
    changes: list[Change] = field(default_factory=list)

    @property
    def primary(self) -> bool:
        return bool(self.changes) and self.changes[-1].event == "promoted"

    @property
    def told(self) -> str:
        """How it is, for people."""
        if self.process.returncode is not None:
            return "is dead"
        return f"was {self.changes[-1].event} last" if self.changes else "was told nothing"

    async def listen(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            self.changes.append(Change(**json.loads(line)))


class Troupe:
    """The cluster and the members of one group."""

    def __init__(self, cluster: LocalCluster, names: Sequence[str]) -> None:
        self.cluster = cluster
        self.names = names
        self.witness = ""
        """The socket of the agent that sees members end, if there is one."""
        self.actors: dict[str, Actor] = {}
        self._listening: dict[str, asyncio.Task[None]] = {}

    def program(self, name: str) -> Sequence[str]:
        """What a member runs."""
        return (sys.executable, "-m", "tools.bench.systems.coord.member", GROUP, name)

    async def enter(self, name: str) -> None:
        """Starts a member, anew if it was killed."""
        log = self.cluster.folder / f"{name}.log"
        process = await spawn(
            *self.program(name),
            log=log,
            pipe=True,
            endpoints=self.cluster.endpoints,
            variables={VARIABLE: self.witness} if self.witness else None,
        )
        self.actors[name] = Actor(name, process)
        self._listening[name] = asyncio.create_task(self.actors[name].listen())

    async def kill(self, name: str) -> None:
        """SIGKILL, at once; returns when the process is gone."""
        process = self.actors[name].process
        process.kill()
        await process.wait()

    @asynccontextmanager
    async def patience(self, for_what: str) -> AsyncIterator[None]:
        """Whoever waits too long learns what for, and what the members had to say."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                yield
        except TimeoutError:
            told = "; ".join(f"{name} {actor.told}" for name, actor in self.actors.items())
            who = f"{type(self.cluster).__name__}, {for_what}"
            raise Unavailable(f"{who}: not within {TIMEOUT_S:g} s ({told})") from None

    async def primary(self, after_ns: int = 0) -> tuple[Actor, Change]:
        """Waits for a living member that was promoted after this instant, and returns its word."""
        async with self.patience("a new primary"):
            while True:
                for actor in self.actors.values():
                    if actor.process.returncode is None and actor.primary:
                        change = actor.changes[-1]
                        if change.at_ns > after_ns:
                            return actor, change
                await asyncio.sleep(POLL_S)

    async def complete(self) -> Actor:
        """Waits until all nodes and members are there and agree. Then lets a random part of a
        heartbeat pass, since what is measured depends on when in it the blow falls."""
        await self.cluster.ready()
        async with self.patience("one primary, and all others its standbys"):
            while not await self.settled():
                for actor in self.actors.values():
                    if (code := actor.process.returncode) not in (None, -signal.SIGKILL):
                        log = (self.cluster.folder / f"{actor.name}.log").read_text()
                        raise Unavailable(f"{actor.name} ended with {code}: {log[-200:]}")
                await asyncio.sleep(POLL_S)
        actor, _ = await self.primary()
        await asyncio.sleep(random.uniform(0.3, 0.7))
        return actor

    async def settled(self) -> bool:
        """Whether there are a primary and its standbys."""
        wanted = sorted(["primary", *["standby"] * (len(self.names) - 1)])
        async with coord.Client(self.cluster.endpoints) as client:
            return sorted(one.role for one in await client.members(GROUP)) == wanted

    async def close(self) -> None:
        for task in self._listening.values():
            task.cancel()
        for actor in self.actors.values():
            if actor.process.returncode is None:
                await self.kill(actor.name)


@asynccontextmanager
async def three_nodes(lease_ms: int = 1000, *, settings: str = "") -> AsyncIterator[LocalCluster]:
    """A cluster with one group. `settings`: instead of the usual ones."""
    settings = settings or f'[[group]]\nname = "{GROUP}"\nlease = "{lease_ms}ms"\n'
    # Unlike /tmp, /var/tmp is on a disk everywhere, and what fdatasync costs shall be measured too.
    with tempfile.TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
        async with LocalCluster(Path(folder), settings=settings) as cluster:
            yield cluster


@asynccontextmanager
async def witness(cluster: LocalCluster) -> AsyncIterator[str]:
    """An agent on this host that sees members end. Yields the socket where they register."""
    config = cluster.folder / "agent.toml"
    socket = str(cluster.folder / "agent.sock")
    config.write_text(f'[witness]\nsocket = "{socket}"\n')
    agent = await spawn(
        *(sys.executable, "-m", "coord.agent.main", "--config", str(config)),
        log=cluster.folder / "agent.log",
        endpoints=cluster.endpoints,
    )
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            with suppress(Unavailable):
                await ask(socket, "status")
                break
            await asyncio.sleep(POLL_S)
    try:
        yield socket
    finally:
        agent.terminate()
        await agent.wait()


@asynccontextmanager
async def troupe(
    members: int = 3, lease_ms: int = 1000, *, witnessed: bool = False, settings: str = ""
) -> AsyncIterator[Troupe]:
    """Three nodes, and a group with a primary and its standbys."""
    async with AsyncExitStack() as ending:
        cluster = await ending.enter_async_context(three_nodes(lease_ms, settings=settings))
        company = Troupe(cluster, [f"member-{number}" for number in range(1, members + 1)])
        if witnessed:
            company.witness = await ending.enter_async_context(witness(cluster))
        ending.push_async_callback(company.close)
        for name in company.names:
            await company.enter(name)
        await company.complete()
        yield company
