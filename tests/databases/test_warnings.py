"""Warnings about a primary's settings and files appear in `status`, and end with their cause."""

import pytest

from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow


@pytest.mark.databases("postgres")
def test_a_foreign_archive_and_weak_commits(cluster):
    archive = cluster.mkdir("archive")
    (archive / "00000002.history").write_text("1\t0/1000000\tof another database\n")
    cluster.options.append(f"restore_command='cp {archive}/%f %p'")
    cluster.bootstrap(cluster.a)
    cluster.a.sql("CREATE ROLE fast", "ALTER ROLE fast SET synchronous_commit = off")
    wait_for(lambda: "00000002.history" in cluster.warning("wal_archive_foreign"))
    wait_for(lambda: "ALTER ROLE fast" in cluster.warning("weak_commit_default"))
    (archive / "00000002.history").unlink()
    cluster.a.sql("DROP ROLE fast")
    wait_for(lambda: not any(map(cluster.warning, ["wal_archive_foreign", "weak_commit_default"])))


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_binary_logs_expire_on_all_members(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    assert all(host.value("SELECT @@binlog_expire_logs_seconds") for host in (a, b))
    assert not cluster.warning("binary_log_unlimited")
    b.sql("SET GLOBAL binlog_expire_logs_seconds = 1")
    first = b.value("SHOW BINARY LOGS")
    wait_for(lambda: b.sql("FLUSH BINARY LOGS", "SHOW BINARY LOGS")[0][0] != first)
    b.sql("SET GLOBAL binlog_expire_logs_seconds = 0")
    wait_for(lambda: cluster.warning("binary_log_unlimited"))
