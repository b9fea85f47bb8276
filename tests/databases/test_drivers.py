"""Real drivers connect with what `coordctl service connection` prints.

scripts/long/test-drivers downloads them.
"""

import os
import re
import select
import socket
import socketserver
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from coord.deployment.databases.connection_strings import connection_settings
from coord.deployment.loading.directory import load
from tests.support.directories import LocalHosts, coordctl, edit, tolerate_delays
from tools.polling import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.matrix, pytest.mark.needs("haproxy", "java")]

ROOT = Path(__file__).parents[2]
DRIVERS, PROGRAMS = ROOT / ".venv/drivers", ROOT / "tests/support/drivers"
DEBIAN = DRIVERS / "debian/usr"
LOCAL, FIRST, SECOND, REFUSING, SILENT, UNNAMED = (f"127.0.0.{n}" for n in (1, 2, 3, 7, 8, 9))
WRONG_NAME = r"(?i).*(match|verif|valid|correspond).*"


def installations(database):
    """By name: a pattern for its drivers, its command, and its variables."""
    python = "psycopg|sqlalchemy.*|django|asyncpg|pymysql|mysqlclient"
    shell, node = ["bash", PROGRAMS / "connect.sh"], ["node", PROGRAMS / "connect.js"]
    java = ["java", "-XX:TieredStopAtLevel=1", PROGRAMS / "Connect.java"]
    packages = DEBIAN / "lib/python3/dist-packages"
    debian = python
    if (
        database == "postgres"
        and not (packages / "sqlalchemy/dialects/postgresql/psycopg.py").exists()
    ):
        debian = python.replace(".*", "-psycopg2")
    script, path = ["-S", PROGRAMS / "connect.py"], os.environ["PATH"]
    return {
        "PyPI": (python, [DRIVERS / "pypi/python", *script], {"PYTHONPATH": DRIVERS / "pypi"}),
        "Debian's Python": (debian, ["/usr/bin/python3", *script], {"PYTHONPATH": packages}),
        "npm": ("node-postgres|mysql2", node, {"NODE_PATH": DRIVERS / "node/node_modules"}),
        "Debian's Node.js": ("node-postgres", node, {"NODE_PATH": DEBIAN / "share/nodejs"}),
        "Maven": ("jdbc", java, {"CLASSPATH": DRIVERS / "maven/*"}),
        "Debian's Java": (
            "jdbc" * (database != "mysql"),
            java,
            {"CLASSPATH": DEBIAN / "share/java/*"},
        ),
        "Go": ("pgx|go-sql-driver", [DRIVERS / "golang/pool"], {}),
        "installed": ("psql|mariadb|mysql", shell, {"PATH": f"{ROOT}/.venv/mysql/bin:{path}"}),
        "newest libpq": ("psql", shell, {"PATH": f"{DRIVERS}/libpq/env/bin:{path}"}),
        "libpq 14": ("psql", shell, {"PATH": f"{DRIVERS}/libpq14/env/bin:{path}"}),
    }


class Relay(socketserver.BaseRequestHandler):
    """Stands in for a further router."""

    def handle(self):
        router = (FIRST, self.server.server_address[1])
        with suppress(OSError), socket.create_connection(router) as other:
            peers = {self.request: other, other: self.request}
            while data := (ready := select.select([*peers], [], [])[0][0]).recv(65536):
                peers[ready].sendall(data)


@contextmanager
def running_group(cluster):
    """Yields the directory, and the real port for each generated one."""
    directory = cluster.dir / "shop"
    coordctl(cluster.dir, f"init shop {FIRST}")
    tolerate_delays(directory)
    edit(directory / "cluster.toml", '"12s"', '"30s"')
    options = f"--host n1 --host n2={SECOND} --router 6432 --read-router 6433"
    coordctl(directory, f"service add orders --database {cluster.database} {options}")
    if cluster.database == "mysql":
        for file in directory.glob("services/*/hosts/*/agent.toml"):
            edit(file, "[mysql]", f'[mysql]\nprograms = "{cluster.bin}"')
        store = ["-keystore", directory / "trust", "-storetype", "jks", "-storepass", "public"]
        keytool = ["keytool", "-importcert", "-noprompt", "-file", directory / "certs/ca.crt"]
        subprocess.run([*keytool, *store], check=True)
    hosts = LocalHosts(cluster, directory)
    hosts.start("node")
    hosts.start("agent")
    hosts.start("router", hosts.hosts[:1])
    with ExitStack() as stack:
        for host in (LOCAL, SECOND, UNNAMED):
            relay = socketserver.ThreadingTCPServer((host, hosts.ports["6432"]), Relay)
            relay.daemon_threads = True
            threading.Thread(target=stack.enter_context(relay).serve_forever).start()
            stack.callback(relay.shutdown)
        # With its backlog full, it answers no further caller.
        silent = stack.enter_context(socket.create_server((SILENT, hosts.ports["6432"]), backlog=0))
        stack.enter_context(socket.create_connection(silent.getsockname()))
        yield directory, hosts.ports


def attempts(directory, ports):
    """Yields the driver, the situation, the settings, and a pattern for the answer."""
    deployment = load(directory)
    localize = partial(re.sub, r"\b643[23]\b", lambda port: str(ports[port[0]]))
    for driver, one in connection_settings(deployment, "orders", read=True).items():
        yield driver, "read", localize(one.text), "standby"
    for driver, one in connection_settings(deployment, "orders").items():
        text, notes = localize(one.text), " ".join(one.notes)
        yield driver, "write", text, "primary"
        if "cannot check" not in notes:
            # That driver loses the cause if it is given one host twice.
            wrong = text.replace(FIRST, REFUSING) if "jdbc:postgresql" in text else text
            yield driver, "wrong name", re.sub(f"{FIRST}|{SECOND}", UNNAMED, wrong), WRONG_NAME
        if LOCAL in notes:
            yield driver, "own router", text.replace(FIRST, LOCAL), "primary"
        if "only one host" not in notes:
            lost = REFUSING if "silent" in notes else SILENT
            yield driver, "lost host", text.replace(FIRST, lost), "primary"


def failures(database, directory, tried, name):
    drivers, command, variables = installations(database)[name]
    if not (own := [one for one in tried if re.fullmatch(drivers, one[0])]):
        return []
    standby = "pg_is_in_recovery()" if database == "postgres" else "@@read_only"
    variables |= {
        "PASSWORD": (directory / "services/orders/app-password").read_text().strip(),
        "QUERY": f"SELECT CASE WHEN {standby} THEN 'standby' ELSE 'primary' END AS answer",
        "JDK_JAVA_OPTIONS": f"-Djavax.net.ssl.trustStore={directory}/trust",
    }
    if name == "Go":
        variables["SSL_CERT_FILE"] = directory / "certs/ca.crt" if database != "postgres" else ""
    lines = "".join(f"{driver} {text}\n" for driver, _, text, _ in own)
    if name == "Debian's Python":  # The notes name these limits of psycopg and mysqlclient.
        lines = re.sub(rf"(?m)^(psycopg .*){SILENT}", rf"\g<1>{REFUSING}", lines)
        (file := directory / "client.cnf").write_text("[client]\nssl-verify-server-cert=1\n")
        lines = lines.replace("'ssl_mode': 'VERIFY_IDENTITY'", f"'read_default_file': '{file}'")
    done = subprocess.run(
        command,
        input=lines,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=600,
    )
    if len(answers := done.stdout.splitlines()) != len(own):
        return [f"{name}: {done.stdout}{done.stderr}"]
    return [
        f"{name}, {driver}, {situation}: {answer}"
        for (driver, situation, _, expected), answer in zip(own, answers, strict=True)
        if not re.fullmatch(expected, answer)
    ]


@pytest.mark.skipif(not DRIVERS.exists(), reason="scripts/long/test-drivers downloads the drivers")
def test_each_driver_connects_verifies_the_host_and_survives_its_loss(make_cluster, database):
    with running_group(make_cluster(node=False)) as (directory, ports):
        tried = [*attempts(directory, ports)]
        run = partial(failures, database, directory, tried)
        wait_for(lambda: not run("installed"), timeout_s=600, interval_s=2)
        with ThreadPoolExecutor() as pool:
            assert [
                line for lines in pool.map(run, installations(database)) for line in lines
            ] == []
