"""The example service with every process on a host of its own, and hosts that can be hurt."""

import asyncio
import signal
import sqlite3
import struct
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from pathlib import Path
from typing import Self

import coord
from coord.config import analyze_timing, load
from coord.daemon.local import LocalCluster, Place, spawn
from coord.errors import CoordError
from tools.chaos.agents import AGENTS, CLONE, GROUP_CONFIG, AgentHost, Programs
from tools.chaos.checker import Stall
from tools.chaos.dns import PhoneBook
from tools.chaos.fuse_disk import Drive
from tools.chaos.log_pipe import LogPipe
from tools.chaos.network import Host, Network, Weather, run
from tools.chaos.watchdog import Watchdog
from tools.harness.payments import EXAMPLE, GATEWAYS, SETTINGS, TIMEOUT_S, Stage

GROUP = "payments"
CUSTOMERS = "customers"
DISK_BYTES = 160 << 20
"""Each node's: a few times what a node wants to see free."""
POLL_S = 0.02
RESTART_S = 0.1
AGENT_RESTART_S = 1.0
"""RestartSec in deploy/systemd/coord-agent@.service."""
PULSE_S = 0.01
LATE_S = 0.005
"""An idle machine is never that late."""


class Town(Stage):
    """Nodes, three gateways with their ledger and customers, and programs under agents."""

    def __init__(self, folder: Path, seed: int, nodes: int, agent: Path | None) -> None:
        """`agent`: the `coord-agent` executable, or None to run no agents."""
        self.agent_names = AGENTS if agent else ()
        self.nodes = tuple(f"n{number}" for number in range(1, nodes + 1))
        self.network = Network(folder, seed)
        names = (*self.nodes, *GATEWAYS, CUSTOMERS, *AGENTS, CLONE)
        self.hosts = {name: self.network.host(name, n) for n, name in enumerate(names, 1)}
        self.here = self.network.host("here", len(names) + 1, here=True)
        self.network.start()
        self.phone_book = PhoneBook({name: host.address for name, host in self.hosts.items()})
        self.left_out: dict[str, str] = {}
        """What cannot be done to hosts on this system, and why."""
        self.clocks = self._make_clocks(folder)
        self.drives = self._make_drives(folder)
        self.watchdogs = {name: Watchdog(folder / f"{name}.notify") for name in self.nodes}
        self.logs = {name: LogPipe(folder / "coord" / f"{name}.log") for name in self.nodes}
        self.down: Counter[str] = Counter()
        """What is not to be started again yet."""
        cluster = LocalCluster(
            folder / "coord",
            nodes=nodes,
            settings=SETTINGS + GROUP_CONFIG,
            security='insecure = "really"',
            places=[
                Place(name, self.logs[name].redirect + self._enter(name)) for name in self.nodes
            ],
        )
        super().__init__(folder, cluster)
        self.stalls: list[Stall] = []
        self.programs = Programs(folder / "programs")
        self.agents: dict[str, AgentHost] = {}
        if agent:
            self._add_agents(agent)
        else:
            self.left_out["agents"] = "--no-agents was given"

    def _add_agents(self, executable: Path) -> None:
        endpoints, output = self.cluster.endpoints, self.programs.directory
        for name in (*AGENTS, CLONE):
            host = AgentHost(self.folder, self.hosts[name], executable, endpoints, output)
            self.agents[name], self.logs[name] = host, host.log
            if self.drives and name != CLONE:
                self.drives[name] = Drive(host.state, DISK_BYTES)
            if host.process_limit is None:
                self.left_out["process limits"] = "cannot create a cgroup with the pids controller"

    async def __aenter__(self) -> Self:
        await self.phone_book.open(self.folder, self.here.address)
        return await super().__aenter__()

    def _make_drives(self, folder: Path) -> dict[str, Drive]:
        places = {name: folder / "coord" / "data" / name for name in self.nodes}
        for place in places.values():
            place.mkdir(parents=True)
        try:
            return {name: Drive(place, DISK_BYTES) for name, place in places.items()}
        except OSError as error:
            self.left_out["disks"] = f"no file system in a program (FUSE) can be mounted: {error}"
            return {}

    def _make_clocks(self, folder: Path) -> dict[str, Path]:
        """Each host's wall clock, but for the customers', who have none."""
        library = folder / "clock.so"
        source = str(Path(__file__).with_name("clock.c"))
        try:
            run("cc", "-shared", "-fPIC", "-O2", "-o", str(library), source)
        except OSError as error:
            self.left_out["clocks"] = f"no C compiler: {error}"
            return {}
        clocks = {name: folder / f"{name}.clock" for name in (*self.nodes, *GATEWAYS)}
        for clock in clocks.values():
            clock.write_bytes(bytes(8))
        return clocks

    def _enter(self, name: str) -> tuple[str, ...]:
        """What a command starts with that shall run on this host."""
        variables: tuple[str, ...] = ()
        if name in self.watchdogs:
            variables += self.watchdogs[name].variables
        if name in self.clocks:
            library = self.clocks[name].with_name("clock.so")
            variables += (f"LD_PRELOAD={library}", f"WALL_CLOCK={self.clocks[name]}")
        return (*self.hosts[name].enter, *(("/usr/bin/env", *variables) if variables else ()))

    def step_clock(self, name: str, by_s: int) -> None:
        with self.clocks[name].open("r+b") as clock:
            clock.write(struct.pack("<q", by_s))

    @property
    def bound_ms(self) -> int:
        """What `coordctl config check` promises for the worst case."""
        config = load(self.cluster.config)
        delays = analyze_timing(config, config.groups).delays
        return next(delay.crash_with_leader_ms for delay in delays if delay.group == GROUP)

    def process(self, name: str) -> asyncio.subprocess.Process | None:
        if name in self.agents:
            return self.agents[name].parent
        node = self.cluster.nodes.get(name)
        return node.process if node else self.gateways.get(name)

    def pid(self, name: str) -> int:
        """0: it does not run."""
        process = self.process(name)
        return process.pid if process and process.returncode is None else 0

    # ---- the service managers ----

    async def manage(self) -> None:
        """Starts whatever has ended, whyever, unless its host is down; until cancelled."""
        while True:
            for name in (*self.nodes, *GATEWAYS):
                if name in self.watchdogs and self.pid(name) and self.watchdogs[name].barks():
                    await self.cluster.kill(name)
                if not self.pid(name) and not self.down[name]:
                    await self._start(name)
            await asyncio.sleep(RESTART_S)

    async def manage_agent(self, name: str) -> None:
        """The same for one agent, whose restart may have to wait for a stalled disk."""
        while True:
            if not self.pid(name) and not self.down[name]:
                await self.agents[name].start()
            await asyncio.sleep(AGENT_RESTART_S)

    async def _start(self, name: str) -> None:
        if name in self.nodes:
            self.watchdogs[name].begin()
            await self.cluster.start(name)
        else:
            await self.start_gateway(name)

    async def stop(self, *names: str) -> None:
        """SIGKILL, and no start before `let_start`. Returns when the processes are gone."""
        self.down.update(names)
        processes = [process for process in map(self.process, names) if process]
        for process in processes:
            signalled(process, signal.SIGKILL)
        await asyncio.gather(*(process.wait() for process in processes))

    def let_start(self, *names: str) -> None:
        self.down.subtract(names)

    @contextmanager
    def no_restart(self, name: str) -> Iterator[None]:
        self.down[name] += 1
        try:
            yield
        finally:
            self.let_start(name)

    # ---- waiting ----

    async def agents_ready(self) -> None:
        """Wait until every agent has joined and a program runs."""
        for name in self.agent_names:
            await self.back(name)

    async def leader(self) -> str:
        """The node that leads, as a majority says. A node that has just ended is no reason to give
        up: it is started again."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(CoordError):
                    return await self.cluster.leader()
                await asyncio.sleep(POLL_S)

    async def complete(self) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(CoordError):
                    return await super().complete()
                await asyncio.sleep(POLL_S)

    async def back(self, name: str) -> None:
        """Waits until it takes part."""
        if name in self.agents:
            await self.agents[name].joined()
            await self.programs.primary()
            return
        async with asyncio.timeout(TIMEOUT_S):
            while not await self._takes_part(name):  # noqa: ASYNC110 -- told by other processes
                await asyncio.sleep(POLL_S)

    async def _takes_part(self, name: str) -> bool:
        if not self.pid(name):
            return False
        if name in self.nodes:
            answer = await self.cluster.status(name)
            return answer is not None and answer.header.leader == await self.leader()
        with suppress(CoordError):
            async with coord.Client(self.cluster.endpoints) as client:
                roles = {one.member: one.role for one in await client.members(GROUP)}
                return roles.get(name) in ("primary", "standby")
        return False

    def weather(
        self, senders: Collection[str], receivers: Collection[str], weather: Weather
    ) -> AbstractContextManager[None]:
        """Meanwhile, what these say reaches those like that."""
        return self.network.weather(self._named(senders), self._named(receivers), weather)

    def unheard(
        self, senders: Collection[str], receivers: Collection[str]
    ) -> AbstractContextManager[None]:
        """Nothing that these say reaches those."""
        return self.weather(senders, receivers, Weather())

    def others(self, name: str) -> list[str]:
        return [other for other in (*self.hosts, "here") if other != name]

    def _named(self, names: Collection[str]) -> list[Host]:
        return [self.here if name == "here" else self.hosts[name] for name in names]

    def terms_booked(self) -> list[int]:
        """The ledger's terms, in the order of its entries."""
        with closing(sqlite3.connect(self.ledger)) as database:
            return [row[0] for row in database.execute("SELECT term FROM payments ORDER BY rowid")]

    async def feel_the_pulse(self) -> None:
        """Notes when this machine is late, until cancelled."""
        while True:
            due = time.monotonic() + PULSE_S
            await asyncio.sleep(PULSE_S)
            late_s = time.monotonic() - due
            if late_s > LATE_S:
                self.stalls.append(Stall(time.monotonic_ns(), late_s * 1000))

    async def _run(
        self, program: str, *arguments: str, pipe: bool = False
    ) -> asyncio.subprocess.Process:
        name = arguments[0] if arguments else CUSTOMERS
        own = (f"--host={self.hosts[name].address}",) if arguments else ()
        return await spawn(
            *(*self._enter(name), sys.executable, "-m", f"{EXAMPLE}.{program}", *arguments, *own),
            log=self.folder / f"{name}.log",
            pipe=pipe,
            endpoints=self.cluster.endpoints,
        )


def signalled(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Unless it is gone."""
    with suppress(ProcessLookupError):
        process.send_signal(number)
