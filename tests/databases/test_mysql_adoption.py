"""Adoption of existing MariaDB and MySQL servers, and clones into their disk layouts."""

import pymysql
import pytest

from tests.support.requirements import unavailable
from tools.harness.databases import wait_for
from tools.harness.unmanaged import replicate, start_without_agent

pytestmark = [pytest.mark.slow, pytest.mark.databases("mariadb", matrix=["mysql"])]


def check(host):
    result = host.agent("check")
    return result.returncode, result.stdout + result.stderr


@pytest.mark.locale("de_DE.UTF-8")
@pytest.mark.matrix
def test_a_primary_and_its_replica_keep_their_data_and_settings(cluster):
    a, b, logs = cluster.a, cluster.b, cluster.mkdir("logs")
    own = ("server_id=11", f"log_bin={logs}/shop-bin.log", "loose-gtid_domain_id=7")
    config = start_without_agent(a, *own, "max_connections=77")
    start_without_agent(b, "server_id=12", "log_bin=other-bin", "relay_log=incoming")
    replicate(b, a)
    a.create_table()
    a.insert(5)
    wait_for(lambda: b.count() == 5)
    if cluster.database == "mysql":
        b.sql("SET PERSIST super_read_only=OFF", "SET PERSIST read_only=OFF")
        b.sql("SET PERSIST max_connections=88", "SET PERSIST_ONLY skip_replica_start=OFF")

    a.options = ["no-such-option=1"]
    code, output = check(a)
    assert code != 0
    for obstacle in ("coord.database", f"log-bin={logs}/shop-bin", "'root'@", "no-such-option"):
        assert obstacle in output
    a.options, a.settings["config_file"] = [], config  # The settings of b are in its logs.
    query = "SELECT @@server_id, @@log_bin_basename, @@max_connections, @@skip_name_resolve"
    before = [host.sql(query) for host in (a, b)]
    inode = (b.data / "ibdata1").stat().st_ino
    for host in (b, a):
        (host.data / "coord.database").write_text("shop\n")
        code, output = check(host)
        assert code == 0, output
    b.stop()
    a.insert(1)  # Only the existing binary log has this for b.
    a.stop()

    cluster.bootstrap(a, b)
    assert [host.sql(query) for host in (a, b)] == before
    assert not b.writable()
    assert (b.data / "ibdata1").stat().st_ino == inode
    with pytest.raises(pymysql.OperationalError, match=r"1045|1698"):
        a.connect(user="root", password="")
    wait_for(lambda: cluster.coordctl("switchover", "orders").returncode == 0)
    wait_for(b.writable)
    b.insert(1)
    wait_for(lambda: a.count() == 7)
    assert (logs / "shop-bin.000001").exists()


@pytest.mark.matrix
def test_a_reclone_keeps_links_mounts_and_disks_and_sets_the_old_data_aside(cluster):
    a, b = cluster.a, cluster.b
    disk, logs, redo = (cluster.mkdir(name) for name in ("disk", "logs", "redo"))
    b.data.symlink_to(disk)
    (logs / "unrelated.log").write_text("kept")
    b.options = [f"log-bin={logs}/bin", "relay-log=relay/log", f"innodb-log-group-home-dir={redo}"]
    b.options += [f"innodb-undo-directory={redo}"]
    b.prefix = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" "$0" && exec "$@"', str(disk)]
    if cluster.run(*b.prefix, "true").returncode:
        unavailable("needs a private mount namespace")
    cluster.bootstrap(a, b)
    a.insert(3)
    b.stop()
    (b.data / "coord.reinit").touch()
    b.start()
    cluster.wait_for_standby(b, a)
    assert b.data.is_symlink()
    assert (logs / "unrelated.log").read_text() == "kept"
    assert list(cluster.dir.glob("disk/.coord/replaced/*/shop/t.ibd"))
    assert list(cluster.dir.glob("logs.coord/replaced/*/bin.000001"))
    position = (
        "SELECT @@gtid_executed" if cluster.database == "mysql" else "SELECT @@gtid_binlog_pos"
    )
    assert b.value(position) == a.value(position)


@pytest.mark.matrix
def test_clone_command_restores_a_snapshot_of_the_primary(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b, snapshot = cluster.a, cluster.b, cluster.mkdir("snapshot")
    cluster.bootstrap(a)
    a.insert(3)
    a.crash()
    assert cluster.run("cp", "-a", f"{a.data}/.", snapshot).returncode == 0
    (snapshot / "from-snapshot").touch()
    cluster.bootstrap(a)
    a.insert(2)
    b.settings["clone_command"] = f"cp -R {snapshot}/. {{target}}"
    b.start()
    cluster.wait_for_standby(b, a)
    assert b.count() == 5
    assert (b.data / "from-snapshot").exists()
