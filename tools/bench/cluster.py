"""Start a three-node cluster and a group of member processes for the failover benchmarks."""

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
"""Most steps take a second or two, but Sentinel checks a restarted replica only every 10 s."""
POLL_S = 0.05
"""No result depends on it: members report the times of their role changes themselves."""


class RoleChange(NamedTuple):
    """An event that a member printed: "joined", "promoted" or "demoted"."""

    event: str
    term: int
    at_ns: int


@dataclass(slots=True)
class MemberProcess:
    name: str
    process: asyncio.subprocess.Process
    changes: list[RoleChange] = field(default_factory=list)
    _lease_ends_s: asyncio.Queue[float] = field(default_factory=asyncio.Queue)

    @property
    def primary(self) -> bool:
        return bool(self.changes) and self.changes[-1].event == "promoted"

    @property
    def description(self) -> str:
        """The member's state, for error messages."""
        if self.process.returncode is not None:
            return "is dead"
        return f"was {self.changes[-1].event} last" if self.changes else "reported no event"

    async def read_changes(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            if "lease_end_s" in (printed := json.loads(line)):
                self._lease_ends_s.put_nowait(printed["lease_end_s"])
            else:
                self.changes.append(RoleChange(**printed))

    async def ask_lease_end_s(self) -> float:
        """When the lease of one of coord's members ends, unless it is renewed."""
        self.process.send_signal(signal.SIGUSR1)
        return await self._lease_ends_s.get()


class MemberGroup:
    """The cluster and the members of one group."""

    settle_poll_s = 2 * POLL_S

    def __init__(self, cluster: LocalCluster, names: Sequence[str], lease_ms: int = 0) -> None:
        self.cluster = cluster
        self.names = names
        self._timeout_s = TIMEOUT_S + 2 * lease_ms / 1000
        self.witness = ""
        """The socket of the agent that reports member exits, if there is one."""
        self.members: dict[str, MemberProcess] = {}
        self._readers: dict[str, asyncio.Task[None]] = {}

    def member_command(self, name: str) -> Sequence[str]:
        """Return the command that runs a member."""
        return (sys.executable, "-m", "tools.bench.systems.coord.member", GROUP, name)

    async def start_member(self, name: str) -> None:
        """Start a member, or restart it after a kill."""
        log = self.cluster.folder / f"{name}.log"
        process = await spawn(
            *self.member_command(name),
            log=log,
            pipe=True,
            endpoints=self.cluster.endpoints,
            variables={VARIABLE: self.witness} if self.witness else None,
        )
        self.members[name] = MemberProcess(name, process)
        self._readers[name] = asyncio.create_task(self.members[name].read_changes())

    async def kill(self, name: str) -> None:
        """Send SIGKILL and wait for the process to exit."""
        process = self.members[name].process
        process.kill()
        await process.wait()

    @asynccontextmanager
    async def deadline(self, awaited: str) -> AsyncIterator[None]:
        """A timeout whose error names what was awaited and each member's state."""
        try:
            async with asyncio.timeout(self._timeout_s):
                yield
        except TimeoutError:
            states = "; ".join(
                f"{name} {member.description}" for name, member in self.members.items()
            )
            subject = f"{awaited} on {type(self.cluster).__name__}"
            raise Unavailable(
                f"timed out after {self._timeout_s:g} s waiting for {subject} ({states})"
            ) from None

    async def primary(self, after_ns: int = 0) -> tuple[MemberProcess, RoleChange]:
        """Wait for a running member promoted after `after_ns`. Return it and its promotion."""
        async with self.deadline("a new primary"):
            while True:
                for member in self.members.values():
                    if member.process.returncode is None and member.primary:
                        change = member.changes[-1]
                        if change.at_ns > after_ns:
                            return member, change
                await asyncio.sleep(POLL_S)

    async def wait_until_healthy(self) -> MemberProcess:
        """Wait until all nodes and members are up and agree, and return the primary.

        A random delay follows, because failover time depends on where in the heartbeat interval the
        kill happens.
        """
        await self.cluster.ready()
        async with self.deadline("a primary and all standbys"):
            while not await self.is_settled():
                for member in self.members.values():
                    if (code := member.process.returncode) not in (None, -signal.SIGKILL):
                        log = (self.cluster.folder / f"{member.name}.log").read_text()
                        raise Unavailable(f"{member.name} exited with {code}: {log[-200:]}")
                await asyncio.sleep(self.settle_poll_s)
        member, _ = await self.primary()
        await asyncio.sleep(random.uniform(0.3, 0.7))
        return member

    async def is_settled(self) -> bool:
        """Return whether there is one primary and all other members are standbys."""
        expected = sorted(["primary", *["standby"] * (len(self.names) - 1)])
        async with coord.Client(self.cluster.endpoints) as client:
            return sorted(one.role for one in await client.members(GROUP)) == expected

    async def close(self) -> None:
        for task in self._readers.values():
            task.cancel()
        for member in self.members.values():
            if member.process.returncode is None:
                await self.kill(member.name)


@asynccontextmanager
async def start_cluster(lease_ms: int = 1000, *, settings: str = "") -> AsyncIterator[LocalCluster]:
    """Start three nodes with one group, or with `settings` if given."""
    settings = settings or f'[[group]]\nname = "{GROUP}"\nlease = "{lease_ms}ms"\n'
    # Unlike /tmp, /var/tmp is always on a disk, so the cost of fdatasync is included.
    with tempfile.TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
        async with LocalCluster(Path(folder), settings=settings) as cluster:
            yield cluster


@asynccontextmanager
async def start_witness(cluster: LocalCluster) -> AsyncIterator[str]:
    """Start an agent that reports member exits. Yield the socket where members register."""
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
async def start_group(
    members: int = 3, lease_ms: int = 1000, *, witnessed: bool = False, settings: str = ""
) -> AsyncIterator[MemberGroup]:
    """Start three nodes and a group with a primary and standbys."""
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(start_cluster(lease_ms, settings=settings))
        group = MemberGroup(cluster, [f"member-{number}" for number in range(1, members + 1)])
        if witnessed:
            group.witness = await stack.enter_async_context(start_witness(cluster))
        stack.push_async_callback(group.close)
        for name in group.names:
            await group.start_member(name)
        await group.wait_until_healthy()
        yield group
