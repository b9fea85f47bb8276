"""Runs a whole cluster on this machine, with one process per node.

Used by `coordd dev`, the examples, the benchmarks and the tests that kill nodes. Each process is
the same `coordd` that would run on a machine of its own.
"""

import asyncio
import os
import signal
import socket
import sys
from asyncio.tasks import sleep
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

import grpc
import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.errors import Unavailable
from coord.net.sockets import bind
from coord.system import SystemRandomSource

__all__ = ["LOOPBACK", "LocalCluster", "Place", "spawn"]

START_S = 30.0
"""Timeout for a new cluster to agree on a leader. It takes 1-2 s, far more on a busy machine."""
STOP_S = 10.0
"""The time between SIGTERM and SIGKILL."""
POLL_S = 0.02
CALL_S = 1.0
NO_PROXY = (("grpc.enable_http_proxy", 0),)

LOOPBACK = "127.0.0.1"
FIRST_PORT, LAST_PORT, BLOCK = 10_000, 32_000, 20
"""Ports are chosen below the kernel's ephemeral range (from 32768). An outgoing connection could
otherwise occupy a killed node's port before it restarts, or even connect to itself there."""

_ENDS_WITH_PARENT = (
    "import ctypes, os, signal, sys; "
    "hasattr(ctypes.CDLL(None), 'prctl') and ctypes.CDLL(None).prctl(1, signal.SIGKILL); "
    "os.getppid() == int(sys.argv[1]) or sys.exit(1); "
    "os.execv(sys.argv[2], sys.argv[2:])"
)
"""A launcher that has Linux kill the process when its parent exits (1 is PR_SET_PDEATHSIG), then
executes the program. A parent that gets SIGKILL cannot clean up its children itself."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where a node runs: on loopback by default, or in a network namespace made for it."""

    address: str = LOOPBACK
    enter: tuple[str, ...] = ()
    """The prefix that runs a command there, such as ("/usr/bin/nsenter", ...)."""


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

    Entering starts all nodes and waits until they agree on a leader; exiting kills them all.
    `settings` is TOML that is appended to the configuration, such as groups and timing.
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
        """`usual_ports`: use coordctl's default ports if they are free. `security`: the body of the
        [security] section. `credentials`: for status calls to nodes that require TLS. `places`: one
        per node."""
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
        """Ports for the services that use this cluster, reserved until it is closed."""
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
        """Starts a stopped node with its existing data. Does not wait until it is ready."""
        node = self.nodes[name]
        if not node.running:
            node.process = await spawn(
                *node.place.enter,
                *(sys.executable, "-m", "coord.daemon.main"),
                *("--config", str(self.config), "--node", name),
                log=self.folder / f"{name}.log",
            )

    async def kill(self, name: str) -> None:
        """Sends SIGKILL, so the node neither drains nor flushes. Returns when it has exited."""
        await self._signal(name, signal.SIGKILL)

    async def stop(self, name: str) -> None:
        """Sends SIGTERM for a graceful stop, then SIGKILL if that takes longer than STOP_S."""
        try:
            async with asyncio.timeout(STOP_S):
                await self._signal(name, signal.SIGTERM)
        except TimeoutError:
            await self.kill(name)

    async def close(self) -> None:
        """Kills all nodes, without draining, and releases the ports."""
        await asyncio.gather(*(self.kill(node.name) for node in self.running))
        self._ports.close()

    async def ready(self, timeout_s: float = START_S) -> str:
        """Waits until all running nodes report the same leader, and returns it. Raises Unavailable,
        with the end of its log if a node has exited."""
        return await self._wait_for_leader(timeout_s, everyone=True)

    async def leader(self, timeout_s: float = START_S) -> str:
        """The leader that a majority of the nodes reports. Raises Unavailable."""
        return await self._wait_for_leader(timeout_s, everyone=False)

    async def status(self, name: str) -> admin_pb2.GetStatusResponse | None:
        """One node's GetStatus response, or None if the call fails."""
        api = self.nodes[name].api
        async with (
            grpc.aio.secure_channel(api, self._credentials, NO_PROXY)
            if self._credentials
            else grpc.aio.insecure_channel(api, NO_PROXY)
        ) as channel:
            try:
                response: admin_pb2.GetStatusResponse = await admin_pb2_grpc.AdminServiceStub(
                    channel
                ).GetStatus(admin_pb2.GetStatusRequest(), timeout=CALL_S)
            except grpc.aio.AioRpcError:
                return None
            return response

    async def _wait_for_leader(self, timeout_s: float, *, everyone: bool) -> str:
        majority = len(self.nodes) // 2 + 1
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    self._check_no_node_exited()
                    needed = len(self.running) if everyone else majority
                    responses = await asyncio.gather(*(self.status(n.name) for n in self.running))
                    leader = _common_leader(
                        [response for response in responses if response], needed
                    )
                    if leader and self.nodes[leader].running:
                        return leader
                    await sleep(POLL_S)
        except TimeoutError:
            raise Unavailable(
                f"the cluster in {self.folder} did not agree on a leader within {timeout_s:g} s; "
                f"see the nodes' logs in that directory"
            ) from None

    def _check_no_node_exited(self) -> None:
        for node in self.nodes.values():
            code = node.process.returncode if node.process else None
            if code is not None and code >= 0:
                log = (self.folder / f"{node.name}.log").read_text(errors="replace")
                last = "\n".join(log.splitlines()[-8:])
                raise Unavailable(
                    f"node {node.name} exited unexpectedly with exit code {code}:\n{last}"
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
    """Starts a program (full path and arguments) that is killed when this process exits.

    It runs in its own session, so Ctrl-C in a terminal reaches only the parent, which controls the
    order of shutdown. Its output is appended to `log`. With `pipe`, only stderr is, and stdout can
    be read. `endpoints` sets COORD_ENDPOINTS, and `variables` adds other environment variables.
    """
    endpoint_variables = {"COORD_ENDPOINTS": ",".join(endpoints)} if endpoints else {}
    with log.open("ab") as errors:
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-ISc", _ENDS_WITH_PARENT, str(os.getpid())),
            *program,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE if pipe else errors,
            stderr=errors,
            start_new_session=True,
            env={**os.environ, **endpoint_variables, **(variables or {})},
        )


def _common_leader(responses: Sequence[admin_pb2.GetStatusResponse], needed: int) -> str | None:
    """The leader that at least `needed` nodes follow in one Raft term."""
    views = [(response.header.raft_term, response.header.leader) for response in responses]
    newest = max(views, default=(0, ""))
    return newest[1] or None if views.count(newest) >= needed else None


def _is_free(port: int) -> bool:
    try:
        bind(LOOPBACK, port, socket.SOCK_STREAM).close()
    except OSError:
        return False
    return True


def _reserve_ports() -> tuple[socket.socket, int]:
    """Reserves a block of free ports until the returned socket is closed. The socket is bound to
    the block's first port, which makes other processes that call this skip the block."""
    blocks = (LAST_PORT - FIRST_PORT) // BLOCK
    start = int(SystemRandomSource().fraction() * blocks)
    for number in range(blocks):
        first = FIRST_PORT + (start + number) % blocks * BLOCK
        reservation = socket.socket()
        try:
            reservation.bind((LOOPBACK, first))
            for port in range(first + 1, first + BLOCK):
                with socket.socket() as probe:
                    probe.bind((LOOPBACK, port))
        except OSError:
            reservation.close()
            continue
        return reservation, first
    raise Unavailable(f"no {BLOCK} free ports in a row between {FIRST_PORT} and {LAST_PORT}")
