"""A whole cluster on this machine, each node a process of its own.

For trying coord out (`coordd dev`), for demonstrations, measurements, and tests that kill: what is
killed here is what would run on a machine of its own.
"""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

import grpc
import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.errors import Unavailable
from coord.system import SystemRandomSource

START_S = 30.0
"""Until a cluster just started must be of one mind. It takes 1-2 s; on a busy machine far more."""
STOP_S = 10.0
"""Until a node that was asked to stop is killed."""
POLL_S = 0.02
CALL_S = 1.0

LOOPBACK = "127.0.0.1"
FIRST_PORT, LAST_PORT, BLOCK = 10_000, 32_000, 20
"""Ports are taken below those that the kernel gives to outgoing connections (from 32768): one of
these could sit on a killed node's port when it comes back, and even connect to itself there."""

_ENDS_WITH_PARENT = (
    "import ctypes, os, signal, sys; "
    "hasattr(ctypes.CDLL(None), 'prctl') and ctypes.CDLL(None).prctl(1, signal.SIGKILL); "
    "os.getppid() == int(sys.argv[1]) or sys.exit(1); "
    "os.execv(sys.argv[2], sys.argv[2:])"
)
"""Asks Linux to kill this process when its parent is gone (1 is PR_SET_PDEATHSIG), which a parent
that is killed itself cannot do; then becomes the program."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where a node runs: beside all others, unless hosts were made for them."""

    address: str = LOOPBACK
    enter: tuple[str, ...] = ()
    """What a command starts with that shall run there, such as ("/usr/bin/nsenter", ...)."""


@dataclass(slots=True)
class LocalNode:
    name: str
    peer: str
    api: str
    http: str
    place: Place = Place()
    process: asyncio.subprocess.Process | None = None

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.returncode is None


class LocalCluster:
    """Nodes n1, n2, ... with their configuration, data and logs in `folder`.

        async with LocalCluster(folder) as cluster:
            leader = await cluster.leader()
            await cluster.kill(leader)

    Entering starts all nodes and waits until they agree on a leader; leaving ends them all.
    `settings` is TOML that goes into the configuration: groups, timing.
    """

    def __init__(
        self,
        folder: Path,
        *,
        nodes: int = 3,
        settings: str = '[[group]]\nname = "payments"\n',
        usual_ports: bool = False,
        security: str = "insecure = true",
        credentials: grpc.ChannelCredentials | None = None,
        places: Sequence[Place] = (),
    ) -> None:
        """`usual_ports`: where coordctl looks by itself, if nobody else has them. `security`: that
        section's lines; `credentials`: for asking nodes that want to know who asks. `places`: one
        for each node."""
        self.folder = folder
        self.config = folder / "cluster.toml"
        usual = [(7000 + n, 7100 + n, 7200 + n) for n in range(1, nodes + 1)]
        self._security, self._credentials = security, credentials
        self._ports, first = _reserve_ports()
        if not (usual_ports and all(_is_free(port) for ports in usual for port in ports)):
            usual = [
                (first + 3 * n - 2, first + 3 * n - 1, first + 3 * n) for n in range(1, nodes + 1)
            ]
        self.nodes = {
            f"n{number}": LocalNode(
                f"n{number}",
                peer=f"{place.address}:{peer}",
                api=f"{place.address}:{api}",
                http=f"{place.address}:{http}",
                place=place,
            )
            for number, ((peer, api, http), place) in enumerate(
                zip(usual, places or [Place()] * nodes, strict=True), 1
            )
        }
        self.spare_ports = range(first + 3 * nodes + 1, first + BLOCK)
        """For the services that use this cluster: nobody else takes them while it lasts."""
        folder.mkdir(parents=True, exist_ok=True)
        self.config.write_text(self._toml() + settings)

    @property
    def endpoints(self) -> list[str]:
        return [node.api for node in self.nodes.values()]

    @property
    def running(self) -> list[LocalNode]:
        return [node for node in self.nodes.values() if node.running]

    async def __aenter__(self) -> Self:
        try:
            for name in self.nodes:
                await self.start(name)
            await self.ready()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def start(self, name: str) -> None:
        """Starts a node that is not running; its data is as it left it. Does not wait for it."""
        node = self.nodes[name]
        if not node.running:
            node.process = await spawn(
                *node.place.enter,
                *(sys.executable, "-m", "coord.daemon.main"),
                *("--config", str(self.config), "--node", name),
                log=self.folder / f"{name}.log",
            )

    async def kill(self, name: str) -> None:
        """SIGKILL: no goodbye, nothing flushed. Returns when the process is gone."""
        await self._signal(name, signal.SIGKILL)

    async def stop(self, name: str) -> None:
        """SIGTERM: the node drains and leaves; SIGKILL if it takes longer than STOP_S."""
        try:
            async with asyncio.timeout(STOP_S):
                await self._signal(name, signal.SIGTERM)
        except TimeoutError:
            await self.kill(name)

    async def close(self) -> None:
        """Ends every node at once: nobody is left who would need a drain."""
        await asyncio.gather(*(self.kill(node.name) for node in self.running))
        self._ports.close()

    async def ready(self, timeout_s: float = START_S) -> str:
        """Waits until every running node follows the same leader, and has all that it has applied.
        Returns the leader. Raises Unavailable, with the last lines of a node that gave up."""
        return await self._agreed(timeout_s, everyone=True)

    async def leader(self, timeout_s: float = START_S) -> str:
        """The node that leads, as a majority of the cluster says. Raises Unavailable."""
        return await self._agreed(timeout_s, everyone=False)

    async def status(self, name: str) -> admin_pb2.GetStatusResponse | None:
        """What one node answers about the cluster; None if it does not answer."""
        api = self.nodes[name].api
        async with (
            grpc.aio.secure_channel(api, self._credentials)
            if self._credentials
            else grpc.aio.insecure_channel(api)
        ) as channel:
            try:
                answer: admin_pb2.GetStatusResponse = await admin_pb2_grpc.AdminServiceStub(
                    channel
                ).GetStatus(admin_pb2.GetStatusRequest(), timeout=CALL_S)
            except grpc.aio.AioRpcError:
                return None
            return answer

    async def _agreed(self, timeout_s: float, *, everyone: bool) -> str:
        majority = len(self.nodes) // 2 + 1
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    self._check_nobody_gave_up()
                    needed = len(self.running) if everyone else majority
                    answers = await asyncio.gather(*(self.status(n.name) for n in self.running))
                    leader = _common_leader([answer for answer in answers if answer], needed)
                    if leader and self.nodes[leader].running:
                        return leader
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            raise Unavailable(
                f"the cluster in {self.folder} did not agree on a leader within {timeout_s:g} s; "
                f"its nodes' logs are there"
            ) from None

    def _check_nobody_gave_up(self) -> None:
        for node in self.nodes.values():
            code = node.process.returncode if node.process else None
            if code is not None and code >= 0:
                log = (self.folder / f"{node.name}.log").read_text(errors="replace")
                last = "\n".join(log.splitlines()[-8:])
                raise Unavailable(
                    f"node {node.name} ended by itself with exit code {code}:\n{last}"
                )

    async def _signal(self, name: str, number: signal.Signals) -> None:
        process = self.nodes[name].process
        if process is not None and process.returncode is None:
            process.send_signal(number)
            await process.wait()

    def _toml(self) -> str:
        sections = [
            '[cluster]\nname = "local"\n',
            *(
                f'[[node]]\nname = "{node.name}"\npeer = "{node.peer}"\n'
                f'api = "{node.api}"\nhttp = "{node.http}"\n'
                for node in self.nodes.values()
            ),
            f'[storage]\ndir = "{self.folder / "data"}"\n',
            f"[security]\n{self._security}\n",
        ]
        return "\n".join(sections) + "\n"


async def spawn(
    *program: str,
    log: Path,
    pipe: bool = False,
    endpoints: Sequence[str] = (),
    variables: Mapping[str, str] | None = None,
) -> asyncio.subprocess.Process:
    """Runs a program (its full path, and arguments) that ends, at the latest, with this process.

    In its own session, so that Ctrl-C in a terminal reaches only the parent, which then decides in
    what order things end. What it prints is appended to `log`; with `pipe`, only what it prints as
    errors, and its output is there to be read. `endpoints` become its COORD_ENDPOINTS; `variables`
    are others for its environment.
    """
    told = {"COORD_ENDPOINTS": ",".join(endpoints)} if endpoints else {}
    with log.open("ab") as errors:
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-ISc", _ENDS_WITH_PARENT, str(os.getpid())),
            *program,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE if pipe else errors,
            stderr=errors,
            start_new_session=True,
            env={**os.environ, **told, **(variables or {})},
        )


def _common_leader(answers: Sequence[admin_pb2.GetStatusResponse], needed: int) -> str | None:
    """The leader that at least `needed` nodes follow in one Raft term."""
    said = [(answer.header.raft_term, answer.header.leader) for answer in answers]
    newest = max(said, default=(0, ""))
    return newest[1] or None if said.count(newest) >= needed else None


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


def _reserve_ports() -> tuple[socket.socket, int]:
    """Finds a block of free ports. It is this process's until the socket is closed: the socket sits
    on the block's first port, which tells everybody else who looks for a block."""
    blocks = (LAST_PORT - FIRST_PORT) // BLOCK
    start = int(SystemRandomSource().fraction() * blocks)
    for number in range(blocks):
        first = FIRST_PORT + (start + number) % blocks * BLOCK
        guard = socket.socket()
        try:
            guard.bind((LOOPBACK, first))
            for port in range(first + 1, first + BLOCK):
                with socket.socket() as probe:
                    probe.bind((LOOPBACK, port))
        except OSError:
            guard.close()
            continue
        return guard, first
    raise Unavailable(f"no {BLOCK} free ports in a row between {FIRST_PORT} and {LAST_PORT}")
