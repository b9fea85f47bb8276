"""Groups in failsafe mode, while no node runs."""

import asyncio
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import wait as wait_for_futures
from contextlib import ExitStack, suppress
from functools import partial

import pytest

from coord.cli.backup_file import read_backup
from coord.client.witness import ask
from coord.errors import Unavailable
from tools.harness.databases import LOOPBACK, http_status, wait_for

pytestmark = pytest.mark.slow

EVERY = pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])


def status(host):
    """Waits for an agent that is replacing another. Faster than `Host.status`."""

    def answer():
        with suppress(Unavailable):
            fields = asyncio.run(ask(str(host.home / "state/agent.sock"), "status"))
            return "program" in fields and fields

    return wait_for(answer)


def sync_route(host):
    return "/quorum" if "synchronous_quorum" in host.cluster.settings else "/sync"


def start(make_cluster, members, synchronous, lease="6s", **settings):
    cluster = make_cluster(synchronous=synchronous, failsafe="1h", lease=lease)
    cluster.settings |= settings
    hosts = cluster.hosts[:members]
    for host in hosts:
        host.tables["http"] = {"listen": f"{LOOPBACK}:{cluster.free_port()}"}
    cluster.bootstrap(*hosts)
    for host in hosts:
        wait_for(lambda host=host: f"{LOOPBACK}:" in (status(host)["failsafe_port"] or ""))
    if synchronous != "off":
        wait_for(lambda: all(passes(host, sync_route(host)) for host in hosts[1:]))
    return cluster, hosts


def begin_outage(cluster, hosts):
    cluster.stop_coordinator()
    for host in hosts:
        wait_for(lambda host=host: status(host)["failsafe"] == "active", f"{host} in failsafe")


def end_outage(cluster, hosts):
    cluster.start_coordinator()
    for host in hosts:
        wait_for(lambda host=host: status(host)["failsafe"] == "on", f"{host} reconnects")
    wait_for(lambda: hosts[0].probe("primary") == 200)
    for host in hosts[1:]:
        cluster.wait_for_standby(host, hosts[0])


def passes(host, path):
    return http_status(host.tables["http"]["listen"], path) == 200


def servers(hosts):
    return [(one["pid"], one["term"]) for one in map(status, hosts)]


def check_service(primary, *standbys, synchronous=True):
    primary.insert(3)
    wait_for(lambda: passes(primary, "/primary"))
    wait_for(lambda: status(primary)["replication"] == "primary")
    for standby in standbys:
        wait_for(lambda standby=standby: standby.count() == primary.count())
        for path in ("/replica?lag=1MB", sync_route(standby) if synchronous else "/async"):
            wait_for(lambda standby=standby, path=path: passes(standby, path), path, timeout=20)
        assert not passes(standby, "/primary")


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
def test_an_outage_with_replaced_agents_restarts_nothing(make_cluster):
    cluster, hosts = start(make_cluster, 2, "on", lease="4s")
    before = servers(hosts)
    begin_outage(cluster, hosts)
    for host in hosts:
        os.kill(status(host)["agent"], signal.SIGKILL)
    check_service(*hosts)
    assert status(hosts[0])["sync"] == "sync"
    end_outage(cluster, hosts)
    check_service(*hosts)
    assert servers(hosts) == before


@EVERY
@pytest.mark.parametrize("synchronous", ["off", "strict"])
def test_a_group_works_through_an_outage_and_fails_over_afterwards(make_cluster, synchronous):
    cluster, hosts = start(make_cluster, 3, synchronous)
    before = servers(hosts)
    begin_outage(cluster, hosts)
    check_service(*hosts, synchronous=synchronous != "off")
    for host in hosts:
        host.reload()
    check_service(*hosts, synchronous=synchronous != "off")
    end_outage(cluster, hosts)
    assert servers(hosts) == before
    cluster.a.crash()
    assert cluster.primary().count() == 6


@EVERY
@pytest.mark.parametrize("reloaded", [False, True])
def test_commits_wait_for_a_synchronous_standby_until_it_has_restarted(make_cluster, reloaded):
    cluster, hosts = start(make_cluster, 2, "on")
    primary, standby = hosts
    before = servers([primary])
    begin_outage(cluster, hosts)
    if reloaded:
        standby.reload()
        primary.reload()
    # A frozen guardian neither notices the server's exit nor starts another.
    pids = status(standby)
    os.kill(pids["guardian"], signal.SIGSTOP)
    os.kill(pids["pid"], signal.SIGKILL)
    with ThreadPoolExecutor(1) as pool:
        try:
            wait_for(lambda: not passes(standby, "/replica"))
            commit = pool.submit(primary.insert)
            # With nodes, commits stop waiting for a lost standby after about a second.
            assert not wait_for_futures([commit], timeout=6).done
            wait_for(lambda: not passes(primary, "/primary"), "it does not serve", timeout=10)
            assert "commits wait" in status(primary)["trouble"]
            os.kill(pids["guardian"], signal.SIGCONT)
            commit.result(timeout=60)
        except BaseException:
            cluster.crash()
            raise
    wait_for(lambda: standby.count() == 1)
    wait_for(lambda: passes(primary, "/primary"))
    end_outage(cluster, hosts)
    check_service(*hosts)
    assert servers([primary]) == before


@pytest.mark.databases(matrix=["mariadb"])
def test_replication_that_has_failed_is_retried_during_an_outage(make_cluster):
    cluster, hosts = start(make_cluster, 2, "on")
    primary, standby = hosts
    begin_outage(cluster, hosts)
    standby.sql("SET sql_log_bin = 0", "RENAME TABLE shop.t TO shop.away")
    primary.insert()
    wait_for(lambda: status(standby)["replication"] == "stopped")
    standby.sql("SET sql_log_bin = 0", "RENAME TABLE shop.away TO shop.t")
    wait_for(lambda: standby.count() == 1, timeout=20)
    check_service(*hosts)


@EVERY
@pytest.mark.any_version
def test_a_primary_stops_when_a_standby_is_lost_as_well(make_cluster):
    cluster, hosts = start(make_cluster, 3, "on")
    a, b, c = hosts
    begin_outage(cluster, hosts)
    a.insert(5)
    c.crash()
    wait_for(lambda: not a.writable(), timeout=7)
    assert not passes(a, "/primary")
    assert not b.writable()
    cluster.start_coordinator()
    c.start()
    assert cluster.primary().count() == 5


@pytest.mark.databases(matrix=["postgres"])
def test_a_standby_releases_the_wal_that_it_retains_for_other_members(make_cluster):
    cluster, hosts = start(make_cluster, 2, "off")
    primary, standby = hosts
    wait_for(lambda: standby.value("SELECT count(*) FROM pg_replication_slots"))
    begin_outage(cluster, hosts)
    primary.insert(5)
    position = primary.value("SELECT pg_current_wal_flush_lsn()")
    advanced = f"SELECT bool_and(restart_lsn >= '{position}') FROM pg_replication_slots"
    wait_for(lambda: standby.value(advanced), timeout=20)


@pytest.mark.databases(matrix=["postgres"])
def test_a_crashed_primary_restarts_under_its_term(make_cluster):
    cluster, hosts = start(make_cluster, 2, "on")
    begin_outage(cluster, hosts)
    ((pid, term),) = servers([cluster.a])
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: status(cluster.a)["pid"] not in (None, pid) and cluster.a.writable())
    check_service(*hosts)
    assert status(cluster.a)["term"] == term


@pytest.mark.databases(matrix=["postgres"])
def test_settings_are_restored_more_than_once_during_an_outage(make_cluster):
    cluster, hosts = start(make_cluster, 2, "strict")
    a, show = hosts[0], "SHOW synchronous_standby_names"
    names = a.value(show)
    begin_outage(cluster, hosts)
    for _ in range(2):
        logged = len(a.log())
        a.sql("ALTER SYSTEM SET synchronous_standby_names = ''", "SELECT pg_reload_conf()")
        wait_for(lambda at=logged: "restoring the agent's setting" in a.log()[at:], timeout=20)
        wait_for(lambda: a.value(show) == names)


@EVERY
@pytest.mark.any_version
def test_servers_that_were_shut_down_after_the_nodes_need_no_operator(make_cluster):
    cluster, hosts = start(make_cluster, 2, "on", lease="4s")
    cluster.a.insert(3)
    backup = cluster.a.home / "backup"
    cluster.coordctl("backup", "save", str(backup))
    [group] = read_backup(backup)[1].groups.values()
    cluster.stop_coordinator()
    for host in hosts:
        host.stop()
    with ExitStack() as taken:  # So the next processes get other incarnations, as after a reboot.
        for entry in group.failsafe.successors:
            holder = taken.enter_context(socket.socket(socket.AF_UNIX))
            holder.bind(f"\0coord-failsafe-{entry.incarnation}")
        cluster.start_coordinator()
        for host in reversed(hosts):
            host.start()
        assert cluster.primary().count() == 3


@EVERY
def test_a_password_rotation_that_begins_in_an_outage_ends_after_it(make_cluster):
    cluster, hosts = start(make_cluster, 2, "on")
    before, new = servers(hosts), "the new password"
    begin_outage(cluster, hosts)
    for host in hosts:
        (host.home / "rotated").write_text(f"{new}\n{cluster.password}")
        host.settings["password_file"] = "rotated"
        host.connect = partial(host.connect, password=new)
        host.reload()
    wait_for(lambda: passes(hosts[0], "/primary") and passes(hosts[1], "/sync"))
    end_outage(cluster, hosts)
    wait_for(lambda: hosts[1].count() == 0)
    check_service(*hosts)
    assert servers(hosts) == before


@pytest.mark.databases(matrix=["postgres"])
def test_a_quorum_commits_in_an_outage_and_fails_over_after_it(make_cluster):
    cluster, hosts = start(make_cluster, 3, "strict", synchronous_quorum=1)
    a, b, c = hosts
    wait_for(lambda: "ANY 1" in a.value("SHOW synchronous_standby_names"))
    begin_outage(cluster, hosts)
    receiver = b.value("SELECT pid FROM pg_stat_wal_receiver")
    os.kill(receiver, signal.SIGSTOP)
    check_service(a, c)
    os.kill(receiver, signal.SIGCONT)
    end_outage(cluster, hosts)
    a.crash()
    assert cluster.primary().count() == 3
