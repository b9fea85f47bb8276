"""Installs each of the compared systems on the hosts."""

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from coord.config.certs import create_authority, issue
from coord.deployment.model import Unit
from coord.errors import Unavailable
from tools.bench.availability.databases import Database, MariaDb, Postgres
from tools.bench.availability.deployment import (
    DriverSettings,
    DriverTarget,
    connection_settings,
    driver_settings,
    load,
)
from tools.bench.availability.hosts import Host
from tools.bench.programs import ROOT
from tools.bench.routed.connections import FAILURES
from tools.bench.systems.etcd.install import find_newest
from tools.bench.systems.patroni import cluster as patroni
from tools.chaos.network import run
from tools.harness.haproxy import HAPROXY
from tools.harness.servers import GROUP, bin_dir
from tools.polling import wait_for

PROGRAMS = Path(sys.executable).parent
COORDCTL = str(PROGRAMS / "coordctl")
RELEASE_VARIABLES = ("PYTHONPATH", "PYTHONSAFEPATH")
"""They select an earlier release."""
PROXY_PORT, REST_PORT = 6432, 8008
JOIN_S = 120
USER, HOME = "database", "/var/lib/database"
"""For the servers that coord does not manage."""
DATA, CERT, KEY = f"{HOME}/data", "/etc/database.crt", "/etc/database.key"
POSTGRES_OPTIONS = {
    "ssl": "on",
    "ssl_cert_file": CERT,
    "ssl_key_file": KEY,
    "unix_socket_directories": HOME,
}
POSTGRES_ACCESS = ["local all all trust", "hostssl all,replication all all scram-sha-256"]
POSTGRES_SQL = f"""CREATE USER {GROUP} PASSWORD '{patroni.PASSWORD}';
CREATE DATABASE {GROUP} OWNER {GROUP};
"""
MARIADB_SQL = f"""CREATE DATABASE IF NOT EXISTS {GROUP};
GRANT ALL ON {GROUP}.* TO {GROUP} IDENTIFIED BY '{patroni.PASSWORD}';
"""
MARIADB_LOG = ("--log-bin=single-bin", "--sync-binlog=1", "--binlog-format=ROW")
"""A replicated server must write each commit to this log too."""
KERNEL_SETTINGS = ("keepalive_time=10", "keepalive_intvl=2", "keepalive_probes=5", "retries2=6")
"""For the application's network namespace: what PyMySQL's note advises with a single address."""
PATRONI_SETTINGS = {
    "failsafe_mode": True,
    "synchronous_mode": "quorum",
    "synchronous_mode_strict": True,
}
"""Commits are as durable as coord's, and the primary stays while etcd cannot write."""


def start_coord(
    groups: Mapping[str, str], hosts: Sequence[Host], folder: Path, lease: str = ""
) -> Path:
    """Generate the README's installation with a database of the given kind for each group, and
    start the units that `deploy` would. Return the cluster's directory."""
    directory = folder / "shop"
    run("env", "-C", str(folder), COORDCTL, "init", "shop", *(host.address for host in hosts))
    for number, (group, kind) in enumerate(groups.items()):
        options = [f"--database={kind}", f"--router={PROXY_PORT + number}"]
        options += [f"--port={Postgres.port + number}"] if number else []
        run("env", "-C", str(directory), COORDCTL, "service", "add", group, *options)
    if lease:
        config = directory / "cluster.toml"
        config.write_text(config.read_text().replace("[[group]]", f'[[group]]\nlease = "{lease}"'))
    for host, planned in zip(hosts, load(directory).hosts, strict=True):
        for unit in planned.units:
            _start_unit(host, unit)
    return directory


def read_access(directory: Path, group: str) -> tuple[dict[str, DriverSettings], str]:
    """Return the settings that coord prints for the group's application, and its password."""
    password = (directory / "services" / group / "app-password").read_text().strip()
    return connection_settings(load(directory), group), password


def install_coord(
    database: type[Database],
    hosts: Sequence[Host],
    folder: Path,
    *,
    lease: str = "",
    own_router: bool = False,
) -> Database:
    """With `own_router`, the application connects to a router on its own host."""
    directory = start_coord({GROUP: database.kind}, hosts, folder, lease)
    printed, password = read_access(directory, GROUP)
    if own_router:
        protocol = "mysql" if database is MariaDb else "postgres"
        listen = f"127.0.0.1:{PROXY_PORT}"
        router = [COORDCTL, "router", GROUP, f"--protocol={protocol}", f"--listen={listen}"]
        router.append(f"--state={folder / 'router'}")
        with (folder / "router.log").open("ab") as log:
            subprocess.Popen(router, cwd=directory, stdout=log, stderr=log, start_new_session=True)
        listed = ",".join(f"{host.address}:{PROXY_PORT}" for host in hosts)
        text = printed[database.driver].text.replace(listed, listen)
        text = text.replace(hosts[0].address, "127.0.0.1")  # PyMySQL is given only that host.
        printed[database.driver] = replace(printed[database.driver], text=text)
    if lease:
        wait_for(
            lambda: _read_leases(directory) == [lease] * len(hosts),
            f"all members with a lease of {lease}",
            timeout_s=JOIN_S,
            interval_s=2,
            ignoring=(subprocess.CalledProcessError,),
        )
    return database(printed, password)


def _read_leases(directory: Path) -> list[str]:
    show = (COORDCTL, "group", "show", GROUP, "--output=json")
    shown = json.loads(subprocess.check_output(show, cwd=directory, stderr=subprocess.DEVNULL))
    return [member["lease"] for member in shown["group"].get("members", [])]


def _start_unit(host: Host, unit: Unit) -> None:
    """Use the user, folders, environment and command of its systemd files, but no sandbox."""
    files = {file.path: file.content.decode() for file in unit.files}
    template = ROOT / "deploy/systemd" / unit.name.replace(f"@{unit.instance}", "@")
    drop_ins = (text for path, text in files.items() if f"/{unit.name}.d/" in path)
    text = "\n".join([template.read_text(), *drop_ins])
    lines = text.replace("%i", unit.instance).replace("%S", "/var/lib").splitlines()

    def values(key: str) -> list[str]:
        return [line.partition("=")[2] for line in lines if line.startswith(f"{key}=")]

    user = values("User")[-1]
    host.add_user(user, *(f"/var/lib/{name}" for name in values("StateDirectory")))
    for file in unit.files:
        host.write(file.path, file.content, file.group, file.mode)
    variables = values("Environment")
    variables += (f"{name}={os.environ[name]}" for name in RELEASE_VARIABLES if name in os.environ)
    for path in values("EnvironmentFile"):
        variables += (
            one for one in files.get(path.lstrip("-"), "").split("\n") if one[:1].isalpha()
        )
    command = values("ExecStart")[-1].replace("/opt/coord/bin", shlex.quote(str(PROGRAMS)))
    name = unit.kind if unit.instance in (GROUP, host.name) else f"{unit.kind}-{unit.instance}"
    host.start(name, "env", *variables, "sh", "-fc", f"exec {command}", user=user)


def install_patroni(
    timers: dict[str, int], checks: str, hosts: Sequence[Host], folder: Path
) -> Database:
    database, programs = _prepare(Postgres, hosts, folder, PROXY_PORT), _postgres_programs()
    endpoints = [f"{host.address}:2379" for host in hosts]
    servers = {host.name: (host.address, Postgres.port, REST_PORT) for host in hosts}
    proxy = patroni.build_haproxy_config(f"*:{PROXY_PORT}", servers, checks)
    settings = {**timers, **PATRONI_SETTINGS}
    for host in hosts:
        _start_etcd(host, hosts)
        config = patroni.build_config(
            host.name, servers[host.name], Path(HOME), programs, endpoints, settings
        )
        config["postgresql"] |= {"pg_hba": POSTGRES_ACCESS, "parameters": POSTGRES_OPTIONS}
        config["postgresql"]["basebackup"] = {"checkpoint": "fast"}
        config["bootstrap"]["post_bootstrap"] = f"{programs}/psql --file=/etc/first.sql"
        host.write("/etc/first.sql", POSTGRES_SQL.encode(), USER)
        host.write("/etc/patroni.json", json.dumps(config).encode(), USER)
        host.start("patroni", f"{patroni.VENV}/bin/patroni", "/etc/patroni.json", user=USER)
        host.write("/etc/haproxy.cfg", proxy.encode())
        host.start("haproxy", HAPROXY, "-db", "-f", "/etc/haproxy.cfg")
    wait_for(
        lambda: "," in database.query("SHOW synchronous_standby_names")[0],
        "both standbys in Patroni's quorum",
        timeout_s=patroni.TIMEOUT_S,
        interval_s=1,
        ignoring=FAILURES,
    )
    return database


def _start_etcd(host: Host, hosts: Sequence[Host]) -> None:
    peers = {one.name: f"http://{one.address}:2380" for one in hosts}
    peer, api = peers[host.name], f"http://{host.address}:2379"
    host.start(
        "etcd",
        *(find_newest(), f"--name={host.name}", "--data-dir=/var/lib/etcd"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        *(f"--listen-client-urls={api}", f"--advertise-client-urls={api}"),
        f"--initial-cluster={','.join(map('='.join, peers.items()))}",
    )


def install_postgres(hosts: Sequence[Host], folder: Path) -> Database:
    [host], programs = hosts, _postgres_programs()
    database = _prepare(Postgres, hosts, folder, Postgres.port)
    server = (f"{programs}/postgres", "-D", DATA)
    host.run(f"{programs}/initdb", "--data-checksums", DATA, user=USER)
    host.run(server[0], "--single", *server[1:], "postgres", user=USER, stdin=POSTGRES_SQL.encode())
    host.write(f"{DATA}/pg_hba.conf", "\n".join(POSTGRES_ACCESS).encode(), USER)
    options = (f"--{key}={value}" for key, value in POSTGRES_OPTIONS.items())
    host.start("postgres", *server, f"--listen_addresses={host.address}", *options, user=USER)
    return database


def install_mariadb(hosts: Sequence[Host], folder: Path) -> Database:
    [host], database = hosts, _prepare(MariaDb, hosts, folder, MariaDb.port)
    run("sysctl", *(f"net.ipv4.tcp_{setting}" for setting in KERNEL_SETTINGS))
    options = ("--no-defaults", f"--datadir={DATA}", "--skip-name-resolve")
    host.run("mariadb-install-db", *options, "--skip-test-db", user=USER)
    host.write("/etc/first.sql", MARIADB_SQL.encode(), USER)
    host.start(
        "mariadb",
        *("mariadbd", *options, f"--socket={HOME}/socket", "--init-file=/etc/first.sql"),
        *("--character-set-server=utf8mb4", f"--ssl-cert={CERT}", f"--ssl-key={KEY}"),
        *MARIADB_LOG,
        user=USER,
    )
    return database


def _prepare(database: type[Database], hosts: Sequence[Host], folder: Path, port: int) -> Database:
    """Give another system's servers TLS, and its application the settings that coord prints."""
    ca, addresses = create_authority(folder / "certs"), [host.address for host in hosts]
    cert, key = issue(ca.parent, "database", kind="server", hosts=addresses)
    for host in hosts:
        host.add_user(USER, HOME)
        host.write(CERT, cert.read_bytes(), USER)
        host.write(KEY, key.read_bytes(), USER)
    listed = [(address, port) for address in addresses]
    target = DriverTarget(GROUP, listed, virtual=None, routed=True, pooled=False, ca=str(ca))
    return database(driver_settings(database.kind, target), patroni.PASSWORD)


def _postgres_programs() -> Path:
    if (programs := bin_dir("postgres")) is None:
        raise Unavailable("PostgreSQL's server is not installed: run ./scripts/setup")
    return programs


class System(NamedTuple):
    title: str
    hosts: int
    install: Callable[[Sequence[Host], Path], Database]
    """It may return before the database accepts connections."""


SYSTEMS = {
    "coord_postgres": System("coord, PostgreSQL", 3, partial(install_coord, Postgres)),
    "coord_10s": System("coord, lease 10 s", 3, partial(install_coord, Postgres, lease="10s")),
    "coord_router": System(
        "coord, own router", 3, partial(install_coord, Postgres, own_router=True)
    ),
    "coord_10s_router": System(
        "coord, lease 10 s, own router",
        3,
        partial(install_coord, Postgres, lease="10s", own_router=True),
    ),
    "patroni": System(
        "Patroni", 3, partial(install_patroni, patroni.DEFAULTS, patroni.EXAMPLE_CHECKS)
    ),
    "patroni_tuned": System(
        "Patroni, tuned", 3, partial(install_patroni, patroni.TUNED, patroni.SHORT_CHECKS)
    ),
    "single_postgres": System("one PostgreSQL server", 1, install_postgres),
    # PyMySQL takes one host, so its note asks for a router of its own.
    "coord_mariadb": System("coord, MariaDB", 3, partial(install_coord, MariaDb, own_router=True)),
    "single_mariadb": System("one MariaDB server", 1, install_mariadb),
}
