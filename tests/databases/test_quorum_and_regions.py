"""Groups in which only some of the standbys have the newest commit."""

import re
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from coord.agent.databases.storage.flags import Flag
from tools.harness.databases import Host, kill_trees, wait_for
from tools.harness.servers import GROUP
from tools.harness.slow_standby import slowed

pytestmark = pytest.mark.slow

NAMES = "SHOW synchronous_standby_names"


def start(make_cluster, **settings):
    """a and b are in one region."""
    cluster = make_cluster(synchronous="strict", lease="4s")
    cluster.settings |= settings
    if cluster.database == "postgres":
        cluster.settings.setdefault("synchronous_quorum", 1)
    for host, region in zip(cluster.hosts, ("east", "east", "west"), strict=True):
        host.tables["member"]["region"] = region
    cluster.bootstrap(*cluster.hosts)
    wait_for(lambda: all((host.data / Flag.VERIFIED).exists() for host in cluster.hosts))
    return cluster


def if_east_is_lost(cluster):
    return " ".join(cluster.coordctl("explain", GROUP, "--if", "lose region east").stdout.split())


@pytest.mark.databases("postgres")
def test_a_successor_fetches_what_only_another_standby_has_confirmed(make_cluster):
    cluster = start(make_cluster)
    a, b, c = cluster.hosts
    assert cluster.coordctl("member", "drain", GROUP, b.name).returncode == 0
    c.sql("SELECT pg_wal_replay_pause()")
    a.insert()
    with slowed(c, discard=True):
        a.insert(3)
        a.crash()
    wait_for(c.writable)
    assert c.count() == 4
    assert "fetching missing WAL" in c.log()
    c.insert()


@pytest.mark.any_version
@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.parametrize("both_copies_lost", [False, True])
def test_a_quorum_of_two_with_five_members_and_five_nodes(make_cluster, both_copies_lost):
    """Only b and c confirm the last commits, and two nodes are lost with the primary."""
    cluster = make_cluster(synchronous="strict", nodes=5)
    cluster.settings["synchronous_quorum"] = 2
    cluster.hosts += [Host(cluster, "db-d"), Host(cluster, "db-e")]
    a, b, c, d, e = cluster.hosts
    cluster.bootstrap(*cluster.hosts)
    wait_for(lambda: all((host.data / Flag.VERIFIED).exists() for host in cluster.hosts))
    wait_for(lambda: "ANY 2" in a.value(NAMES) and len(cluster.promotable()) == 5)
    with slowed(d, discard=True), slowed(e, discard=True):
        a.insert(3)
        lost = (a, b, c) if both_copies_lost else (a, b)
        kill_trees(*(host.process for host in lost), *cluster.nodes[3:])
    if both_copies_lost:
        wait_for(lambda: "may have newer commits" in cluster.status())
        wait_for(lambda: d.count() == e.count() == 0)
        assert not d.writable()
        assert not e.writable()
        c.start()
        b.start()
    cluster.primary().insert()
    wait_for(lambda: c.count() == d.count() == e.count() == 4)


@pytest.mark.databases(matrix=["postgres"])
def test_the_quorum_follows_reloads_lost_standbys_and_switchovers(make_cluster):
    cluster = start(make_cluster, synchronous_quorum=None)
    a, b, c = cluster.hosts
    for quorum, names in (
        (1, "ANY 1"),
        (None, "FIRST 2"),
        (1, "ANY 1"),
        (2, "FIRST 2"),
        (1, "ANY 1"),
    ):
        cluster.settings["synchronous_quorum"] = quorum
        a.reload()
        wait_for(lambda names=names: names in a.value(NAMES) and len(cluster.promotable()) == 3)
        a.insert()
    b.reload()
    assert cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0
    wait_for(lambda: "ANY 1" in b.value(NAMES))
    a.crash()
    wait_for(lambda: cluster.promotable() == [b.name, c.name])
    b.crash()
    wait_for(c.writable)
    assert c.count() == 5


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_a_region_that_confirms_its_own_commits_is_not_replaced_unasked(make_cluster):
    cluster = start(make_cluster)
    a, b, c = cluster.hosts
    wait_for(lambda: "commits may be only on db-a, db-b" in if_east_is_lost(cluster))
    assert "would take over" in cluster.coordctl("explain", GROUP).stdout
    cluster.crash(a, b)
    wait_for(lambda: "may have newer commits" in cluster.status())
    assert not c.writable()
    cluster.coordctl("--timeout", "3s", "failover", GROUP, "--to", c.name, "--yes")
    wait_for(c.writable)


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_with_confirmations_from_another_region_its_loss_costs_no_commit(make_cluster):
    cluster = start(make_cluster, synchronous_regions="other")
    a, b, c = cluster.hosts
    wait_for(lambda: cluster.promotable() == [a.name, c.name])
    wait_for(lambda: "db-c would take over" in if_east_is_lost(cluster))
    a.insert(3)
    cluster.crash(a, b)
    wait_for(c.writable)
    b.start()
    wait_for(lambda: cluster.promotable() == [c.name, b.name])
    c.insert()
    assert c.count() == 4


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_the_steps_for_two_regions_while_the_lost_one_still_runs(make_cluster):
    """As in the guide `regions.md`."""
    east = start(make_cluster, synchronous_regions="other")
    a, b, c = east.hosts
    a.insert(3)
    backup = str(east.dir / "last.backup")
    assert east.coordctl("backup", "save", "--stale", backup).returncode == 0
    c.stop()

    west = make_cluster(node=False)
    config, name = west.dir / "cluster.toml", (east.dir / "cluster.toml").read_text().split("\n")[1]
    config.write_text(re.sub("name = .*", f'{name}\nid = "west"', config.read_text(), count=1))
    restored = west.coordctl("backup", "restore", backup, "--config", str(config), "--yes")
    assert restored.returncode == 0, restored
    west.start_coordinator()
    c.tables["member"]["endpoints"] = [west.api]
    c.settings |= {"synchronous_regions": "any", "synchronous": "on"}
    c.start()
    wait_for(
        lambda: west.coordctl("backup", "end-wait", "--yes").returncode == 0
    )  # Saves a minute.
    force = ("failover", GROUP, "--to", c.name, "--yes")
    wait_for(lambda: west.coordctl(*force).returncode == 0)
    c.insert()
    with ThreadPoolExecutor() as pool:
        unconfirmed = wait([pool.submit(a.insert)], timeout=3).not_done
        east.crash(a, b)
    assert unconfirmed

    east.stop_coordinator()
    a.tables["member"]["endpoints"] = [west.api]
    a.start()
    c.insert(2)
    wait_for(lambda: a.replicating() and a.count() == 6, timeout=50)


@pytest.mark.databases(matrix=["postgres", "mariadb"])
def test_regions_that_a_reload_cannot_apply_stop_no_commit(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    cluster.settings["synchronous_regions"] = "other"
    for host in (b, a):
        host.tables["member"]["region"] = host.name
        host.reload()
    wait_for(lambda: "db-a, db-b: " in cluster.warning("agent_restart_pending"))
    assert cluster.coordctl("switchover", GROUP).returncode == 0
    b.insert()
