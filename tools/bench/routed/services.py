"""Three members behind a proxy: an SDK service, a database under the agent, or Patroni."""

import asyncio
import os
import select
import signal
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import grpc.aio
import psycopg

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import LOOPBACK, LocalCluster, Place, spawn
from coord.errors import Unavailable
from coord.system.descriptors import pidfd_open
from tools.bench.cases.postgres import LEASE_S, CoordGroup
from tools.bench.routed.connections import (
    FAILURES,
    TABLE,
    Connection,
    GrpcConnection,
    HttpConnection,
    MysqlConnection,
    PostgresConnection,
)
from tools.bench.routed.hosts import address_of
from tools.bench.systems.patroni import cluster as patroni
from tools.harness.group import MEMBERS, PASSWORD
from tools.harness.haproxy import HAPROXY
from tools.harness.mysql import MariaDbGroup, MysqlGroup
from tools.harness.processes import COORDCTL, running, with_descendants
from tools.harness.servers import GROUP, Tables, bin_dir
from tools.polling import eventually

PLACES = {name: Place(address_of(number)) for number, name in enumerate(MEMBERS)}
SYNCHRONOUS = "strict"
"""What `coordctl service add` generates for three hosts."""


class Service(ABC):
    lease_s = LEASE_S
    interval_s = LEASE_S / 3
    """The longest interval of its heartbeats and checks."""
    new_every: int
    """One request in this many opens a connection of its own."""
    folder: Path
    port: int
    """The proxy's."""

    @abstractmethod
    async def start(self, stack: AsyncExitStack) -> None: ...

    @abstractmethod
    def connect(self, port: int) -> Connection: ...

    @abstractmethod
    async def wait_until_healthy(self) -> str:
        """Wait for a primary and two standbys, and return the primary."""

    @abstractmethod
    async def switchover(self) -> None: ...

    @abstractmethod
    def pid(self, name: str) -> int:
        """The process that serves the requests."""

    @abstractmethod
    async def kill_host(self, name: str) -> None: ...

    @abstractmethod
    async def restart(self, name: str) -> None:
        """Start what does not come back by itself."""

    @abstractmethod
    async def executed(self) -> list[int]:
        """The number of each request, as often as it was executed."""

    def crash(self, name: str) -> None:
        """Return as soon as the process and its descendants have exited. PostgreSQL's backends go
        on taking requests until they notice that their parent is gone."""
        main = self.pid(name)
        with ExitStack() as stack:
            processes = []
            for pid in with_descendants([main]):
                with suppress(ProcessLookupError):
                    processes.append(stack.enter_context(open(pidfd_open(pid))))
            os.kill(main, signal.SIGKILL)
            for process in processes:
                exit_event = select.poll()
                exit_event.register(process)
                exit_event.poll()

    async def start_proxy(
        self, stack: AsyncExitStack, port: int, *command: str, endpoints: Sequence[str] = ()
    ) -> None:
        """Return when a request through the proxy has succeeded."""

        def call() -> bool:
            with closing(self.connect(port)) as connection:
                connection.call(-1, 0)
            return True

        log = self.folder / "proxy.log"
        proxy = running(*command, log=log, port=port, endpoints=endpoints)
        await stack.enter_async_context(proxy)
        await eventually(call, interval_s=0.2, ignoring=FAILURES)


class CoordService(Service):
    protocol: str
    _cluster: LocalCluster

    @abstractmethod
    def address(self, name: str) -> str: ...

    @property
    def spare_ports(self) -> Sequence[int]:
        return self._cluster.spare_ports[-3:]

    def state(self, port: int) -> Path:
        return self.folder / f"router-{port}"

    async def start_router(self, stack: AsyncExitStack, port: int, *options: str) -> None:
        options += ("--listen", f"{LOOPBACK}:{port}", "--state", str(self.state(port)))
        command = (*COORDCTL, "router", GROUP, "--protocol", self.protocol, *options)
        await self.start_proxy(stack, port, *command, endpoints=self._cluster.endpoints)


class HttpService(CoordService):
    protocol = "http"
    new_every = 2

    async def start(self, stack: AsyncExitStack) -> None:
        self.folder = Path(stack.enter_context(TemporaryDirectory(prefix="coord-callers-")))
        settings = f'[[group]]\nname = "{GROUP}"\nlease = "{self.lease_s}s"\n'
        self._cluster = LocalCluster(self.folder / "nodes", settings=settings)
        await stack.enter_async_context(self._cluster)
        self.port, self.member_port = self._cluster.spare_ports[:2]
        self._members: dict[str, asyncio.subprocess.Process] = {}
        for name in MEMBERS:
            await self.restart(name)
            stack.push_async_callback(self.kill_host, name)
        await self.wait_until_healthy()
        await self.start_router(stack, self.port)

    def address(self, name: str) -> str:
        return f"{PLACES[name].address}:{self.member_port}"

    def connect(self, port: int) -> Connection:
        return HttpConnection(f"{LOOPBACK}:{port}")

    async def wait_until_healthy(self) -> str:
        async with coord.Client(self._cluster.endpoints) as client:

            async def check() -> str:
                roles = {one.member: one.role for one in await client.members(GROUP)}
                complete = sorted(map(str, roles.values())) == ["primary", "standby", "standby"]
                return min(roles, key=lambda name: str(roles[name])) if complete else ""

            return await eventually(check, interval_s=0.2, ignoring=(coord.errors.NotFound,))

    async def switchover(self) -> None:
        async with grpc.aio.insecure_channel(self._cluster.endpoints[0]) as channel:
            stub = admin_pb2_grpc.AdminServiceStub(channel)
            await stub.Switchover(admin_pb2.SwitchoverRequest(group=GROUP))

    def pid(self, name: str) -> int:
        return self._members[name].pid

    async def kill_host(self, name: str) -> None:
        if self._members[name].returncode is None:
            self._members[name].kill()
        await self._members[name].wait()

    async def restart(self, name: str) -> None:
        self._members[name] = await spawn(
            *(sys.executable, "-m", "tools.bench.routed.member", self.protocol, GROUP, name),
            *(PLACES[name].address, str(self.member_port), str(self.folder / "executed")),
            log=self.folder / f"{name}.log",
            endpoints=self._cluster.endpoints,
        )

    async def executed(self) -> list[int]:
        return list(map(int, (self.folder / "executed").read_text().split()))


class GrpcService(HttpService):
    protocol = "grpc"
    new_every = 10

    def connect(self, port: int) -> Connection:
        return GrpcConnection(f"{LOOPBACK}:{port}")


class Database(Service):
    new_every = 10
    """A login with SCRAM takes several milliseconds of CPU time."""
    group: CoordGroup | MariaDbGroup | patroni.PatroniGroup
    sessions = True
    """Whether each caller has its own connection to the server."""
    _killed = ""

    async def start_servers(self, stack: AsyncExitStack) -> None:
        self.group.places = PLACES
        self.folder, self.port = self.group.folder, self.group.free_port
        await stack.enter_async_context(self.group)

    def address(self, name: str) -> str:
        return f"{PLACES[name].address}:{self.group.ports[name]}"

    async def wait_until_healthy(self) -> str:
        return await self.group.wait_until_healthy()

    async def switchover(self) -> None:
        await self.group.switchover()

    def pid(self, name: str) -> int:
        return self.group.server_pid(name)

    async def kill_host(self, name: str) -> None:
        await self.group.kill_host(name)
        self._killed = name

    async def restart(self, name: str) -> None:
        if self._killed:
            self._killed = ""
            await self.group.restart_host(name)


def postgres_dsn(port: int) -> str:
    return f"host={LOOPBACK} port={port} user=caller password={PASSWORD} dbname=postgres"


class Postgres(Database):
    group: CoordGroup | patroni.PatroniGroup

    async def start_servers(self, stack: AsyncExitStack) -> None:
        await super().start_servers(stack)
        async with await psycopg.AsyncConnection.connect(self.group.dsn()) as server:
            await server.execute(";".join(TABLE))
            await server.execute(f"CREATE USER caller PASSWORD '{PASSWORD}'")
            await server.execute("GRANT ALL ON requests TO caller")

    def connect(self, port: int) -> Connection:
        # PgBouncer 1.18 does not support prepared statements.
        return PostgresConnection.open(postgres_dsn(port), prepare=self.sessions)

    async def executed(self) -> list[int]:
        async with await psycopg.AsyncConnection.connect(self.group.dsn()) as server:
            cursor = await server.execute("SELECT number FROM requests")
            return [number for (number,) in await cursor.fetchall()]


class PostgresService(Postgres, CoordService):
    protocol = "postgres"

    async def start(self, stack: AsyncExitStack) -> None:
        self.group = group = CoordGroup(lease=f"{self.lease_s}s", synchronous=SYNCHRONOUS)
        self._cluster = group.cluster
        await self.start_servers(stack)
        await self.start_router(stack, self.port)


class PooledPostgresService(PostgresService):
    sessions = False

    async def start(self, stack: AsyncExitStack) -> None:
        self.group = group = CoordGroup(lease=f"{self.lease_s}s", synchronous=SYNCHRONOUS)
        self._cluster = group.cluster
        await self.start_servers(stack)
        self.auth_file = self.folder / "users.txt"
        async with await psycopg.AsyncConnection.connect(group.dsn()) as server:
            cursor = await server.execute("SELECT passwd FROM pg_shadow WHERE usename = 'caller'")
            [(secret,)] = await cursor.fetchall()
        self.auth_file.write_text(f'"caller" "{secret}"\n')
        await self.start_router(stack, self.port, "--auth-file", str(self.auth_file))


class RoutedMariaDbGroup(MariaDbGroup):
    first_sql = f"""CREATE DATABASE shop;
USE shop;
{TABLE[0]};
{TABLE[1]};
CREATE USER caller IDENTIFIED BY '{PASSWORD}';
GRANT ALL ON shop.* TO caller;
"""

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        if self.database == "mariadb":
            tables["mariadb"]["routers"] = [LOOPBACK]
            # Otherwise the standbys need more syncs for this load than one shared disk may have.
            tables["mariadb"]["sync_relay_log"] = False
        return tables

    def make_cluster(self, settings: str, nodes: int) -> LocalCluster:
        """With the timeout that `coordctl service add` generates."""
        return super().make_cluster(f'{settings}release_timeout = "1m"\n', nodes)

    async def primary(self, *, other_than: str = "") -> str:
        """Slows down `wait_until_healthy`, whose logins would take CPU from the callers."""
        await asyncio.sleep(0.2)
        return await super().primary(other_than=other_than)


class RoutedMysqlGroup(RoutedMariaDbGroup, MysqlGroup):
    pass


class MariaDbService(Database, CoordService):
    protocol = "mysql"
    group: MariaDbGroup
    group_type = RoutedMariaDbGroup

    async def start(self, stack: AsyncExitStack) -> None:
        self.group = self.group_type(lease=f"{self.lease_s}s", synchronous=SYNCHRONOUS)
        self._cluster = self.group.cluster
        await self.start_servers(stack)
        await self.start_router(stack, self.port)

    def connect(self, port: int) -> Connection:
        return MysqlConnection.open(LOOPBACK, port, PASSWORD)

    async def executed(self) -> list[int]:
        rows = self.group.query(await self.group.primary(), "SELECT number FROM shop.requests")
        return [int(str(number)) for (number,) in rows]


class MysqlService(MariaDbService):
    group_type = RoutedMysqlGroup


class PatroniService(Postgres):
    settings, checks = patroni.DEFAULTS, patroni.EXAMPLE_CHECKS
    lease_s, interval_s = settings["ttl"], settings["loop_wait"]

    async def start(self, stack: AsyncExitStack) -> None:
        if (programs := bin_dir("postgres")) is None:
            raise Unavailable("PostgreSQL's server is not installed")
        self.group = group = patroni.PatroniGroup(programs, self.settings)
        await self.start_servers(stack)
        config = self.folder / "haproxy.cfg"
        config.write_text(group.haproxy_config(self.checks))
        await self.start_proxy(stack, self.port, HAPROXY, "-db", "-f", str(config))


class TunedPatroniService(PatroniService):
    settings, checks = patroni.SHORTEST, patroni.SHORT_CHECKS
    lease_s, interval_s = settings["ttl"], settings["loop_wait"]
