"""A forced primary that was restored from a snapshot must not reuse the GTIDs that it lost."""

import shutil
import sys
from pathlib import Path

import pytest

from tools.chaos.databases.crash_campaign import reboot
from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.matrix]


def reboot_and_force(host):
    cluster = host.cluster
    reboot(host)
    wait_for(lambda: f"--to {host}" in cluster.status())
    with wait_for(host.connect) as session:
        # The command returns when the primary serves, for which "strict" needs a standby.
        coordctl = Path(sys.executable).with_name("coordctl"), "-e", cluster.api
        cluster.spawn("failover", *coordctl, "failover", GROUP, "--to", host.name, "--yes")
        wait_for(host.writable)
        with pytest.raises(SQL_ERRORS):  # It would write under the old server id.
            session.query("SELECT 1")


def force_snapshot(cluster):
    """Leaves db-a writable with 1 of 21 rows, and db-b down with all of them."""
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(1)
    cluster.run("cp", "-a", a.data, a.home / "snapshot")
    a.insert(20)
    wait_for(lambda: b.count() == 21)
    cluster.wait_for_standby(b, a)
    cluster.crash()
    shutil.rmtree(a.data)
    (a.home / "snapshot").rename(a.data)
    reboot_and_force(a)


def assert_replaced_after_more_writes(cluster):
    a, b = cluster.a, cluster.b
    a.sql(*(f"INSERT INTO shop.t VALUES ({n})" for n in range(100, 130)))
    reboot(b)
    wait_for(lambda: b.count() == 31)
    assert sorted(b.sql("SELECT * FROM shop.t")) == sorted(a.sql("SELECT * FROM shop.t"))
    assert any((b.home / "data.coord/replaced").rglob("t.ibd"))
    a.insert(1)
    wait_for(lambda: b.count() == 32)


@pytest.mark.databases("mariadb", "mysql")
def test_a_copy_with_the_lost_transactions_is_replaced(cluster):
    force_snapshot(cluster)
    assert_replaced_after_more_writes(cluster)


@pytest.mark.databases("mariadb")
def test_it_is_replaced_after_the_primary_has_its_old_server_id_again(cluster):
    a = cluster.a
    force_snapshot(cluster)
    a.insert(1)  # Returns once db-b is no longer promotable.
    a.sql("DELETE FROM shop.t LIMIT 1")
    a.crash()
    reboot(a)
    wait_for(a.writable)
    assert_replaced_after_more_writes(cluster)


@pytest.mark.databases("mariadb", "mysql")
def test_a_matching_copy_follows_without_a_clone_and_can_take_over(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    cluster.crash()
    inode = (b.data / "shop").stat().st_ino
    reboot_and_force(a)
    reboot(b)
    cluster.wait_for_standby(b, a)
    a.insert(2)
    cluster.wait_for_standby(b, a)
    a.crash()
    assert cluster.primary().count() == 5
    assert (b.data / "shop").stat().st_ino == inode
