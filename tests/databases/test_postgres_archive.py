"""The WAL archive stays complete across changes of role, or `status` says that it is not."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from tools import polling
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP
from tools.harness.wal_archive import WalArchive, close_segment

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres")]


def write_segments(primary, count):
    names = []
    for _ in range(count):
        primary.insert()
        names.append(close_segment(primary))
    return names


def copies(host):
    return sorted(path.name for path in host.home.glob("data.coord/unarchived/*/0*"))


def wait_until_complete(archive, primary):
    last = close_segment(primary)
    wait_for(lambda: not archive.gaps(primary, last), "the archive has no gap", timeout=40)
    wait_for(lambda: not archive.warnings(), "the warnings end")


def test_wal_from_an_outage_of_the_archive_survives_a_failover_and_a_rewind(make_cluster):
    cluster = make_cluster(lease="3s")
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    cluster.options += ["wal_keep_size=0"]
    cluster.bootstrap(a, b)
    archive.take_base_backup(a)
    archive.set(failing=True)
    unarchived = write_segments(a, 2)
    a.sql("CHECKPOINT")
    a.insert()
    wait_for(lambda: b.count() == 3)
    assert unarchived[0] in wait_for(lambda: cluster.warning("wal_archiving_fails"))
    b.sql("CHECKPOINT")  # It would remove the segments.

    a.crash()
    wait_for(b.writable)
    a.start()
    wait_for(a.replicating)
    assert copies(a) == unarchived

    a.crash()
    archive.set(failing=False)
    wait_until_complete(archive, b)
    assert archive.recover("SELECT count(*) FROM shop.t") == [(3,)]


@pytest.mark.matrix
def test_the_unfinished_segment_that_a_rewind_leaves_is_not_archived(make_cluster):
    """Each member's copy would differ, and the archive would refuse all but the first for good."""
    cluster = make_cluster()
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    cluster.options += ["wal_keep_size=0"]
    cluster.bootstrap(a, b)
    write_segments(a, 1)
    a.insert()
    unfinished = a.data / "pg_wal" / a.value("SELECT pg_walfile_name(pg_current_wal_lsn())")
    content = unfinished.read_bytes()
    a.crash()
    wait_for(b.writable)
    a.start()
    cluster.wait_for_standby(a, b)
    if not unfinished.exists():  # Older versions of pg_rewind remove it.
        unfinished.write_bytes(content)
    wait_for(lambda: not cluster.coordctl("switchover", GROUP, "--to", a.name).returncode)
    wait_for(a.writable)

    def is_removed():
        write_segments(a, 1)
        a.sql("CHECKPOINT")
        return not unfinished.exists()

    wait_for(is_removed)
    assert not archive.has(unfinished.name)


@pytest.mark.matrix
@pytest.mark.parametrize("rejoin", ["rewind", "reinit"])
def test_the_primary_fetches_what_only_a_former_primary_has(make_cluster, rejoin):
    cluster = make_cluster(synchronous="off")
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    if rejoin == "reinit":  # Also without a superuser, and with another size of segment.
        (cluster.dir / "replication").write_text("secret")
        cluster.settings |= {
            "replication_role": "copy",
            "replication_password_file": cluster.dir / "replication",
            "initdb_options": ["--wal-segsize=2"],
        }
    cluster.bootstrap(a)
    wait_until_complete(archive, a)
    archive.set(failing=True, strict=True)
    before_clone = write_segments(a, 2)
    b.start()
    polling.wait_for(lambda: "program as standby" in b.log(), timeout_s=75, interval_s=0.005)
    (record,) = b.home.glob("data.coord/unarchived/*/archive.json")
    assert json.loads(record.read_text())["archived"], "it may take over before its first check"
    cluster.wait_for_standby(b, a)
    b.stop()
    diverged = write_segments(a, 2)
    a.crash()
    b.start()
    force = ("failover", GROUP, "--to", b.name, "--yes")  # Unless the record trails far enough.
    wait_for(lambda: b.writable() or not cluster.coordctl(*force).returncode)
    archive.set(failing=False)
    assert before_clone[0] in wait_for(lambda: cluster.warning("wal_missing"))

    if rejoin == "reinit":
        assert a.agent("reinit", "--yes", "--discard").returncode == 0
    a.start()
    wait_for(lambda: archive.has(*before_clone, *diverged), "the old primary's WAL is archived")
    wait_until_complete(archive, b)
    wait_for(lambda: not copies(a), "the copies are deleted")
    assert not archive.repeated()


@pytest.mark.matrix
def test_a_gap_is_reported_until_it_is_accepted(make_cluster):
    cluster = make_cluster()
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    cluster.bootstrap(a)
    archive.set(failing=True)
    lost = write_segments(a, 1)
    b.start()
    cluster.wait_for_standby(b, a)
    a.crash()
    archive.set(failing=False)
    assert lost[0] in wait_for(lambda: cluster.warning("wal_missing"))

    b.stop()
    b.start()
    wait_for(b.writable)
    warning = wait_for(lambda: cluster.warning("wal_missing"))
    Path(re.search(r"create the file (\S+)", warning)[1]).touch()
    wait_for(lambda: not archive.warnings())


@pytest.mark.matrix
def test_switchovers_repeat_no_file_and_do_not_wait_for_a_hanging_command(make_cluster):
    cluster = make_cluster()
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    archive.set(strict=True)
    cluster.bootstrap(a, b)
    write_segments(a, 1)
    assert cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0
    cluster.wait_for_standby(a, b)
    wait_until_complete(archive, b)

    archive.set(hanging=True)
    write_segments(b, 2)
    assert cluster.coordctl("switchover", GROUP, "--to", a.name).returncode == 0
    cluster.wait_for_standby(b, a)
    assert "archiving delays the shutdown" in b.log()
    assert "rewinding" not in b.log()
    archive.set(hanging=False)
    wait_until_complete(archive, a)
    assert not archive.repeated()


@pytest.mark.matrix
def test_a_stopped_primary_leaves_no_warning_about_the_segment_that_it_archived_last(cluster):
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    archive.set(strict=True)
    cluster.bootstrap(a, b)
    a.stop()
    wait_for(b.writable)
    wait_until_complete(archive, b)
    wait_until_complete(archive, b)
    assert "WARNING the WAL archive" not in b.log()


@pytest.mark.matrix
def test_a_file_that_the_archive_refuses_does_not_block_the_others(make_cluster):
    cluster = make_cluster()
    a, b, archive = cluster.a, cluster.b, WalArchive(cluster)
    cluster.bootstrap(a, b)
    archive.set(failing=True)
    refused, other = write_segments(a, 2)
    a.insert()
    a.crash()
    (archive.directory / f"{refused}.gz").write_text("half a file")
    archive.set(failing=False)
    wait_for(b.writable)
    newest = close_segment(b)
    wait_for(lambda: archive.has(other, newest))
    assert refused in wait_for(lambda: cluster.warning("wal_backlog_fails"))
    b.sql("CHECKPOINT")
    assert (b.data / "pg_wal" / refused).exists()


@pytest.mark.matrix
@pytest.mark.parametrize("method", ["always", "library", "pgbackrest"])
def test_other_ways_to_archive(cluster, method):
    a, b, directory = cluster.a, cluster.b, cluster.mkdir("archive")
    store, away = directory / "store", directory / "away"
    cluster.tool("mkdir", store)
    cluster.options += [f"archive_mode={'always' if method == 'always' else 'on'}"]
    tool = f"pgbackrest --config={directory}/conf --stanza=main"
    if method == "pgbackrest":
        if not shutil.which("pgbackrest"):
            pytest.skip("pgBackRest is not installed")
        (directory / "conf").write_text(
            f"[global]\nrepo1-path={store}\nlock-path={directory}\nlog-level-file=off\n"
            f"compress-type=lz4\n[main]\npg1-path={a.data}\n"
        )
        for host in (a, b):
            host.options = [f"archive_command={tool} --pg1-path={host.data} archive-push %p"]
    elif method == "library":
        found = cluster.tool(cluster.bin / "postgres", "--describe-config")
        if "archive_library" not in found:
            pytest.skip("archive_library needs PostgreSQL 15")
        cluster.options += ["archive_library=basic_archive"]
        cluster.options += [f"basic_archive.archive_directory={store}"]
    else:
        cluster.options += [f"archive_command=cp %p {store}/%f"]
    cluster.bootstrap(a, b)
    if method == "pgbackrest":
        create = (*shlex.split(tool), "--no-online", "stanza-create")
        created = cluster.run(*cluster.as_account, *create)
        if "unexpected control version" in created.stdout + created.stderr:
            pytest.skip("this pgBackRest is older than the server")

    def archived(names):
        complete = [file.name for file in store.rglob("*") if file.suffix != ".tmp"]
        return all(any(file.startswith(name) for file in complete) for name in names)

    first = write_segments(a, 1)
    wait_for(lambda: archived(first))
    store.rename(away)
    names = write_segments(a, 2)
    a.insert()
    a.crash()
    away.rename(store)
    wait_for(lambda: archived(names), timeout=40)
    a.start()
    cluster.wait_for_standby(a, cluster.primary())
    wait_for(lambda: not copies(a))
