"""The same application's database on Debian's own server, and on a generated one."""

import getpass
import shutil
from dataclasses import dataclass

import psycopg
import pymysql
import pytest

from tests.support.directories import LocalHosts, coordctl, tolerate_delays
from tools import polling
from tools.harness.databases import wait_for

SERVICE = "my-orders"
NAME = "my_orders"
"""Of the application's user and database."""


@dataclass
class Login:
    kind: str
    host: str
    """An address, or a path for the server's socket."""
    port: int
    user: str
    password: str = ""
    ca: str = ""
    database: str = NAME

    @property
    def arguments(self):
        """For psycopg or PyMySQL."""
        common = {"port": self.port, "user": self.user, "password": self.password}
        if self.kind == "postgres":
            tls = {"sslmode": "verify-full", "sslrootcert": self.ca} if self.ca else {}
            return common | tls | {"host": self.host, "dbname": self.database}
        tls = {"ssl": {"ca": self.ca}} if self.ca else {"ssl_disabled": True}
        where = "unix_socket" if self.host.startswith("/") else "host"
        return common | tls | {where: self.host, "database": self.database}

    def connect(self):
        driver = psycopg if self.kind == "postgres" else pymysql
        return driver.connect(**self.arguments, autocommit=True)

    def sql(self, *statements):
        """Returns the rows of the last."""
        with self.connect() as connection:
            return [rows(connection, statement) for statement in statements][-1]


def rows(connection, statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchall()) if cursor.description else []


def differences(first, second):
    pairs = {key: (first.get(key), second.get(key)) for key in first | second}
    return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}


class DebianServer:
    """Created as the package's script does, with its files in /etc, but with own paths and port."""

    def __init__(self, cluster):
        if not cluster.bin.is_relative_to("/usr"):
            pytest.skip(f"{cluster.bin} is not from Debian")
        self.cluster = cluster
        kind, home, port = cluster.database, cluster.mkdir("debian"), cluster.free_port()
        start = self._start_postgres if kind == "postgres" else self._start_mariadb
        self.admin = start(cluster, home, port)
        self.admin.database = NAME
        self.application = Login(kind, "127.0.0.1", port, NAME, cluster.password)

    def _start_postgres(self, cluster, home, port):
        version = cluster.bin.parent.name
        (home / "password").write_text(cluster.password)
        cluster.tool(
            *("env", f"PG_CLUSTER_CONF_ROOT={home}", "pg_createcluster", f"--port={port}"),
            *(f"--datadir={home}/data", f"--socketdir={home}", f"--logfile={home}/log"),
            *(version, "main", "--", f"--pwfile={home}/password", "--username=postgres"),
        )
        options = (f"--config-file={home}/{version}/main/postgresql.conf",)
        options += (f"--external-pid-file={home}/pid",)
        cluster.spawn("debian", *cluster.as_account, cluster.bin / "postgres", *options)
        admin = Login("postgres", "127.0.0.1", port, "postgres", cluster.password, "", "postgres")
        wait_for(lambda: admin.sql("SELECT 1"))
        admin.sql(
            f"CREATE USER {NAME} PASSWORD '{cluster.password}'",
            f"CREATE DATABASE {NAME} OWNER {NAME}",
        )
        return admin

    def _start_mariadb(self, cluster, home, port):
        options = ("--defaults-file=/etc/mysql/my.cnf", f"--datadir={home}/data")
        options += (f"--socket={home}/socket", f"--pid-file={home}/pid", f"--tmpdir={home}")
        cluster.tool("mariadb-install-db", *options, "--rpm", "--cross-bootstrap", "--skip-test-db")
        cluster.spawn(
            "debian", *cluster.as_account, "/usr/sbin/mariadbd", *options, f"--port={port}"
        )
        admin = Login("mariadb", f"{home}/socket", port, getpass.getuser(), database="mysql")
        wait_for(lambda: admin.sql("SELECT 1"))
        admin.sql(
            f"CREATE DATABASE {NAME}",
            f"CREATE USER {NAME} IDENTIFIED BY '{cluster.password}'",
            f"GRANT ALL ON {NAME}.* TO {NAME}",
        )
        return admin


class GeneratedGroup:
    """From `coordctl service add`, with one node. The application goes through a router."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.directory = cluster.dir / "shop"
        coordctl(cluster.dir, "init shop 127.0.0.1")
        tolerate_delays(self.directory)
        options = "--host n1 --host n2=127.0.0.2 --host n3=127.0.0.3 --router 6432"
        coordctl(self.directory, f"service add {SERVICE} --database {cluster.database} {options}")
        self._local = local = LocalHosts(cluster, self.directory)
        self._hosts = {host.name: host for host in local.hosts}
        local.start("node")
        for name in self._hosts:
            (private := self._home(name) / "tmp").mkdir()  # For the unit's PrivateTmp.
            shutil.chown(private, local.user)
            cluster.spawn(name, *self._agent(name), env={"TMPDIR": str(private)})
        local.start("router", local.hosts[:1])
        password, ca = self._password("app-password"), str(self.directory / "certs/ca.crt")
        port = local.ports["6432"]
        self.application = Login(cluster.database, "127.0.0.1", port, NAME, password, ca)
        self.wait_until_healthy()

    def _password(self, file):
        return (self.directory / "services" / SERVICE / file).read_text().strip()

    def _home(self, name):
        return self._local.path(self._hosts[name], f"/var/lib/coord-{SERVICE}")

    def _agent(self, name):
        (unit,) = (unit for unit in self._hosts[name].units if unit.kind == "agent")
        return self._local.command(self._hosts[name], unit)

    def _repeat(self, line, until=bool):
        polling.wait_for(
            lambda: until(coordctl(self.directory, line)),
            line,
            timeout_s=240,
            interval_s=1,
            ignoring=(AssertionError,),
        )

    def wait_until_healthy(self):
        self._repeat("status", lambda text: text.count("streaming") == 2)
        wait_for(lambda: self.application.sql("SELECT 1"))

    def primary(self):
        return coordctl(self.directory, f"role {SERVICE}").strip()

    def standbys(self):
        return sorted(self._hosts.keys() - {self.primary()})

    @property
    def admin(self):
        return self.admin_of(self.primary())

    def admin_of(self, name):
        kind, home = self.cluster.database, self._home(name)
        socket = home if kind == "postgres" else home / "data/server.sock"
        port = self._local.ports["5432"]  # A part of the name of PostgreSQL's socket.
        return Login(kind, str(socket), port, "coord", self._password("password"))

    def recloned(self):
        return [
            name for name in self._hosts if any(self._home(name).glob("data.coord/replaced/*.json"))
        ]

    def clone(self, name):
        done = self.cluster.run(*self._agent(name), "reinit", "--yes")
        assert done.returncode == 0, done.stderr
        wait_for(lambda: name in self.recloned(), timeout=240)
        self.wait_until_healthy()

    def switch_over(self, name):
        self._repeat(f"switchover {SERVICE} --to {name} --dry-run")
        coordctl(self.directory, f"switchover {SERVICE} --to {name} --timeout 2m")
        self.wait_until_healthy()
        assert self.primary() == name
