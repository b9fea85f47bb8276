"""PostgreSQL servers as they run before coord adopts them: by hand, on Debian, under Patroni."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGINT

from coord.agent.databases.postgres.config.binaries import binary_version, installed
from coord.daemon.local import LOOPBACK
from tools.harness.databases import TIMEOUT_S, Cluster, Host, Process, wait_for

PATRONI_PYTHON = Path(sys.prefix, "patroni/bin/python")
"""Installed by scripts/long/test-database-matrix."""


def append(file: Path, *lines: str) -> None:
    with file.open("a") as output:
        output.writelines(f"{line}\n" for line in lines)


def oldest_programs(cluster: Cluster) -> Path:
    """Those from which a test can upgrade to the cluster's.

    They have the same distributor. Another's may be of a later minor release, with catalog entries
    that the newer major version does not know yet: 18.6 rejects the `pg_attver` of 17.12.
    """
    folders = [server.parent for server in cluster.bin.parent.parent.glob("*/bin/postgres")]
    return min(folders, key=lambda folder: binary_version(folder / "postgres") or 0)


def pg_upgrade(host: Host, old_programs: Path, old_data: Path, *options: str) -> None:
    cluster, port = host.cluster, str(host.port)
    try:
        cluster.tool(
            *("env", "-C", host.home, f"PGPASSWORD={cluster.password}", cluster.bin / "pg_upgrade"),
            *("-N", "-b", old_programs, "-d", old_data, "-D", host.data, "-U", "coord"),
            *("-p", port, "-P", port, "-o", "-c synchronous_standby_names=", *options),
        )
    except AssertionError as error:
        for log in host.data.glob("pg_upgrade_output.d/*/log/*"):
            if str(log) in str(error):
                error.add_note(log.read_text()[-2000:])
        raise


def _initdb_options(host: Host) -> tuple[str, ...]:
    host.configure()
    return ("-N", "-k", "-A", "scram-sha-256", f"--pwfile={host.home / 'password'}", "-U", "coord")


def initdb(host: Host, *lines: str, binaries: Path | None = None) -> None:
    """Create a SQL_ASCII database, and add the lines to its postgresql.conf."""
    program = (binaries or host.cluster.bin) / "initdb"
    host.cluster.tool(program, *_initdb_options(host), "--locale=C", "-D", host.data)
    append(host.data / "postgresql.conf", *lines)


def create_debian_cluster(host: Host) -> Path:
    """Run pg_createcluster with a private /etc/postgresql. Return the configuration directory."""
    root, version = host.cluster.mkdir(f"{host.name}-etc"), str(max(installed()))
    host.env["PG_CLUSTER_CONF_ROOT"] = str(root)
    host.cluster.tool(
        *("env", f"PG_CLUSTER_CONF_ROOT={root}", "pg_createcluster", version, "orders"),
        *("-d", host.data, "-s", host.home, "-l", host.home / "log", "-p", str(host.port)),
        *("--no-status", "--", *_initdb_options(host)),
    )
    return root / version / "orders"


def base_backup(standby: Host, primary: Host, slot: str) -> None:
    cluster = primary.cluster
    source = f"postgresql://coord:{cluster.password}@{primary.address}"
    options = ("-R", "-N", "-c", "fast", "-C", "-S", slot)
    cluster.tool(cluster.bin / "pg_basebackup", "-d", source, "-D", standby.data, *options)


@contextmanager
def running(host: Host) -> Iterator[None]:
    """Run the host's server without an agent."""
    cluster = host.cluster
    server = cluster.spawn(
        f"{host.name}-unmanaged",
        *cluster.as_account,
        *(cluster.bin / "postgres", "-D", host.data, "-F"),
        *("-h", LOOPBACK, "-p", str(host.port), "-k", ""),
    )
    wait_for(lambda: host.value("SELECT 1"), f"{host} starts without an agent")
    yield
    server.send_signal(SIGINT)
    server.wait(TIMEOUT_S)


class Patroni:
    """Patroni on all hosts, with its built-in Raft store. Servers are stopped on exit."""

    def __init__(self, cluster: Cluster, dynamic: dict[str, object]) -> None:
        self._cluster = cluster
        self._unmanaged = set(cluster.hosts)
        self._raft = {host: f"{LOOPBACK}:{cluster.free_port()}" for host in cluster.hosts}
        self._processes = [self._start(host, dynamic) for host in cluster.hosts]

    def __enter__(self) -> "Patroni":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        for host in list(self._unmanaged):
            if (host.data / "postmaster.pid").exists():
                self.stop_server(host)

    def _start(self, host: Host, dynamic: dict[str, object]) -> Process:
        cluster = self._cluster
        rest = f"{LOOPBACK}:{cluster.free_port()}"
        account = {"username": "coord", "password": cluster.password}
        config = {
            "scope": "orders",
            "name": host.name,
            "restapi": {"listen": rest, "connect_address": rest},
            "raft": {
                "data_dir": str(host.home),
                "self_addr": self._raft[host],
                "partner_addrs": [self._raft[one] for one in cluster.hosts if one is not host],
            },
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {"loop_wait": 1, **dynamic}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": host.address,
                "connect_address": host.address,
                "data_dir": str(host.data),
                "bin_dir": str(cluster.bin),
                "pgpass": str(host.home / "pgpass"),
                "authentication": {"superuser": account, "replication": account},
                "pg_hba": [f"host all,replication all {LOOPBACK}/32 scram-sha-256"],
                "basebackup": {"checkpoint": "fast"},
                "parameters": {"shared_buffers": "16MB", "unix_socket_directories": ""},
            },
        }
        (host.home / "patroni.json").write_text(json.dumps(config))
        command = (PATRONI_PYTHON, "-m", "patroni", host.home / "patroni.json")
        return cluster.spawn(f"{host.name}-patroni", *cluster.as_account, *command)

    def pause(self) -> None:
        patronictl = (PATRONI_PYTHON, "-c", "from patroni.ctl import ctl; ctl()")
        config = self._cluster.a.home / "patroni.json"
        self._cluster.tool(*patronictl, "-c", config, "pause", "--wait")

    def stop(self) -> None:
        """After `pause`, this leaves the servers running."""
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            process.wait(TIMEOUT_S)

    def stop_server(self, host: Host) -> None:
        self._unmanaged.discard(host)
        self._cluster.tool(self._cluster.bin / "pg_ctl", "-D", host.data, "stop", "-m", "fast")
