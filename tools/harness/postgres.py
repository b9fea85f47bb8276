"""Three PostgreSQL servers with their agents, and a coord cluster, on this machine.

Each is a separate process on its own ports. All files are in one temporary directory.
"""

import asyncio
import json
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

import grpc.aio
import psycopg

from coord.api.v1 import admin_pb2, admin_pb2_grpc, member_pb2, member_pb2_grpc
from coord.client.witness import ask
from coord.daemon.local import LocalCluster, Place, spawn
from coord.errors import Unavailable
from tools.polling import eventually

GROUP = "orders"
MEMBERS = ("db-1", "db-2", "db-3")
TIMEOUT_S = 120.0
"""For steps that take seconds on an idle machine."""
POLL_S = 0.02
MEMORY = "/dev/shm"
"""Data is kept here when fsync is off, which is faster."""
PASSWORD = "only-for-this-example"
FIRST_SQL = "CREATE TABLE payments (id bigint PRIMARY KEY, at timestamptz DEFAULT now());\n"
AGENT = """
[member]
group = "{group}"
id = "{name}"
address = "{address}"

[postgres]
data = "data"
password_file = "password"
first_sql = "first.sql"
listen = "{host}"
synchronous = "{synchronous}"
options = ["shared_buffers=16MB", "fsync={fsync}", "unix_socket_directories="]

[agent]
state = "state"
"""

Found = TypeVar("Found")


async def until(check: Callable[[], Awaitable[Found]], timeout_s: float = TIMEOUT_S) -> Found:
    """`eventually` with the time that database servers need."""
    return await eventually(check, timeout_s=timeout_s, interval_s=POLL_S)


class PostgresGroup:
    """`synchronous` is as in agent.toml. Entering waits for a primary and two standbys."""

    agent = AGENT
    first_sql = FIRST_SQL
    members: tuple[str, ...] = MEMBERS

    def __init__(
        self, *, lease: str = "3s", synchronous: str = "off", fsync: bool = True, nodes: int = 3
    ) -> None:
        # The servers run as another user, who needs access to the whole path.
        memory = None if fsync or not os.path.isdir(MEMORY) else MEMORY
        self.folder = Path(tempfile.mkdtemp(prefix="coord-postgres-", dir=memory))
        self.folder.chmod(0o755)
        group = f'[[group]]\nname = "{GROUP}"\nlease = "{lease}"\nby_progress = true\n'
        self.places = dict.fromkeys(self.members, Place())
        self.cluster = self.make_cluster(group, nodes)
        self.ports = dict(zip(self.members, self.cluster.spare_ports, strict=False))
        self.free_port = self.cluster.spare_ports[len(MEMBERS)]
        self.agents: dict[str, asyncio.subprocess.Process] = {}
        self._synchronous = synchronous
        self._fsync = "on" if fsync else "off"
        self._stack = AsyncExitStack()

    def make_cluster(self, settings: str, nodes: int) -> LocalCluster:
        return LocalCluster(self.folder / "nodes", nodes=nodes, settings=settings)

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            stack.callback(shutil.rmtree, self.folder, ignore_errors=True)
            await stack.enter_async_context(self.cluster)
            stack.push_async_callback(self._close)
            for name in self.members:
                await self.start(name)
            await self.wait_until_healthy()
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._stack.aclose()

    async def start(self, name: str) -> None:
        """Start the member's agent, which initializes and starts its server."""
        home = self.folder / name
        home.mkdir(exist_ok=True)
        (home / "password").write_text(PASSWORD)
        (home / "first.sql").write_text(self.first_sql)
        (home / "agent.toml").write_text(
            self.agent.format(
                group=GROUP,
                name=name,
                address=f"{self.places[name].address}:{self.ports[name]}",
                host=self.places[name].address,
                home=home,
                synchronous=self._synchronous,
                fsync=self._fsync,
            )
        )
        self.agents[name] = await spawn(
            *self.places[name].enter,
            *(sys.executable, "-m", "coord.agent.main", "--config", str(home / "agent.toml")),
            log=home / "log",
            endpoints=self.cluster.endpoints,
        )

    # ---- status ----

    async def status(self, name: str) -> dict[str, Any]:
        """Return the status of the member's agent, or {} if it does not answer."""
        try:
            return await ask(str(self.folder / name / "state/agent.sock"), "status")
        except Unavailable:
            return {}

    async def primary(self, *, other_than: str = "") -> str:
        """Wait for a primary, and return its name."""

        async def check() -> str:
            for name in self.members:
                if name != other_than and (await self.status(name)).get("role") == "primary":
                    return name
            return ""

        return await until(check)

    async def wait_until_healthy(self) -> str:
        """Wait until all standbys stream and are promotable, and return the primary."""

        async def check() -> str:
            primary = await self.primary()
            try:
                async with await self.connect(primary) as server:
                    cursor = await server.execute(
                        "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' "
                        "AND application_name LIKE 'coord%%' AND (sync_state = 'sync' OR %s)",
                        (self._synchronous == "off",),
                    )
                    row = await cursor.fetchone()
            except psycopg.Error:
                return ""
            complete = row == (len(self.members) - 1,) and await self._get_promotable() == set(
                self.members
            )
            return primary if complete else ""

        return await until(check)

    async def _get_promotable(self) -> set[str]:
        """Return the primary and its promotable standbys, which the API calls heirs."""
        async with grpc.aio.insecure_channel(self.cluster.endpoints[0]) as channel:
            try:
                reply = await member_pb2_grpc.MemberServiceStub(channel).Heirs(
                    member_pb2.HeirsRequest(group=GROUP)
                )
            except grpc.aio.AioRpcError:
                return set()
            return set(reply.heirs)

    def dsn(self, *names: str, **more: object) -> str:
        """Return a libpq DSN. With several servers, it selects the writable one."""
        names = names or self.members
        settings = {
            "host": ",".join(self.places[name].address for name in names),
            "port": ",".join(str(self.ports[name]) for name in names),
            "user": "coord",
            "password": PASSWORD,
            "dbname": "postgres",
            "connect_timeout": 2,
            **({"target_session_attrs": "read-write"} if len(names) > 1 else {}),
            **more,
        }
        return " ".join(f"{name}={value}" for name, value in settings.items())

    async def connect(self, *names: str) -> psycopg.AsyncConnection[Any]:
        return await psycopg.AsyncConnection.connect(self.dsn(*names), autocommit=True)

    def server_pid(self, name: str) -> int:
        return int((self.folder / name / "data/postmaster.pid").read_text().split()[0])

    # ---- faults ----

    async def kill_server(self, name: str) -> None:
        """Send SIGKILL to the postmaster, and wait until a new one runs."""
        killed = self.server_pid(name)
        os.kill(killed, signal.SIGKILL)

        async def check() -> bool:
            with suppress(OSError, IndexError):
                return self.server_pid(name) != killed
            return False

        await until(check)

    async def kill_agents(self) -> None:
        """Send SIGKILL to the agents only, and wait until new ones have taken over."""
        before = {name: await self.status(name) for name in self.members}
        for state in before.values():
            os.kill(state["agent"], signal.SIGKILL)
        for name in self.members:
            await self.replaced(name, before[name])

    async def replaced(self, name: str, before: dict[str, Any]) -> dict[str, Any]:
        """Wait until a new agent has the role that the old one had, and return its status."""

        async def check() -> dict[str, Any]:
            state = await self.status(name)
            other = state.get("agent") not in (None, before["agent"])
            return state if other and state["role"] == before["role"] else {}

        return await until(check)

    async def kill_host(self, name: str) -> None:
        """Kill all of a member's processes at once, as a power cut does. None can report it."""
        # Stop them all first, so that none can report the death of another.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in self.list_pids(name):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    async def restart_host(self, name: str) -> None:
        """Start the member again after `kill_host`."""
        await self.agents[name].wait()
        await self.start(name)

    def list_pids(self, name: str) -> list[int]:
        """Return the PIDs of the member's agent and all its descendants."""
        agent = self.agents[name].pid
        parents = {}
        for name in os.listdir("/proc"):
            if name.isdigit():
                try:
                    stat = Path(f"/proc/{name}/stat").read_bytes()
                except OSError:
                    continue
                parents[int(name)] = int(stat.rpartition(b")")[2].split()[1])
        pids = {agent}
        while more := {pid for pid, parent in parents.items() if parent in pids} - pids:
            pids |= more
        return sorted(pids)

    async def switchover(self) -> None:
        """Switch over to the best standby."""
        async with grpc.aio.insecure_channel(self.cluster.endpoints[0]) as channel:
            await admin_pb2_grpc.AdminServiceStub(channel).Switchover(
                admin_pb2.SwitchoverRequest(group=GROUP)
            )

    async def _close(self) -> None:
        for agent in self.agents.values():
            if agent.returncode is None:
                agent.terminate()
        for agent in self.agents.values():
            await agent.wait()

    def log(self, name: str) -> str:
        return (self.folder / name / "log").read_text(errors="replace")


async def main() -> None:
    """Run a group until Ctrl-C."""
    async with PostgresGroup() as group:
        print(json.dumps({"primary": await group.primary(), "dsn": group.dsn()}, indent=2))
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
