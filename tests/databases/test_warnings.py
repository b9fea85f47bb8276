"""Warnings about a primary's settings and files appear in `status`, and end with their cause."""

import os
import re
from pathlib import Path

import pytest

from coord.core.warnings import Code, DatabaseCode, ReplicationCode
from tests.support.databases.sessions import offer_tls
from tools.harness.databases import wait_for
from tools.harness.unmanaged_postgres import append
from tools.harness.wal_archive import WalArchive, close_segment

pytestmark = pytest.mark.slow


def test_every_code_of_a_database_is_awaited_in_the_status_of_real_servers():
    tests = "".join(path.read_text() for path in Path(__file__).parent.glob("test_*.py"))
    awaited = set(re.findall(r'(?<!not )cluster\.warning\("(\w+)"\)', tests))
    codes = (*vars(DatabaseCode).values(), *vars(ReplicationCode).values())
    assert {code.name for code in codes if isinstance(code, Code)} <= awaited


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


@pytest.mark.matrix
@pytest.mark.any_version
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system")
def test_an_expiring_certificate_and_a_nearly_full_disk(cluster):
    a, disk = cluster.a, cluster.mkdir("disk")
    offer_tls(cluster, days=1)
    mount = f'mount -t tmpfs -o size=2g none {disk} && exec "$@"'
    a.data, a.prefix = disk / "data", ["unshare", "--mount", "sh", "-c", mount, "sh"]
    cluster.bootstrap(a)
    wait_for(lambda: cluster.warning("server_certificate_expires"), timeout=20)
    assert not cluster.warning("volume_space_low")
    filler = Path(f"/proc/{a.process.pid}/root{disk}/filler")
    with filler.open("wb") as file:
        room = os.fstatvfs(file.fileno())
        os.posix_fallocate(file.fileno(), 0, room.f_bavail * room.f_frsize - (190 << 20))
    wait_for(lambda: cluster.warning("volume_space_low"))
    a.insert()
    filler.unlink()
    wait_for(lambda: not cluster.warning("volume_space_low"))


@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.any_version
def test_an_archive_that_hangs_across_a_failover(make_cluster):
    cluster = make_cluster(lease="4s")
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    cluster.bootstrap(a, b)
    archive.set(hanging=True)
    close_segment(a)
    a.insert()
    a.crash()
    wait_for(b.writable)
    a.start()
    wait_for(lambda: cluster.warning("wal_kept"))
    wait_for(lambda: cluster.warning("wal_archiving_stalled"))
    archive.set(hanging=False)
    wait_for(lambda: not archive.warnings())


@pytest.mark.databases(matrix=["postgres"])
def test_a_syntax_error_that_keeps_the_list_of_standbys_from_changing(cluster):
    a = cluster.a
    cluster.bootstrap(a, cluster.b)
    before = (file := a.data / "postgresql.conf").read_text()
    append(file, "no valid line")
    cluster.b.crash()
    wait_for(lambda: cluster.warning("sync_settings_overridden"))
    file.write_text(before)
    wait_for(lambda: not cluster.warning("sync_settings_overridden"))
    a.insert()
