"""The manual's procedures on a group with TLS, a router and an earlier failover.

With PostgreSQL, the group also has an archive, a logical slot and quorum commit.
"""

import json
import re
from functools import partial

import pytest

from tests.support.databases.sessions import offer_tls
from tools.harness.databases import Host, wait_for
from tools.harness.processes import COORDCTL
from tools.harness.servers import GROUP
from tools.harness.unmanaged_postgres import append, oldest_programs, pg_upgrade, running
from tools.harness.wal_archive import close_segment

pytestmark = [pytest.mark.slow, pytest.mark.matrix, pytest.mark.needs("haproxy")]

POSTGRES = pytest.mark.databases("postgres")
LOST = "only on the old primary"


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(synchronous="strict")


def use_archive(cluster, name):
    folder = cluster.mkdir(name)
    store = "cmp -s %p $to || (test ! -e $to && cp %p $to.new && mv $to.new $to)"
    cluster.a.options = cluster.b.options = [
        "archive_mode=on",
        f"archive_command='to={folder}/%f; {store}'",
        f"restore_command='cp {folder}/%f %p'",
    ]


def use(cluster):
    """Leaves b as the primary with two rows. Returns the router, as a host to connect to."""
    a, b, postgres = cluster.a, cluster.b, cluster.database == "postgres"
    cluster.connect_arguments, _ = offer_tls(cluster)
    cluster.settings["sslrootcert" if postgres else "tls_ca"] = cluster.dir / "tls/ca.crt"
    if postgres:
        use_archive(cluster, "archive")
        cluster.options.append("wal_level=logical")
        cluster.settings["synchronous_quorum"] = 1
    cluster.bootstrap(a, b)
    router = Host(cluster, "router")
    options = ("--listen", router.address, "--protocol", "postgres" if postgres else "mysql")
    cluster.spawn("router", *COORDCTL, "-e", cluster.api, "router", GROUP, *options, "--state", "r")
    a.insert()
    if postgres:
        source = f"postgresql://coord:{cluster.password}@{a.address}"
        backup = ("-D", cluster.mkdir("backup"), "-d", source, "-Ncfast", "-Xnone")
        cluster.tool(cluster.bin / "pg_basebackup", *backup)
        b.crash()
        a.sql("SET synchronous_commit = local", f"CREATE TABLE lost AS SELECT '{LOST}'")
    a.crash()
    if postgres:
        b.start()
    wait_for(b.writable)
    a.start()
    cluster.wait_for_standby(a, b)
    if postgres:
        b.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
    wait_for(router.writable)
    router.insert()
    return router


def assert_works(router, primary, standby):
    cluster = router.cluster
    cluster.wait_for_standby(standby, primary)
    wait_for(lambda: cluster.coordctl("switchover", GROUP, "--force").returncode == 0)
    cluster.wait_for_standby(primary, standby)
    router.insert()
    wait_for(lambda: primary.count() == standby.count() == 3)

    def warnings():
        return {one["code"] for one in json.loads(cluster.status())["groups"][0]["warning_details"]}

    wait_for(lambda: warnings() <= {"data_set_aside"}, timeout=20)


def create_group_again(cluster):
    assert cluster.coordctl("group", "delete", GROUP).returncode == 0
    apply = ("config", "apply", "--yes")
    wait_for(lambda: GROUP in cluster.coordctl(*apply).stdout and GROUP in cluster.status())


@pytest.mark.any_version
def test_a_change_of_password(cluster):
    router = use(cluster)
    old, new = cluster.password, "another"
    for host in (cluster.a, cluster.b, router):
        host.connect = partial(host.connect, password=new)
    for lines in ((old, new), (new, old), (new,)):
        cluster.password = "\n".join(lines)
        cluster.a.reload()
        cluster.b.reload()
        if lines == (new, old):
            wait_for(cluster.a.replicating)
    assert_works(router, cluster.b, cluster.a)


@POSTGRES
def test_a_restore_to_a_point_after_the_failover(cluster):
    a, b, router = cluster.a, cluster.b, use(cluster)
    b.sql("SELECT pg_create_restore_point('good')", "DROP TABLE shop.t")
    wait_for((cluster.dir / "archive" / close_segment(b)).exists)
    a.stop()
    b.stop()
    create_group_again(cluster)
    append(cluster.dir / "backup/postgresql.auto.conf", "recovery_target_name = good")
    a.data.rename(a.home / "before-restore")
    a.settings["bootstrap_command"] = f"cp -a {cluster.dir}/backup/. {{target}}"
    a.start()
    wait_for(a.writable)
    b.start()
    assert b.agent("reinit", "--yes").returncode == 0
    assert_works(router, a, b)


@POSTGRES
def test_an_adoption_by_a_new_group(cluster):
    a, b, router = cluster.a, cluster.b, use(cluster)
    a.stop()
    b.stop()
    create_group_again(cluster)
    for host in (a, b):
        for file in host.data.glob("coord.*"):
            file.unlink()
        conf = host.data / "postgresql.conf"
        conf.write_text(re.sub(r"(?m)^include.*coord.*", "", conf.read_text()))
    (b.data / "standby.signal").unlink(missing_ok=True)
    a.start()
    b.start()
    wait_for(b.writable)
    assert b.value("SELECT slot_name FROM pg_replication_slots WHERE plugin > ''") == "cdc"
    assert_works(router, b, a)


@POSTGRES
def test_a_major_upgrade(cluster):
    new, cluster.bin = cluster.bin, oldest_programs(cluster)
    a, b, router = cluster.a, cluster.b, use(cluster)
    identifier = b.value("SELECT system_identifier::text FROM pg_control_system()")
    keeps_slots = int(b.value("SHOW server_version_num")) >= 170000
    b.sql("SELECT pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
    a.stop()
    b.stop()
    old, old_data, cluster.bin = cluster.bin, b.data, new
    a.data, b.data = a.home / "upgraded", b.home / "upgraded"
    login = ("-U", "coord", "-A", "scram-sha-256", "--pwfile", b.home / "password")
    cluster.tool(new / "initdb", "-ND", b.data, "-E", "UTF8", "--data-checksums", *login)
    pg_upgrade(b, old, old_data, "-O", "-c wal_level=logical")
    use_archive(cluster, "new-archive")
    b.settings["upgraded_from"] = identifier
    b.start()
    wait_for(b.writable)
    assert b.value("SELECT 'cdc' IN (SELECT slot_name FROM pg_replication_slots)") == keeps_slots
    a.start()
    assert_works(router, b, a)


@POSTGRES
def test_rows_are_recovered_from_the_kept_wal(cluster):
    use(cluster)
    kept = re.search(r" in (/[^\s:]+)", wait_for(lambda: cluster.warning("data_set_aside")))[1]
    reader = cluster.c
    reader.data = cluster.dir / "backup"
    (reader.data / "recovery.signal").touch()
    append(
        reader.data / "postgresql.auto.conf",
        f"restore_command = 'cp {kept}/%f %p || cp {cluster.dir}/archive/%f %p'",
        "recovery_target_timeline = 1",
        "archive_mode = off",
    )
    with running(reader):
        wait_for(reader.writable)
        assert reader.value("TABLE lost") == LOST
