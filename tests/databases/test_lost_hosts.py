"""Applications with the printed settings, on the README's installation, whose first host is lost.

scripts/long/test-drivers downloads the drivers. With `-n0 -s`, it prints how long each one waits.
"""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from queue import Empty, SimpleQueue

import pytest

from coord.deployment.databases.connection_strings import connection_settings
from coord.deployment.loading.directory import load
from tests.support.agent.lan import ENDS_WITH_PARENT, ENVIRONMENT, Lan
from tests.support.directories import BIN, LocalHosts, coordctl, edit, tolerate_delays
from tools.harness.databases import kill_trees
from tools.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.matrix,
    pytest.mark.any_version,
    pytest.mark.needs("root", "namespaces", "haproxy", "arping"),
]

ROOT = Path(__file__).parents[2]
DRIVERS, PROGRAMS = ROOT / ".venv/drivers", ROOT / "tests/support/drivers"
ADDRESSES = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
LIMIT_S, STALL_S, LONG_QUERY_S, UPLOAD_BYTES = 60, 30, 50, 4_000_000


class Application:
    """Runs one of the programs that tests/support/drivers/pool.py describes."""

    def __init__(self, title, command, variables):
        self.title, self._answers, pipe = title, defaultdict(SimpleQueue), subprocess.PIPE
        self._process = subprocess.Popen(
            command, env=variables, stdin=pipe, stdout=pipe, text=True, start_new_session=True
        )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        with self._process.stdout as lines:
            for line in lines:
                name, _, answer = line.strip().partition(" ")
                self._answers[name].put((answer, time.monotonic()))

    def send(self, name, sql):
        self._answers[name] = SimpleQueue()
        print(name, sql, file=self._process.stdin, flush=True)

    def answer(self, name):
        """With the time of its arrival."""
        try:
            return self._answers[name].get(timeout=90)
        except Empty:
            pytest.fail(f"{self.title}: the connection '{name}' hangs")

    def ask(self, name, sql):
        self.send(name, sql)
        return self.answer(name)[0]

    def connect(self, *names):
        for name in names:
            wait_for(lambda name=name: self.ask(name, "SELECT 1") == "1", self.title, timeout_s=90)

    def close(self):
        kill_trees(self._process)
        self._process.stdin.close()


class Shop:
    def __init__(self, cluster, stack):
        self.cluster, self.stack = cluster, stack
        self.is_postgres = cluster.database == "postgres"
        self.sleep = "SELECT 0 FROM pg_sleep({})" if self.is_postgres else "SELECT sleep({})"
        self.directory = directory = cluster.dir / "shop"
        coordctl(cluster.dir, f"init shop {' '.join(ADDRESSES)}")
        tolerate_delays(directory)
        options = f"--database {cluster.database} --router 6432 --virtual-ip 192.0.2.100/24"
        coordctl(directory, f"service add orders {options}")
        agents = [*directory.glob("services/*/hosts/*/agent.toml")]
        for file in agents if cluster.database == "mysql" else ():
            edit(file, "[mysql]", f'[mysql]\nprograms = "{cluster.bin}"')
        self.files = LocalHosts(cluster, directory)
        self.virtual = connection_settings(load(directory), "orders")
        for file in agents:
            edit(file, '[virtual_ip]\naddress = "192.0.2.100/24"', "")
        self.printed = connection_settings(load(directory), "orders")
        self.lan = stack.enter_context(closing(Lan(cluster.dir)))
        names = ("n1", "n2", "n3", "plain", "tuned")
        self.hosts = {name: self.lan.add_host(name, cluster.dir) for name in names}
        for host in self.hosts.values():  # No buffer can hold the upload.
            host.sh("for one in r w; do sysctl net.ipv4.tcp_${one}mem='4096 65536 262144'; done")
        self.routers = {}

    def start(self, primary):
        for host in self.files.hosts:
            for unit in host.units:
                command = self.files.command(host, unit)
                if unit.kind == "router":
                    self.start_router(host.name, command, "*")
                    self.router_command = command
                else:
                    self._spawn(host.name, unit.kind, command)

        def is_ready():
            if self._coordctl("role orders").strip() != primary:
                self._coordctl(f"switchover orders --to {primary}")
                return False
            return self._coordctl("status orders").count("streaming") == 2

        wait_for(is_ready, "a primary with two standbys", timeout_s=400, interval_s=5)

    def start_router(self, host, command, ip):
        command = [
            *command[: command.index("--state")],
            "--state",
            self.cluster.dir / f"{host}-router",
        ]
        protocol = "postgres" if self.is_postgres else "mysql"
        command += ["--listen", f"{ip}:6432", "--protocol", protocol, "--id", host]
        self.routers[host] = self._spawn(host, "router", command)

    def _spawn(self, host, kind, command):
        return self.cluster.spawn(f"{host}-{kind}", *self.hosts[host].enter, "env", *command)

    def _coordctl(self, line):
        command = ("env", "-iC", self.directory, BIN / "coordctl", *line.split())
        return self.lan.switch.run(*command).stdout

    def connect_first_host(self, *, on):
        """The others keep its Ethernet address, so that they get no error from ARP either."""
        first = self.hosts["n1"]
        for host in self.hosts.values():
            host.sh(f"ip neighbour replace {ADDRESSES[0]} lladdr {first.mac} dev eth0")
        self.lan.switch.sh(f"ip link set {first.port} {'master eth0' if on else 'nomaster'}")

    def application(self, driver, way, text, host="plain", *, downloaded=True):
        variables = ENVIRONMENT | {
            "PASSWORD": (self.directory / "services/orders/app-password").read_text().strip(),
            "PATH": f"{self.cluster.bin}:{ENVIRONMENT['PATH']}",
            "PYTHONPATH": f"{DRIVERS}/pypi" * downloaded,
            "NODE_PATH": DRIVERS / "node/node_modules",
            "CLASSPATH": DRIVERS / "maven/*",
        }
        command = [DRIVERS / "pypi/python" if downloaded else sys.executable, PROGRAMS / "pool.py"]
        if driver in ("node-postgres", "mysql2"):
            command = ["node", PROGRAMS / "pool.js"]
        elif driver in ("pgx", "go-sql-driver"):
            command = [DRIVERS / "golang/pool"]
            variables["SSL_CERT_FILE"] = self.directory / "certs/ca.crt"
        elif driver == "jdbc":
            trust = f"-Djavax.net.ssl.trustStore={self.directory}/trust"
            command = ["java", "-XX:TieredStopAtLevel=1", trust, PROGRAMS / "Pool.java"]
        command = [*self.hosts[host].enter, *ENDS_WITH_PARENT, *command, driver, text]
        return self.stack.enter_context(
            closing(Application(f"{driver}, {way}", command, variables))
        )


@pytest.fixture
def shop(make_cluster):
    with ExitStack() as stack:
        yield Shop(make_cluster(node=False), stack)


def applications(shop):
    """One for each driver and each way that its notes offer."""
    store = ["-keystore", shop.directory / "trust", "-storetype", "jks", "-storepass", "public"]
    keytool = ["keytool", "-importcert", "-noprompt", "-file", shop.directory / "certs/ca.crt"]
    subprocess.run([*keytool, *store], check=True)
    for driver, one in shop.printed.items():
        way, notes = "as printed", " ".join(one.notes)
        if "127.0.0.1" in notes:
            local = re.sub(r"(192\.0\.2\.\d+:6432,)*192\.0\.2\.\d+", "127.0.0.1", one.text)
            yield shop.application(driver, "own router", local)
        if "ASGI" in notes:
            pooled = one.text.replace("'CONN_MAX_AGE': None,", "").replace(
                ": {", ": {'pool': True, "
            )
            yield shop.application(driver, "its pool", pooled)
        if "virtual IP" in notes:
            way, one = "virtual IP", shop.virtual[driver]
            notes = " ".join(one.notes)
        if sysctl := re.search("`(sysctl .*?)`", notes):
            shop.hosts["tuned"].sh(sysctl[1])
            yield shop.application(driver, f"{way} with sysctl", one.text, "tuned")
        elif "127.0.0.1" not in notes:
            yield shop.application(driver, way, one.text)


def each(apps, work):
    with ThreadPoolExecutor(len(apps)) as pool:
        results = [pool.submit(work, app) for app in apps]
    errors = {app.title: one.exception() for app, one in zip(apps, results, strict=True)}
    assert not any(errors.values()), "\n".join(f"{key}: {one}" for key, one in errors.items())


def check_slow_work(shop, apps):
    """A stopped proxy reads nothing, as it does when the server waits for its disk."""
    routers = [shop.routers[host].pid for host in ("n1", "plain")]
    lists = (file for pid in routers for file in Path(f"/proc/{pid}/task").glob("*/children"))
    proxies = [int(pid) for file in lists for pid in file.read_text().split()]
    each(apps, lambda app: app.send("waiting", shop.sleep.format(LONG_QUERY_S)))
    for pid in (*routers, *proxies):
        os.kill(pid, signal.SIGSTOP)
    until = time.monotonic() + STALL_S
    each(apps, lambda app: app.send("sending", f"SELECT length('{'x' * UPLOAD_BYTES}') AS n"))
    time.sleep(until - time.monotonic())
    timers = "".join(shop.hosts[host].sh("ss -Hton") for host in ("plain", "tuned"))
    for pid in proxies:
        os.kill(pid, signal.SIGCONT)
    assert timers.count("persist") == len(apps), "each upload has met a zero window"

    def finish(app):
        assert (app.answer("sending")[0], app.answer("waiting")[0]) == (str(UPLOAD_BYTES), "0")

    each(apps, finish)
    for pid in routers:
        os.kill(pid, signal.SIGCONT)


@pytest.mark.needs("java")
@pytest.mark.skipif(not DRIVERS.exists(), reason="scripts/long/test-drivers downloads the drivers")
def test_each_pool_survives_a_lost_host_and_no_slow_work_is_cut(shop):
    shop.start(primary="n1")
    shop.start_router("plain", shop.router_command, "127.0.0.1")
    apps = [*applications(shop)]
    each(apps, lambda app: app.connect("idle", "waiting", "sending", "pooled"))
    check_slow_work(shop, apps)
    each(apps, lambda app: app.connect("idle", "waiting", "sending", "pooled"))
    each(apps, lambda app: app.send("waiting", shop.sleep.format(600)))
    each(apps, lambda app: app.ask("pooled", "release"))
    time.sleep(1)  # The queries are acknowledged.
    shop.connect_first_host(on=False)
    lost, sessions = time.monotonic(), {}
    session = "SELECT pg_backend_pid()" if shop.is_postgres else "SELECT connection_id()"

    def recover(app):
        app.send("sending", "SELECT 1")
        app.connect("pooled")
        waits = {"pooled": time.monotonic() - lost}
        waits |= {name: app.answer(name)[1] - lost for name in ("waiting", "sending")}
        time.sleep(max(0, lost + 40 - time.monotonic()))
        app.send("idle", "SELECT 1")
        waits["idle, used after 40 s"] = app.answer("idle")[1] - lost
        print(app.title, {name: round(wait) for name, wait in waits.items()})
        assert max(waits.values()) < LIMIT_S

    def run_at_usual_speed(app):
        slow = 0
        for _ in range(300):
            began = time.monotonic()
            app.ask("pooled", "release")
            sessions[app] = int(app.ask("pooled", session))
            slow += time.monotonic() - began > 4
            assert slow <= 3, "only the replacement of a lost connection may wait"

    def keep_session(app):
        assert {int(app.ask("pooled", session)) for _ in range(120)} == {sessions[app]}

    each(apps, recover)
    each(apps, run_at_usual_speed)
    shop.connect_first_host(on=True)
    driver = "psql" if shop.is_postgres else shop.cluster.database
    only_first = re.sub(r"192\.0\.2\.\d+", ADDRESSES[0], shop.printed[driver].text)
    shop.application(driver, "first host", only_first).connect("returned")
    each(apps, keep_session)


def test_the_sessions_of_a_lost_router_or_caller_release_their_locks(shop):
    def application(host, router):
        text = shop.printed["sqlalchemy"].text.replace(ADDRESSES[0], router)
        return shop.application("sqlalchemy", router, text, host, downloaded=False)

    shop.start(primary="n2")
    lost = {"router": application("plain", ADDRESSES[0]), "caller": application("n1", ADDRESSES[2])}
    holders = {f"{kind}-{state}": lost[kind] for kind in lost for state in ("idle", "answered")}
    other = application("plain", ADDRESSES[2])
    other.connect("quiet", *holders)
    lock = "SELECT 1 FROM pg_advisory_lock({})" if shop.is_postgres else "SELECT get_lock('{}', 99)"
    for number, (name, app) in enumerate(holders.items()):
        app.connect(name)
        assert app.ask(name, lock.format(number)) == "1"
        other.send(name, lock.format(number))
    for kind, app in lost.items():
        app.send(f"{kind}-answered", shop.sleep.format(10))
    time.sleep(1)  # The queries arrive.
    shop.connect_first_host(on=False)
    began = time.monotonic()
    for name in holders:
        answer, at = other.answer(name)
        print(name, round(at - began))
        assert answer == "1"
        assert 0 < at - began < LIMIT_S
    assert other.ask("quiet", "SELECT 1") == "1"
