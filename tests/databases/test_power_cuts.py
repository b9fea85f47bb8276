"""With unsynced relay logs, a power cut takes acknowledged commits from a standby."""

import os
from contextlib import contextmanager

import pytest

from coord.agent.databases.storage.flags import Flag
from tests.support.processes import suspend
from tools.harness.databases import Host, wait_for
from tools.harness.power import add_disk, cut_power

pytestmark = [
    pytest.mark.slow,
    pytest.mark.matrix,
    pytest.mark.databases("mariadb", "mysql"),
    pytest.mark.needs("root", "ext4"),
]
ROWS = 20


def start(make_cluster, **settings):
    cluster = make_cluster(synchronous="strict", lease="10s", max_failovers=0)
    cluster.settings |= settings
    for host in cluster.hosts:
        add_disk(host)
    cluster.bootstrap(*cluster.hosts)
    return cluster


def marked(host, flag):
    return host.path(host.data / flag).exists()


@contextmanager
def commits_in_one_relay_log(primary, other, holder):
    """Neither the other standby nor the lineage learns of them. Cut the primary in the block."""
    wait_for(lambda: marked(other, Flag.VERIFIED) and marked(holder, Flag.VERIFIED))
    agent = primary.status()["agent"]
    other.sql("STOP REPLICA IO_THREAD")
    with holder.connect() as reader:
        reader.query("LOCK TABLES shop.t READ")
        suspend(agent)
        primary.insert(ROWS)
        yield


def waits_for_db_a(host):
    """A cut can also leave a relay log unreadable."""
    reasons = ("db-a may have newer commits", "it replaces its relay log when a primary runs")
    return any(reason in host.log() for reason in reasons)


def recovers(cluster, rows):
    primary = cluster.primary()
    assert primary.count() == rows
    standbys = [host for host in cluster.hosts if host is not primary]
    for host in standbys:
        if not host.running:
            host.start()
        cluster.wait_for_standby(host, primary)
    return primary, *standbys


@pytest.mark.parametrize("way", ["key", "option"])
def test_a_rebooted_standby_does_not_stand_in_for_the_primary(make_cluster, way):
    """Only that standby has the choice, and only from a reload until its power is cut."""
    cluster = start(make_cluster)
    a, b, c = cluster.hosts
    if way == "key":
        c.settings["sync_relay_log"] = False
    else:
        c.options.append("sync-relay-log=10000")
    c.reload()
    wait_for(lambda: c.value("SELECT @@sync_relay_log") == 10000)
    cluster.wait_for_standby(c, a)
    with commits_in_one_relay_log(a, b, c):
        cut_power(c)
        cut_power(a)
    c.settings, c.options = {}, []
    c.start()
    wait_for(lambda: b.writable() or "db-c restarted with an unsynced" in b.log())
    assert (b.count(), c.count()) == (0, 0)
    assert not any(map(Host.writable, (b, c))), "acknowledged commits are lost"
    a.start()
    recovers(cluster, ROWS)
    wait_for(lambda: not marked(c, Flag.UNSYNCED))


def test_a_standby_that_syncs_again_stands_in_after_a_reboot(make_cluster):
    cluster = start(make_cluster, sync_relay_log=False)
    a, b, c = cluster.hosts
    c.settings["sync_relay_log"] = True
    c.reload()
    wait_for(lambda: not marked(c, Flag.UNSYNCED))
    cluster.wait_for_standby(c, a)
    with commits_in_one_relay_log(a, b, c):
        cut_power(c, a)
    c.start()
    assert cluster.primary().count() == ROWS


def test_cuts_of_all_hosts_and_then_of_the_primary_lose_nothing(make_cluster):
    cluster = start(make_cluster, sync_relay_log=False)
    a, b, c = cluster.hosts
    with commits_in_one_relay_log(a, b, c):
        cut_power(a, b, c)
    b.start()
    c.start()
    wait_for(lambda: waits_for_db_a(b) and waits_for_db_a(c))
    assert (b.count(), c.count()) == (0, 0)
    a.start()
    hosts = recovers(cluster, ROWS)
    with commits_in_one_relay_log(*hosts):
        cut_power(hosts[0])
    recovers(cluster, 2 * ROWS)


DAMAGE = {
    "empty": lambda content: b"",
    "zeros": lambda content: bytes(len(content)),
    "first event": lambda content: content[:4].ljust(len(content), b"\0"),
    "end": lambda content: content[:-100].ljust(len(content), b"\0"),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_relay_log_that_a_cut_has_damaged_is_replaced(make_cluster, damage):
    cluster = start(make_cluster, sync_relay_log=False)
    a, b, c = cluster.hosts
    with commits_in_one_relay_log(a, b, c):
        logs = list(c.path(c.data).glob("coord-relay.[0-9]*"))
        assert logs
        for path in logs:
            path.write_bytes(DAMAGE[damage](path.read_bytes()))
        os.sync()
        cut_power(a, b, c)
    b.start()
    c.start()
    wait_for(lambda: waits_for_db_a(b) and waits_for_db_a(c))
    assert not any(map(Host.writable, (b, c)))
    a.start()
    recovers(cluster, ROWS)
    assert c.log().count("copying the data") == 1
