"""Existing PostgreSQL servers come under coord with their data and settings."""

import shutil
from contextlib import ExitStack

import pytest

from tools.harness.databases import wait_for
from tools.harness.unmanaged_postgres import (
    PATRONI_PYTHON,
    Patroni,
    append,
    base_backup,
    create_debian_cluster,
    initdb,
    oldest_programs,
    pg_upgrade,
    running,
)

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres")]

IDENTIFIER = "SELECT system_identifier::text FROM pg_control_system()"


def other_slots(host):
    query = "SELECT slot_name FROM pg_replication_slots WHERE slot_name !~ '^coord_'"
    return {name for (name,) in host.sql(query)}


def file_identity(host):
    """Changes if the host is cloned."""
    found = (host.data / "base/1/112").stat()  # An index that nothing writes to.
    return found.st_ino, found.st_mtime_ns


def passes_check(host):
    result = host.agent("check")
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


def switch_over(cluster, old, new):
    cluster.wait_for_standby(new, old)
    wait_for(lambda: cluster.coordctl("switchover", "orders", "--to", new.name).returncode == 0)
    wait_for(new.writable)
    cluster.wait_for_standby(old, new)


@pytest.mark.parametrize("first", ["replica", pytest.param("primary", marks=pytest.mark.matrix)])
def test_a_primary_and_its_replica_are_adopted_in_either_order(cluster, first):
    primary, replica = cluster.b, cluster.a
    initdb(primary, "wal_level = logical", "max_wal_senders = 30")
    with ExitStack() as old_primary, ExitStack() as old_replica:
        old_primary.enter_context(running(primary))
        primary.create_table()
        primary.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
        primary.sql("SELECT pg_create_physical_replication_slot('backups', true)")
        base_backup(replica, primary, "replica")
        old_replica.enter_context(running(replica))
        before = file_identity(replica)
        steps = [(replica, old_replica), (primary, old_primary)]
        for rows, (host, server) in enumerate(steps if first == "replica" else steps[::-1], 1):
            server.close()
            host.start()
            wait_for(primary.writable)
            wait_for(replica.replicating)
            primary.insert()
            wait_for(lambda rows=rows: replica.count() == rows)
            assert not replica.writable()
    cluster.wait_for_standby(replica, primary)
    wait_for(lambda: other_slots(primary) == {"cdc", "backups"})
    assert file_identity(replica) == before
    for host in (primary, replica):
        assert host.value("SHOW wal_level") == "logical"
        assert host.value("SHOW max_wal_senders") == "30"


@pytest.mark.skipif(not shutil.which("pg_createcluster"), reason="needs postgresql-common")
@pytest.mark.matrix
@pytest.mark.any_version
def test_a_debian_cluster_keeps_its_files_and_passes_its_settings_to_a_clone(cluster):
    a, b = cluster.a, cluster.b
    cluster.settings["programs"] = None
    etc = create_debian_cluster(a)
    append(etc / "conf.d/tuning.conf", "work_mem = 7MB", "wal_keep_size = 3GB")
    before = {file: file.read_bytes() for file in etc.rglob("*.conf")}
    assert "start.conf" in passes_check(a)
    cluster.bootstrap(a, b)
    switch_over(cluster, a, b)
    for host in (a, b):
        assert host.value("SHOW work_mem") == "7MB"
        assert host.value("SHOW wal_keep_size") == "3GB"
    assert a.value("SHOW hba_file") == str(etc / "pg_hba.conf")
    assert b.value("SHOW hba_file") == str(b.data / "pg_hba.conf")
    assert {file: file.read_bytes() for file in etc.rglob("*.conf")} == before


@pytest.mark.matrix
@pytest.mark.skipif(not shutil.which("pg_createcluster"), reason="needs postgresql-common")
@pytest.mark.any_version
def test_a_debian_cluster_keeps_its_settings_through_rewind_and_reinit(cluster):
    a, b = cluster.a, cluster.b
    cluster.settings["programs"] = None
    etc = create_debian_cluster(a)
    cluster.bootstrap(a, b)
    b.stop()
    a.insert(3)
    a.crash()
    append(etc / "postgresql.conf", "work_mem = 9MB")
    b.start()
    wait_for(
        lambda: cluster.coordctl("failover", "orders", "--to", b.name, "--yes").returncode == 0
    )
    wait_for(b.writable)
    a.start()
    cluster.wait_for_standby(a, b)
    assert (a.count(), a.value("SHOW work_mem")) == (0, "9MB")
    before = file_identity(a)
    assert a.agent("reinit", "--yes").returncode == 0
    wait_for(lambda: file_identity(a) != before and a.replicating())
    assert a.value("SHOW work_mem") == "9MB"


@pytest.mark.matrix
@pytest.mark.skipif(
    not PATRONI_PYTHON.exists(), reason="scripts/long/test-database-matrix installs Patroni"
)
def test_migration_from_patroni(cluster):
    dynamic = {
        "synchronous_mode": True,
        "slots": {"backups": {"type": "physical"}},
        "postgresql": {"parameters": {"max_connections": 120, "wal_level": "logical"}},
    }
    with Patroni(cluster, dynamic) as patroni:
        primary = cluster.primary()
        replicas = [host for host in cluster.hosts if host is not primary]
        for host in replicas:
            wait_for(host.replicating)
        wait_for(lambda: len(other_slots(primary)) == 3)
        wait_for(lambda: primary.value("SHOW synchronous_standby_names"))
        primary.create_table()
        assert "patronictl pause" in passes_check(primary)
        before = [file_identity(host) for host in cluster.hosts]
        patroni.pause()
        patroni.stop()
        for host in (*replicas, primary):
            patroni.stop_server(host)
            host.start()
            wait_for(host.writable if host is primary else host.replicating)
            primary.insert()
    for host in replicas:
        cluster.wait_for_standby(host, primary)
        wait_for(lambda host=host: other_slots(host) <= {"backups"})
    wait_for(lambda: other_slots(primary) == {"backups"})
    switch_over(cluster, primary, replicas[0])
    assert [file_identity(host) for host in cluster.hosts] == before
    for host in cluster.hosts:
        assert host.count() == 3
        assert host.value("SHOW max_connections") == "120"
        assert host.value("SHOW wal_level") == "logical"


@pytest.mark.matrix
def test_major_upgrade(cluster):
    """From the oldest version to the one under test, as in the guide `postgres-upgrade.md`."""
    a, b = cluster.a, cluster.b
    old_bin = cluster.settings["programs"] = oldest_programs(cluster)
    initdb(a, binaries=old_bin)

    def use_archive(name):
        folder = cluster.mkdir(name)
        a.options = b.options = [
            "archive_mode=on",
            f"archive_command='cp %p {folder}/new && mv {folder}/new {folder}/%f'",
            f"restore_command='cp {folder}/%f %p'",
        ]
        return folder

    archive = use_archive("old-archive")
    cluster.bootstrap(a, b)
    switch_over(cluster, a, b)  # The upgrade then lowers the timeline.
    wait_for((archive / "00000002.history").exists)
    b.insert(5)
    old_identifier = b.value(IDENTIFIER)
    a.stop()
    b.stop()

    old_data, b.data = b.data, b.home / "upgraded"
    initdb(b)
    pg_upgrade(b, old_bin, old_data)
    del cluster.settings["programs"]
    b.start()
    wait_for(lambda: f'upgraded_from = "{old_identifier}"' in b.log())
    assert not b.writable()
    b.stop()

    b.settings["upgraded_from"] = old_identifier
    assert "00000002.history" in str(b.agent("check"))
    use_archive("new-archive")
    assert "00000002.history" not in str(b.agent("check"))
    b.start()
    wait_for(b.writable)
    a.data = a.home / "upgraded"
    a.start()
    switch_over(cluster, b, a)
    assert a.count() == 5
    assert a.value(IDENTIFIER) != old_identifier
    assert a.value("SHOW server_version") in cluster.tool(cluster.bin / "postgres", "--version")
