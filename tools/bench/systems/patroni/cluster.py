"""Three PostgreSQL servers under Patroni and etcd, to compare with coord's PostgreSQL driver."""

import asyncio
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import psycopg

from coord.daemon.local import LOOPBACK, Place, spawn
from coord.errors import Unavailable
from tools.bench.programs import PEERS
from tools.bench.systems import base
from tools.bench.systems.etcd.cluster import Etcd

VENV = PEERS / "patroni"
MEMBERS = ("db-1", "db-2", "db-3")
PASSWORD = "only-for-this-measurement"
DEFAULTS = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
TUNED = {"ttl": 20, "loop_wait": 1, "retry_timeout": 9}
"""The shortest loop_wait and ttl: Patroni raises a shorter ttl to 20. The retry_timeout is the
longest that loop_wait + 2 * retry_timeout <= ttl allows."""
SHORTEST = TUNED | {"retry_timeout": 3}
"""The minimum of each setting, according to Patroni's manual."""
EXAMPLE_CHECKS = "inter 3s fall 3 rise 2"
SHORT_CHECKS = "inter 100ms fall 1 rise 1"
"""HAProxy accepts 1 ms, but each check makes Patroni query its server."""
TIMEOUT_S = 180.0
Server = tuple[str, int, int]
"""A host, the port of PostgreSQL, and that of Patroni's REST API."""


def install() -> None:
    """Install Patroni from PyPI into its own virtual environment, and install etcd."""
    if not (VENV / "bin/patroni").exists():
        # Under root, Patroni runs as another user, who may have no access to root's Python.
        python = "/usr/bin/python3" if os.geteuid() == 0 else sys.executable
        subprocess.run((python, "-m", "venv", "--without-pip", VENV), check=True)
        pip = (sys.executable, "-m", "pip", "--quiet", "--python", VENV / "bin/python")
        arguments = ("install", "patroni[etcd3,psycopg3]")
        subprocess.run((*pip, *arguments), check=True, stdout=sys.stderr)
    base.install([Etcd])


def build_config(
    name: str,
    server: Server,
    home: Path,
    programs: Path,
    etcd: Sequence[str],
    settings: Mapping[str, object],
) -> dict[str, Any]:
    host, port, rest_port = server
    address, rest = f"{host}:{port}", f"{host}:{rest_port}"
    account = {"username": "coord", "password": PASSWORD}
    access = "all 127.0.0.1/32 scram-sha-256"
    return {
        "scope": "orders",
        "name": name,
        "restapi": {"listen": rest, "connect_address": rest},
        "etcd3": {"hosts": etcd},
        "bootstrap": {
            "dcs": {**settings, "postgresql": {"use_pg_rewind": True, "use_slots": True}},
            "initdb": [{"encoding": "UTF8"}, "data-checksums"],
        },
        "postgresql": {
            "listen": address,
            "connect_address": address,
            "data_dir": str(home / "data"),
            "pgpass": str(home / "pgpass"),
            "bin_dir": str(programs),
            "authentication": {"superuser": account, "replication": account},
            "pg_hba": [f"host all {access}", f"host replication {access}"],
            "parameters": {"shared_buffers": "16MB", "unix_socket_directories": ""},
        },
    }


def build_haproxy_config(listen: str, servers: Mapping[str, Server], checks: str) -> str:
    """Return a proxy with the settings of the example that Patroni ships."""
    lines = [
        *("global", "maxconn 100", "listen primary", "mode tcp", "retries 2"),
        *("timeout client 30m", "timeout server 30m", "timeout connect 4s", "timeout check 5s"),
        *(f"bind {listen}", "option httpchk", "http-check expect status 200"),
        f"default-server {checks} on-marked-down shutdown-sessions maxconn 100",
    ]
    for name, (host, port, rest_port) in servers.items():
        lines.append(f"server {name} {host}:{port} check port {rest_port}")
    return "\n".join([*lines, ""])


class PatroniGroup:
    """Three Patroni instances on a three-node etcd. Entering waits until both standbys stream."""

    def __init__(self, programs: Path, settings: Mapping[str, object]) -> None:
        self._programs, self._settings = programs, settings
        self.folder = Path(tempfile.mkdtemp(prefix="coord-patroni-"))
        self.folder.chmod(0o755)
        self.cluster = Etcd(self.folder / "etcd", Etcd.default_timing)
        numbers = iter(self.cluster.spare_ports)
        self.ports = {name: next(numbers) for name in MEMBERS}
        self.rest_ports = {name: next(numbers) for name in MEMBERS}
        self.free_port = next(numbers)
        self.places = dict.fromkeys(MEMBERS, Place())
        self.processes: dict[str, asyncio.subprocess.Process] = {}

    async def __aenter__(self) -> Self:
        try:
            await self.cluster.__aenter__()
            for name in MEMBERS:
                await self.start(name)
            await self.wait_until_healthy()
        except BaseException:
            await self._close()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._close()

    async def start(self, name: str) -> None:
        home = self.folder / name
        home.mkdir(exist_ok=True)
        owner = pwd.getpwnam("postgres") if os.geteuid() == 0 else None
        if owner:
            os.chown(home, owner.pw_uid, owner.pw_gid)
        config = home / "patroni.json"
        config.write_text(json.dumps(self._config(name, home)))
        account = ("--reuid", "postgres", "--regid", "postgres", "--init-groups")
        as_postgres = (shutil.which("setpriv") or "", *account, "--pdeathsig", "clear", "--")
        self.processes[name] = await spawn(
            *(as_postgres if owner else ()),
            *(str(VENV / "bin/patroni"), str(config)),
            log=self.folder / f"{name}.log",
        )

    def _config(self, name: str, home: Path) -> dict[str, Any]:
        etcd = self.cluster.endpoints
        return build_config(name, self._server(name), home, self._programs, etcd, self._settings)

    def _server(self, name: str) -> Server:
        return self.places[name].address, self.ports[name], self.rest_ports[name]

    def dsn(self, *names: str) -> str:
        names = names or MEMBERS
        hosts = (self.places[name].address for name in names)
        ports = (str(self.ports[name]) for name in names)
        read_write = "" if len(names) == 1 else " target_session_attrs=read-write"
        return (
            f"host={','.join(hosts)} port={','.join(ports)} user=coord password={PASSWORD} "
            f"dbname=postgres connect_timeout=2{read_write}"
        )

    async def wait_until_healthy(self) -> str:
        """Wait until two standbys stream from the primary, and return its name."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                for name in MEMBERS:
                    if self.processes[name].returncode:
                        log_tail = (self.folder / f"{name}.log").read_text()[-500:]
                        raise Unavailable(f"Patroni exited unexpectedly: {log_tail}")
                    with suppress(psycopg.Error):
                        async with await psycopg.AsyncConnection.connect(self.dsn(name)) as server:
                            cursor = await server.execute(
                                "SELECT count(*) FROM pg_stat_replication "
                                "WHERE state = 'streaming' AND application_name LIKE 'db-%'"
                            )
                            if await cursor.fetchone() == (2,):
                                return name
                await asyncio.sleep(1)

    async def switchover(self) -> None:
        """Switch over to the standby that Patroni chooses."""
        name = await self.wait_until_healthy()
        url = f"http://{self.places[name].address}:{self.rest_ports[name]}/switchover"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        body = json.dumps({"leader": name}).encode()
        (await asyncio.to_thread(opener.open, url, body, TIMEOUT_S)).close()

    def haproxy_config(self, checks: str) -> str:
        servers = {name: self._server(name) for name in MEMBERS}
        return build_haproxy_config(f"{LOOPBACK}:{self.free_port}", servers, checks)

    def server_pid(self, name: str) -> int:
        return int((self.folder / name / "data/postmaster.pid").read_text().split()[0])

    async def kill_server(self, name: str) -> None:
        os.kill(self.server_pid(name), signal.SIGKILL)

    async def kill_host(self, name: str) -> None:
        """Send SIGKILL to Patroni and its server together."""
        self.processes[name].kill()
        os.kill(self.server_pid(name), signal.SIGKILL)

    async def restart_host(self, name: str) -> None:
        await self.processes[name].wait()
        await self.start(name)

    async def _close(self) -> None:
        for process in self.processes.values():
            if process.returncode is None:
                process.terminate()
        for process in self.processes.values():
            await process.wait()
        await self.cluster.close()
        shutil.rmtree(self.folder, ignore_errors=True)
