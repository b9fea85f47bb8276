"""The payment example and agents, with every process on its own host, ready for fault injection."""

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
from tools.chaos import bystanders, cgroups, lock_users
from tools.chaos.agents import AGENTS, CLONE, GROUP_CONFIG, AgentHost, Programs, deadline
from tools.chaos.checker import Stall
from tools.chaos.dns import DnsServer
from tools.chaos.fuse_disk import FuseDisk
from tools.chaos.log_pipe import LogPipe
from tools.chaos.network import Host, LinkConditions, Network, run
from tools.chaos.watchdog import Watchdog
from tools.harness.payments import EXAMPLE, GATEWAYS, SETTINGS, TIMEOUT_S, PaymentService

GROUP = "payments"
CUSTOMERS = "customers"
DISK_BYTES = 160 << 20
"""The size of each node's disk: a few times the free space that a node requires."""
POLL_S = 0.02
RESTART_S = 0.1
AGENT_RESTART_S = 1.0
"""RestartSec in deploy/systemd/coord-agent@.service."""
STALL_PROBE_S = 0.01
LATE_S = 0.005
"""An idle machine never has this much lag."""


class Testbed(PaymentService):
    """Nodes, three gateways with their ledger and customers, and programs under agents."""

    def __init__(
        self, folder: Path, seed: int, nodes: int, agent: Path | None, bystander_lease_ms: int
    ) -> None:
        """`agent`: the `coord-agent` executable, or None to run no agents."""
        self.agent_names = AGENTS if agent else ()
        self.nodes = tuple(f"n{number}" for number in range(1, nodes + 1))
        self.coord_hosts = (*self.nodes, *GATEWAYS, *self.agent_names)
        """Those that get faults."""
        self.network = Network(folder, seed)
        names = (*self.nodes, *GATEWAYS, CUSTOMERS, *AGENTS, CLONE, bystanders.HOST)
        self.hosts = {name: self.network.add_host(name, n) for n, name in enumerate(names, 1)}
        self.here = self.network.add_host("here", len(names) + 1, here=True)
        self.network.start()
        self.dns_server = DnsServer({name: host.address for name, host in self.hosts.items()})
        self.unavailable: dict[str, str] = {}
        """The parts of the testbed that are unavailable in this run, with the reason."""
        if cgroups.process_limit(cgroups.create(folder.name, "trial")) is None:
            self.unavailable["process limits"] = "cannot create a cgroup with the pids controller"
        self.clocks = self._create_clocks(folder)
        self.disks = self._mount_disks(folder)
        self.watchdogs = {name: Watchdog(folder / f"{name}.notify") for name in self.nodes}
        self.logs = {name: LogPipe(folder / "coord" / f"{name}.log") for name in self.nodes}
        self.down: Counter[str] = Counter()
        """For each host, the number of faults that prevent its restart."""
        cluster = LocalCluster(
            folder / "coord",
            nodes=nodes,
            settings=SETTINGS
            + GROUP_CONFIG
            + lock_users.GROUP_CONFIG
            + bystanders.group_config(bystander_lease_ms),
            security='insecure = "really"',
            places=[
                Place(name, self.logs[name].redirect + self._enter(name)) for name in self.nodes
            ],
        )
        super().__init__(folder, cluster)
        self.stalls: list[Stall] = []
        self.bystander_lease_ms = bystander_lease_ms
        self.bystander_output = folder / "bystander-claims"
        self._bystanders: asyncio.subprocess.Process | None = None
        self.lock_output = folder / "lock-claims"
        self.lock_output.mkdir()
        self._lock_users: dict[str, asyncio.subprocess.Process] = {}
        self.programs = Programs(folder / "programs")
        self.agents: dict[str, AgentHost] = {}
        if agent:
            self._add_agents(agent)
        else:
            self.unavailable["agents"] = "--no-agents was given"

    def _add_agents(self, executable: Path) -> None:
        endpoints, output = self.cluster.endpoints, self.programs.directory
        for name in (*AGENTS, CLONE):
            host = AgentHost(self.folder, self.hosts[name], executable, endpoints, output)
            self.agents[name], self.logs[name] = host, host.log
            if self.disks and name != CLONE:
                self.disks[name] = FuseDisk(host.state, DISK_BYTES)

    async def __aenter__(self) -> Self:
        await self.dns_server.open(self.folder, self.here.address)
        return await super().__aenter__()

    def _mount_disks(self, folder: Path) -> dict[str, FuseDisk]:
        paths = {name: folder / "coord" / "data" / name for name in self.nodes}
        for path in paths.values():
            path.mkdir(parents=True)
        try:
            return {name: FuseDisk(path, DISK_BYTES) for name, path in paths.items()}
        except OSError as error:
            self.unavailable["disks"] = f"cannot mount a FUSE file system: {error}"
            return {}

    def _create_clocks(self, folder: Path) -> dict[str, Path]:
        """Create a clock offset file for each node and gateway (see clock.c)."""
        library = folder / "clock.so"
        source = str(Path(__file__).with_name("clock.c"))
        try:
            run("cc", "-shared", "-fPIC", "-O2", "-o", str(library), source)
        except OSError as error:
            self.unavailable["clocks"] = f"no C compiler: {error}"
            return {}
        clocks = {name: folder / f"{name}.clock" for name in (*self.nodes, *GATEWAYS)}
        for clock in clocks.values():
            clock.write_bytes(bytes(8))
        return clocks

    def _enter(self, name: str) -> tuple[str, ...]:
        """Return the command prefix that runs a program on this host."""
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
        """The worst-case failover time that `coordctl config check` reports."""
        config = load(self.cluster.config)
        delays = analyze_timing(config, config.groups).delays
        return next(delay.crash_with_leader_ms for delay in delays if delay.group == GROUP)

    def process(self, name: str) -> asyncio.subprocess.Process | None:
        if name in self.agents:
            return self.agents[name].parent
        node = self.cluster.nodes.get(name)
        return node.process if node else self.gateways.get(name)

    def pid(self, name: str) -> int:
        """Return 0 if the process is not running."""
        process = self.process(name)
        return process.pid if process and process.returncode is None else 0

    # ---- the service managers ----

    async def supervise(self) -> None:
        """Restart exited nodes and gateways unless their host is down. Run until cancelled."""
        while True:
            for name in (*self.nodes, *GATEWAYS):
                if name in self.watchdogs and self.pid(name) and self.watchdogs[name].has_expired():
                    await self.cluster.kill(name)
                if not self.pid(name) and not self.down[name]:
                    await self._start(name)
            await asyncio.sleep(RESTART_S)

    async def supervise_agent(self, name: str) -> None:
        """Do the same for one agent, whose restart may have to wait for a stalled disk."""
        while True:
            if not self.pid(name) and not self.down[name]:
                await self.agents[name].start()
            await asyncio.sleep(AGENT_RESTART_S)

    async def _start(self, name: str) -> None:
        if name in self.nodes:
            self.watchdogs[name].reset()
            await self.cluster.start(name)
        else:
            await self.start_gateway(name)

    async def stop(self, *names: str) -> None:
        """Kill the processes and wait for them. They are not restarted before `allow_restart`."""
        self.down.update(names)
        processes = [process for process in map(self.process, names) if process]
        for process in processes:
            signal_process(process, signal.SIGKILL)
        await asyncio.gather(*(process.wait() for process in processes))

    def allow_restart(self, *names: str) -> None:
        self.down.subtract(names)

    @contextmanager
    def no_restart(self, name: str) -> Iterator[None]:
        self.down[name] += 1
        try:
            yield
        finally:
            self.allow_restart(name)

    async def start_bystanders(self) -> None:
        """Start them, and wait until each is primary."""
        self.bystander_output.mkdir()
        self._bystanders = await spawn(
            *self._enter(bystanders.HOST),
            *(sys.executable, "-m", bystanders.__name__, str(self.bystander_output)),
            log=self.folder / f"{bystanders.HOST}.log",
            endpoints=self.cluster.endpoints,
        )
        await self._wait_for_bystanders(0)

    async def stop_bystanders(self) -> int:
        """Return a time that the claim of every term that was not lost includes."""
        now_ns = time.monotonic_ns()
        if self._bystanders:
            try:
                await self._wait_for_bystanders(now_ns)
            finally:
                signal_process(self._bystanders, signal.SIGKILL)
                await self._bystanders.wait()
        return now_ns

    async def _wait_for_bystanders(self, since_ns: int) -> None:
        async with deadline("not all bystanders were primary"):
            while not all(  # noqa: ASYNC110
                claims and claims[-1].to_ns > since_ns
                for claims in bystanders.read_all_claims(self.bystander_output).values()
            ):
                await asyncio.sleep(POLL_S)

    async def start_lock_users(self) -> None:
        for name in GATEWAYS:
            self._lock_users[name] = await spawn(
                *self._enter(name),
                *(sys.executable, "-m", lock_users.__name__, str(self.lock_output), name),
                log=self.folder / f"{name}-locks.log",
                endpoints=self.cluster.endpoints,
            )
        await self.wait_for_locks()

    async def wait_for_locks(self) -> None:
        """Wait until each lock has been taken once more."""
        now_ns = time.monotonic_ns()
        async with deadline("not all locks were taken"):
            while not lock_users.were_taken(self.lock_output, now_ns):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)

    async def stop_lock_users(self) -> list[str]:
        """Return the hosts of those that had exited by themselves."""
        exited = [name for name, one in self._lock_users.items() if one.returncode is not None]
        for process in self._lock_users.values():
            signal_process(process, signal.SIGKILL)
            await process.wait()
        return exited

    # ---- waiting ----

    async def wait_for_agents(self) -> None:
        """Wait until every agent has joined and a program runs."""
        for name in self.agent_names:
            await self.wait_for_recovery(name)

    async def leader(self) -> str:
        """Wait for a leader that a majority follows. Exited nodes are restarted meanwhile."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(CoordError):
                    return await self.cluster.leader()
                await asyncio.sleep(POLL_S)

    async def wait_until_healthy(self) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                with suppress(CoordError):
                    return await super().wait_until_healthy()
                await asyncio.sleep(POLL_S)

    async def wait_for_recovery(self, name: str) -> None:
        """Wait until the host participates again."""
        if name in self.agents:
            await self.agents[name].joined()
            await self.programs.primary()
            return
        async with asyncio.timeout(TIMEOUT_S):
            while not await self._is_participating(name):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)

    async def _is_participating(self, name: str) -> bool:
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

    async def coordctl(self, *arguments: str) -> int:
        """Run `coordctl` with its output in coordctl.log, and return its exit status."""
        program, log = Path(sys.executable).with_name("coordctl"), self.folder / "coordctl.log"
        process = await spawn(str(program), *arguments, log=log, endpoints=self.cluster.endpoints)
        return await process.wait()

    def impair(
        self, senders: Collection[str], receivers: Collection[str], conditions: LinkConditions
    ) -> AbstractContextManager[None]:
        """Apply conditions to packets from `senders` to `receivers`."""
        return self.network.impair(
            self._find_hosts(senders), self._find_hosts(receivers), conditions
        )

    def drop_packets(
        self, senders: Collection[str], receivers: Collection[str]
    ) -> AbstractContextManager[None]:
        """Drop all packets from `senders` to `receivers`."""
        return self.impair(senders, receivers, LinkConditions())

    def others(self, name: str) -> list[str]:
        return [other for other in (*self.hosts, "here") if other != name]

    def _find_hosts(self, names: Collection[str]) -> list[Host]:
        return [self.here if name == "here" else self.hosts[name] for name in names]

    def ledger_terms(self) -> list[int]:
        """Return the ledger's terms, in the order of its entries."""
        with closing(sqlite3.connect(self.ledger)) as database:
            return [row[0] for row in database.execute("SELECT term FROM payments ORDER BY rowid")]

    async def record_stalls(self) -> None:
        """Record this machine's scheduling delays until cancelled."""
        while True:
            due = time.monotonic() + STALL_PROBE_S
            await asyncio.sleep(STALL_PROBE_S)
            late_s = time.monotonic() - due
            if late_s > LATE_S:
                self.stalls.append(Stall(time.monotonic_ns(), late_s * 1000))

    async def _run(
        self, program: str, *arguments: str, pipe: bool = False
    ) -> asyncio.subprocess.Process:
        name = arguments[0] if arguments else CUSTOMERS
        host_option = (f"--host={self.hosts[name].address}",) if arguments else ()
        return await spawn(
            *(
                *self._enter(name),
                sys.executable,
                "-m",
                f"{EXAMPLE}.{program}",
                *arguments,
                *host_option,
            ),
            log=self.folder / f"{name}.log",
            pipe=pipe,
            endpoints=self.cluster.endpoints,
        )


def signal_process(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Send a signal unless the process has exited."""
    with suppress(ProcessLookupError):
        process.send_signal(number)
