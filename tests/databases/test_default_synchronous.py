"""Groups whose agent.toml does not mention `synchronous`."""

import json

import pytest

from coord.agent.databases.storage.flags import Flag
from tests.support.processes import suspend
from tests.support.releases.recordings import PREVIOUS
from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.any_version]


def wait_until_listed(cluster, *hosts):
    wait_for(lambda: {*cluster.promotable()} == {host.name for host in hosts})
    wait_for(lambda: all((host.data / Flag.VERIFIED).exists() for host in hosts))


@pytest.mark.databases("mariadb", matrix=["mysql"])
def test_the_third_member_waits_for_a_commit_that_only_the_lost_two_have(make_cluster):
    cluster = make_cluster(synchronous=None, lease="4s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    wait_until_listed(cluster, a, b, c)
    suspend(a.status()["agent"])  # The lineage must not learn of the commit.
    b.sql("STOP REPLICA IO_THREAD")
    a.insert()
    cluster.crash(a, c)
    wait_for(lambda: b.writable() or "may have newer commits" in cluster.status())
    assert not b.writable()
    c.start()
    assert cluster.primary().count() == 1


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_status_names_a_remote_standby_that_commits_wait_for(make_cluster):
    cluster = make_cluster(synchronous=None)
    a, b = cluster.a, cluster.b
    a.tables["member"]["region"], b.tables["member"]["region"] = "east", "west"
    cluster.bootstrap(a, b)
    wait_for(lambda: "db-b (in another region)" in cluster.warning("standby_slows_commits"))
    b.settings["nosync"] = True
    b.reload()
    wait_for(lambda: cluster.warning("no_standby") and not cluster.warning("standby_slows_commits"))
    a.insert()


@pytest.mark.databases(matrix=["postgres"])
def test_nosync_ends_the_wait_for_a_delayed_standby_which_does_not_reconnect(make_cluster):
    cluster = make_cluster(synchronous=None, lease="20s")
    a, b = cluster.a, cluster.b
    b.options.append("recovery_min_apply_delay=1h")
    b.tables["member"]["nofailover"] = True
    cluster.bootstrap(a)
    b.start()
    wait_for(lambda: cluster.promotable() == [a.name, b.name])
    a.insert()
    wait_for(lambda: "db-b (delayed)" in cluster.warning("standby_slows_commits"))
    b.settings["nosync"] = True
    b.reload()
    wait_for(lambda: not a.value("SHOW synchronous_standby_names"), timeout=30)
    wait_for(lambda: not cluster.warning("standby_slows_commits"))
    assert b.replicating()


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
@pytest.mark.parametrize("restart", [False, True], ids=["reload", "restart"])
@pytest.mark.parametrize("order", ["abc", "cba"], ids=["primary-first", "standbys-first"])
def test_a_group_of_the_previous_release_commits_throughout_its_upgrade(
    make_cluster, order, restart
):
    cluster = make_cluster(synchronous=None, lease="20s")
    a, b, c = cluster.hosts
    c.settings["nosync"], c.tables["member"]["nofailover"] = True, True
    for host in cluster.hosts:
        (host.home / "release").symlink_to(PREVIOUS.installed)
        host.env["PYTHONPATH"] = str(host.home / "release")
    cluster.bootstrap(a, b, c)
    wait_until_listed(cluster, a, b, c)

    for number, letter in enumerate(order, 1):
        host = getattr(cluster, letter)
        (host.home / "release").unlink()
        if restart:
            host.stop()
            host.start()
        else:
            host.reload()
        wait_for(lambda host=host: mode_of(host) == "on")
        primary = cluster.primary()
        if mode_of(primary) == "on":
            wait_for(lambda: c.name not in cluster.promotable())
        if (primary, mode_of(a), mode_of(b)) == (a, "on", "off") and cluster.database != "postgres":
            wait_for(lambda: cluster.warning("no_standby"))
        primary.insert()
        wait_for(lambda rows=number: all(one.count() == rows for one in cluster.hosts))
        wait_for(lambda: all(one.writable() or one.replicating() for one in cluster.hosts))

    wait_until_listed(cluster, a, b)
    wait_for(lambda: not cluster.warning("no_standby") and not cluster.warning("setting_differs"))
    primary.insert()
    primary.crash()
    assert cluster.primary().count() == 4


def mode_of(host):
    (group,) = json.loads(host.cluster.status())["groups"]
    member = next(one for one in group["members"] if one["id"] == host.name)
    return member["settings"].get("synchronous")
