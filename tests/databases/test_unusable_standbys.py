"""Standbys that replicate, but on which an application could not work."""

import ctypes
import json
import os
import signal
import sys
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import pytest

from coord.router.reachability import FAILING_S, ROUND_S
from tests.support.agent.lan import Lan
from tools.harness import databases
from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import DATABASES, GROUP

pytestmark = [pytest.mark.slow, pytest.mark.any_version, pytest.mark.databases(matrix=DATABASES)]
firewalls = pytest.mark.needs("root", "namespaces", "nft", "haproxy")

UNREACHABLE = "cannot connect to it"


def enter(namespace):
    assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0


@pytest.fixture
def lan(tmp_path, monkeypatch):
    """The test's thread runs on the switch."""
    for name in [name for name in os.environ if "proxy" in name.lower()]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(databases, "LOOPBACK", "192.0.2.1")
    with (
        closing(Lan(tmp_path)) as lan,
        open("/proc/thread-self/ns/net") as own,
        open(f"/proc/{lan.switch.pid}/ns/net") as switch,
    ):
        enter(switch)
        yield lan
        enter(own)


@pytest.fixture
def spread(lan, make_cluster, tmp_path):
    """A cluster whose hosts each have a network namespace, `net`. The preferred successor is b."""
    cluster = make_cluster(node=False, synchronous="strict", release_timeout="1m")
    config, spawn = cluster.dir / "cluster.toml", cluster.spawn
    config.write_text(config.read_text().replace("insecure = true", 'insecure = "really"'))
    # With a prefix, no command comes from the fork server, which is outside the namespaces.
    cluster.spawn = lambda log, *argv, **rest: spawn(log, *lan.switch.enter, *argv, **rest)
    cluster.run = partial(cluster.run, *lan.switch.enter)
    for host in cluster.hosts:
        host.net = lan.add_host(host.name, tmp_path)
        host.address, host.prefix = f"{host.net.ip}:{host.port}", [*host.net.enter]
        host.settings["listen"] = host.net.ip
        host.connect = partial(host.connect, host=host.net.ip)
    cluster.b.tables["member"]["priority"] = 9
    cluster.start_coordinator()
    return cluster


def member(host):
    (group,) = json.loads(host.cluster.status())["groups"]
    return next(one for one in group["members"] if one["id"] == host.name)


def until_barred(host, cause):
    cluster = host.cluster
    wait_for(lambda: cause in member(host).get("unfit", ""), f"{host} is unfit: {cause}")
    assert f"{host} is unfit" in cluster.warning("member_unfit")
    assert host.probe("standby") == 503
    refusal = cluster.coordctl("switchover", GROUP, "--to", host.name).stderr
    assert "stays primary" in " ".join(refusal.split())


def until_fit(host):
    wait_for(lambda: host.probe("standby") == 200, f"{host} is fit")


def never_barred(cluster, meanwhile=tuple):
    """For longer than it takes to find an obstacle."""
    end_s = time.monotonic() + FAILING_S + 5 * ROUND_S
    while time.monotonic() < end_s:
        meanwhile()
        warning = cluster.warning("member_unfit")
        assert not any(one in warning for one in (UNREACHABLE, "its database", "are taken"))
        time.sleep(0.2)


@firewalls
def test_a_standby_behind_a_firewall(spread):
    a, b, c = spread.hosts
    spread.bootstrap(a, b, c)
    for action in ("drop", "reject with tcp reset"):
        b.net.block(b.port, action)
        until_barred(b, f"db-a, db-c {UNREACHABLE} at {b.address}")
        assert "1 of 2" in spread.coordctl("status").stdout
        a.insert()
        b.net.unblock()
        until_fit(b)
    for action, source in (("drop", a), ("reject", c)):
        b.net.block(b.port, action, source.net.ip)
        until_barred(b, f"{source} {UNREACHABLE}")
        if source is c:
            c.crash()  # Its evidence ends with it.
        else:
            b.net.unblock()
        until_fit(b)


@firewalls
def test_a_failover_avoids_a_standby_that_a_router_cannot_reach(spread, lan, tmp_path):
    a, b, c = spread.hosts
    spread.bootstrap(a, b, c)
    net, protocol = lan.add_host("app", tmp_path), spread.database.replace("mariadb", "mysql")
    spread.spawn(
        "router",
        *(*net.enter, Path(sys.executable).with_name("coordctl"), "-e", spread.api, "router"),
        *(GROUP, "--listen", "*:6000", "--protocol", protocol, "--state", "router", "--id", "app"),
    )
    b.net.block(b.port, "drop", net.ip)
    until_barred(b, f"router app {UNREACHABLE}")
    a.insert()
    a.crash()
    assert spread.primary() is c
    c.insert()
    wait_for(lambda: c.connect(host=net.ip, port=6000)).close()


@firewalls
def test_a_shared_firewall_a_cut_off_observer_a_stall_and_a_restart_bar_nobody(spread):
    a, b, c = spread.hosts
    spread.bootstrap(a, b, c)
    for source in ("0.0.0.0/0", c.net.ip):
        for host in spread.hosts:
            host.net.block(host.port, "drop", source, only_new=True)
        never_barred(spread)
        for host in spread.hosts:
            host.net.unblock()
    pid = int(next(b.data.glob("*.pid")).read_text().split()[0])
    os.kill(pid, signal.SIGSTOP)
    never_barred(spread)
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    never_barred(spread)
    until_fit(b)


def start_with_application(cluster):
    a, b = cluster.a, cluster.b
    cluster.options.append("max_connections=30")
    cluster.bootstrap(a, b)
    if cluster.database == "postgres":
        a.sql("CREATE USER app PASSWORD 'secret'", "CREATE DATABASE app OWNER app")
    else:
        a.sql("CREATE DATABASE app", "CREATE TABLE app.t (n int PRIMARY KEY)")
        a.sql("CREATE USER app IDENTIFIED BY 'secret'", "GRANT ALL ON app.* TO app")
    wait_for(lambda: log_in(b)).close()
    return a, b


def log_in(host):
    key = "dbname" if host.cluster.database == "postgres" else "database"
    return host.connect(user="app", password="secret", **{key: "app"})


def fill(sessions, *hosts):
    for host in hosts:
        with suppress(*SQL_ERRORS):
            while True:
                sessions.enter_context(closing(log_in(host)))


def test_a_standby_whose_connections_are_taken(cluster):
    a, b = start_with_application(cluster)
    with ExitStack() as readers:
        with ExitStack() as writers:
            never_barred(cluster, lambda: (fill(writers, a), fill(readers, b)))
        wait_for(lambda: fill(readers, b) or "are taken" in cluster.warning("member_unfit"))
        until_barred(b, "all of its connections are taken")
    until_fit(b)


def test_a_standby_whose_database_refuses_sessions(cluster):
    a, b = start_with_application(cluster)
    folder = b.data / "app"
    if cluster.database == "postgres":
        oid = a.value("SELECT oid FROM pg_database WHERE datname = 'app'")
        folder, hba = b.data / f"base/{oid}", b.data / "pg_hba.conf"
        rules = hba.read_text()
        hba.write_text(f"host app app all reject\n{rules}")
        b.sql("SELECT pg_reload_conf()")
        until_barred(b, "pg_hba.conf rejects")
        hba.write_text(rules)
        b.sql("SELECT pg_reload_conf()")
        until_fit(b)
        a.sql("ALTER DATABASE app CONNECTION LIMIT 1")
        with wait_for(lambda: log_in(b)):
            until_barred(b, "CONNECTION LIMIT")
    else:
        change_locally(b, "ALTER USER app ACCOUNT LOCK")
        until_barred(b, "account is locked")
        change_locally(b, "ALTER USER app ACCOUNT UNLOCK")
    until_fit(b)
    if cluster.database == "mysql":
        b.sql("SET GLOBAL offline_mode = ON")
        until_barred(b, "offline_mode")
        b.sql("SET GLOBAL offline_mode = OFF")
        change_locally(b, "DROP DATABASE app")
    else:
        folder.rename(b.home / "moved")
    until_barred(b, "its database app")
    a.crash()
    wait_for(b.writable, "the only possible failover")


@pytest.mark.databases(matrix=["postgres"])
def test_a_standby_whose_own_health_check_does_not_log_in(cluster):
    a, b = cluster.a, cluster.b
    b.tables["[check]"] = {"name": "postgres", "kind": "tcp", "address": b.address}
    cluster.bootstrap(a, b)
    until_fit(b)
    b.sql("ALTER SYSTEM SET session_preload_libraries = absent", "SELECT pg_reload_conf()")
    until_barred(b, "its database postgres")


def change_locally(standby, statement):
    statements = ["SET sql_log_bin = 0", statement]
    if standby.cluster.database == "mysql":
        statements = [
            "SET GLOBAL super_read_only = 0",
            *statements,
            "SET GLOBAL super_read_only = 1",
        ]
    wait_for(lambda: standby.sql(*statements) == [])


def test_databases_that_come_and_go_or_fail_everywhere_bar_nobody(cluster):
    a, b = start_with_application(cluster)
    if cluster.database == "postgres":
        a.sql("ALTER DATABASE app SET session_preload_libraries = absent")
    else:
        a.sql("ALTER USER app ACCOUNT LOCK")
    never_barred(cluster, lambda: a.sql("DROP DATABASE IF EXISTS brief", "CREATE DATABASE brief"))
    if cluster.database != "postgres":
        with b.connect() as backup:  # Its lock delays the new database.
            backup.query("FLUSH TABLES WITH READ LOCK")
            a.sql("CREATE DATABASE recent", "CREATE TABLE recent.t (n int PRIMARY KEY)")
            never_barred(cluster)
        assert "unauthenticated" not in a.log() + b.log()
    until_fit(b)
