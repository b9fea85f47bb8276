"""Three PostgreSQL servers with their agents on this machine, and a cluster that watches them.

Everything is a process of its own, on ports of its own, with its files in one folder.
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

GROUP = "orders"
MEMBERS = ("db-1", "db-2", "db-3")
TIMEOUT_S = 120.0
"""For anything that takes seconds on an idle machine."""
POLL_S = 0.02
MEMORY = "/dev/shm"
"""For those who do not mind to lose the data with the machine, and would rather not wait."""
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


async def until(look: Callable[[], Awaitable[Found]], timeout_s: float = TIMEOUT_S) -> Found:
    """What `look` finds, once it is something."""
    async with asyncio.timeout(timeout_s):
        while True:
            if found := await look():
                return found
            await asyncio.sleep(POLL_S)


class PostgresGroup:
    """`synchronous`: as in agent.toml. Entering waits for a primary and two standbys."""

    agent = AGENT
    first_sql = FIRST_SQL
    members: tuple[str, ...] = MEMBERS

    def __init__(
        self, *, lease: str = "3s", synchronous: str = "off", fsync: bool = True, nodes: int = 3
    ) -> None:
        # Not below a folder that only its owner may enter: servers run as another user.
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
        self._ending = AsyncExitStack()

    def make_cluster(self, settings: str, nodes: int) -> LocalCluster:
        return LocalCluster(self.folder / "nodes", nodes=nodes, settings=settings)

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as ending:
            ending.callback(shutil.rmtree, self.folder, ignore_errors=True)
            await ending.enter_async_context(self.cluster)
            ending.push_async_callback(self._close)
            for name in self.members:
                await self.start(name)
            await self.wait_until_healthy()
            self._ending = ending.pop_all()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._ending.aclose()

    async def start(self, name: str) -> None:
        """Starts the member's agent, which does the rest."""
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

    # ---- looking ----

    async def status(self, name: str) -> dict[str, Any]:
        """What the member's agent says; nothing if there is none."""
        try:
            return await ask(str(self.folder / name / "state/agent.sock"), "status")
        except Unavailable:
            return {}

    async def primary(self, *, other_than: str = "") -> str:
        """Who is primary, once there is one; not `other_than`."""

        async def look() -> str:
            for name in self.members:
                if name != other_than and (await self.status(name)).get("role") == "primary":
                    return name
            return ""

        return await until(look)

    async def wait_until_healthy(self) -> str:
        """Waits until all standbys stream from the primary and may follow it. Returns that one."""

        async def look() -> str:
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
            complete = row == (len(self.members) - 1,) and await self._heirs() == set(self.members)
            return primary if complete else ""

        return await until(look)

    async def _heirs(self) -> set[str]:
        """The primary, and who may follow it."""
        async with grpc.aio.insecure_channel(self.cluster.endpoints[0]) as channel:
            try:
                told = await member_pb2_grpc.MemberServiceStub(channel).Heirs(
                    member_pb2.HeirsRequest(group=GROUP)
                )
            except grpc.aio.AioRpcError:
                return set()
            return set(told.heirs)

    def dsn(self, *names: str, **more: object) -> str:
        """For libpq. Of several servers, the one that takes writes."""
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

    # ---- killing ----

    async def kill_server(self, name: str) -> None:
        """SIGKILL for PostgreSQL's first process. Returns when another one is there."""
        killed = self.server_pid(name)
        os.kill(killed, signal.SIGKILL)

        async def look() -> bool:
            with suppress(OSError, IndexError):
                return self.server_pid(name) != killed
            return False

        await until(look)

    async def kill_agents(self) -> None:
        """SIGKILL for all agents, and nothing else. Returns when others have gone on for them."""
        before = {name: await self.status(name) for name in self.members}
        for state in before.values():
            os.kill(state["agent"], signal.SIGKILL)
        for name in self.members:
            await self.replaced(name, before[name])

    async def replaced(self, name: str, before: dict[str, Any]) -> dict[str, Any]:
        """What the member's next agent says, once it is where the last one was."""

        async def look() -> dict[str, Any]:
            state = await self.status(name)
            other = state.get("agent") not in (None, before["agent"])
            return state if other and state["role"] == before["role"] else {}

        return await until(look)

    async def kill_host(self, name: str) -> None:
        """SIGKILL for everything of a member in one stroke: as if its host had lost its power.
        Nobody is left who could tell."""
        # Stopped first: whoever sees another one die must not get to say so.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in self.family(name):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    async def restart_host(self, name: str) -> None:
        """After `kill_host`."""
        await self.agents[name].wait()
        await self.start(name)

    def family(self, name: str) -> list[int]:
        """The member's processes: its agent's, and all that come from it."""
        agent = self.agents[name].pid
        parents = {}
        for name in os.listdir("/proc"):
            if name.isdigit():
                try:
                    stat = Path(f"/proc/{name}/stat").read_bytes()
                except OSError:
                    continue
                parents[int(name)] = int(stat.rpartition(b")")[2].split()[1])
        family = {agent}
        while more := {pid for pid, parent in parents.items() if parent in family} - family:
            family |= more
        return sorted(family)

    async def switchover(self) -> None:
        """Hands over to whichever standby is best."""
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
    """Starts the three and leaves them running until Ctrl-C."""
    async with PostgresGroup() as group:
        print(json.dumps({"primary": await group.primary(), "dsn": group.dsn()}, indent=2))
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
