"""The agent's nightly backups, on real servers."""

import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from coord.agent.backups.jobs import BackupJobs
from coord.agent.backups.worker import JOB_VARIABLE
from coord.agent.config.load import load
from tools.harness.databases import GROUP, wait_for

pytestmark = pytest.mark.slow


def schedule(*hosts, **keys):
    for host in hosts:
        host.tables["backup"] = {"directory": str(host.home / "backups"), **keys}


def backups(host):
    return sorted((host.home / "backups").glob("2*"))


def connect(host):
    return closing(
        host.connect(**{"dbname": "stock"} if is_postgres(host) else {"database": "stock"})
    )


def is_postgres(host):
    return host.cluster.database == "postgres"


def fill(host):
    host.sql("CREATE DATABASE stock")
    with connect(host) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE big (n int PRIMARY KEY, filler text)")
        for n in range(60):
            cursor.execute("INSERT INTO big VALUES (%s, %s)", (n, os.urandom(30_000).hex()))


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
def test_the_primary_dumps_and_copies_and_a_former_one_deletes_its_old_backups(cluster):
    a, b, away = cluster.a, cluster.b, cluster.mkdir("away")
    schedule(a, b, keep=2, copy_command=f"cp -r {{source}} {away}")
    for day in ("01", "02"):
        (b.home / f"backups/200101{day}T030000Z").mkdir(parents=True)
    old = backups(b)
    cluster.bootstrap(a)
    (folder,) = wait_for(lambda: backups(a))
    wait_for((folder / ".copied").exists)
    (dump, *_) = folder.glob("*.dump")
    assert (away / folder.name / dump.name).read_bytes() == dump.read_bytes()
    assert not any(one.stat().st_mode & 0o077 for one in (folder, *folder.iterdir()))
    wait_for(lambda: f"a:{folder}" in "".join(cluster.coordctl("status").stdout.split()))
    b.start()
    wait_for(lambda: backups(b) == old[1:])


@pytest.mark.extended
@pytest.mark.databases("postgres")
@pytest.mark.parametrize("event", ["switchover", "reload", "stop", "timeout"])
def test_a_backup_that_hangs_is_ended(cluster, event):
    a, b, file = cluster.a, cluster.b, cluster.mkdir("command") / "pid"
    limit = {"timeout": "2s"} if event == "timeout" else {}
    schedule(a, command=f"sh -c 'sleep 600 & echo $! >>{file}; wait'", **limit)
    cluster.bootstrap(a, b)
    pid = wait_for(lambda: file.exists() and file.read_text().split())[0]
    if event == "switchover":
        wait_for(lambda: cluster.coordctl("switchover", GROUP).returncode == 0)
    elif event == "timeout":
        wait_for(lambda: "within its `timeout`" in a.log())
    else:
        getattr(a, event)()
    wait_for(lambda: not Path("/proc", pid).exists())
    assert not backups(a)


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_status_warns_of_a_late_backup_that_fails(cluster):
    schedule(cluster.a, command="false")
    (cluster.a.home / "backups/20010101T030000Z").mkdir(parents=True)
    cluster.bootstrap(cluster.a)
    wait_for(lambda: "`command` has failed" in cluster.warning("database_backup_overdue"))


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_status_warns_after_the_third_failed_copy(cluster):
    a = cluster.a
    schedule(a, copy_command="false {source}")
    cluster.bootstrap(a)
    wait_for(lambda: a.log().count("cannot copy a backup") == 2)
    assert not cluster.warning("database_backup_not_copied")
    wait_for(lambda: "`copy_command` has failed" in cluster.warning("database_backup_not_copied"))


STALLED = """
import os, runpy, sys
from coord.sqldump import spool

def stall(file):
    if "stock" in str(file.name):
        print(flush=True)
        sys.stdin.read()

os.fsync, spool.PART_BYTES, spool.room = stall, 1 << 16, lambda *_: 2
runpy.run_module("coord.agent.backups.worker", run_name="__main__")
"""
"""A worker whose disk takes no more of `stock` until its input ends, so it keeps its locks."""


@contextmanager
def dumping(host):
    """Yields the worker, and a function that waits for its end and returns why it has failed."""

    def cause():
        return Path(job["cause_file"]).read_text() if worker.wait(60) else ""

    member = load(host.home / "agent.toml").members[0]
    draft = Path(tempfile.mkdtemp(dir=host.home))
    job = BackupJobs(None, member.database, host.home, None)._prepare_dump(draft)
    job["passwords"].insert(0, "an earlier one")
    environment = os.environ | {JOB_VARIABLE: json.dumps(job)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", STALLED], env=environment, **pipes) as worker:
        try:
            yield worker, cause
        finally:
            worker.kill()


@pytest.mark.databases("postgres", "mariadb", matrix=["mysql"])
class TestBesideAnApplication:
    @pytest.fixture(autouse=True)
    def stock(self, primary):
        fill(primary)
        yield
        primary.sql("DROP DATABASE IF EXISTS stock" + " WITH (FORCE)" * is_postgres(primary))

    @pytest.mark.parametrize("statement", ["ALTER TABLE big ADD m int", "DROP DATABASE stock"])
    def test_a_dump_gives_up_for_a_migration(self, primary, statement):
        session = connect(primary) if "big" in statement else closing(primary.connect())
        with (
            ThreadPoolExecutor() as pool,
            session as connection,
            dumping(primary) as (worker, cause),
        ):
            assert worker.stdout.readline()
            pool.submit(connection.cursor().execute, statement).result(60)
            assert cause() == "stock: a session has waited 2 s for a lock"

    def test_a_database_that_is_dropped_before_its_turn_is_left_out(self, primary):
        primary.sql("CREATE DATABASE temporary")
        with dumping(primary) as (worker, cause):
            assert worker.stdout.readline()
            # PostgreSQL's DROP would wait for the stalled session.
            renaming = "ALTER DATABASE temporary RENAME TO renamed"
            primary.sql(renaming if is_postgres(primary) else "DROP DATABASE temporary")
            worker.stdin.close()
            assert cause() == ""


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_a_migration_that_deadlocks_with_a_dump_succeeds(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    fill(a)
    waited = "SELECT true FROM pg_locks WHERE NOT granted AND waitstart < now() - interval '1 s'"
    with connect(a) as connection:
        connection.execute("CREATE TABLE later (n int)")
        connection.execute("BEGIN; ALTER TABLE later ADD m int")
        with dumping(a) as (_, cause):
            wait_for(lambda: a.value(waited))
            connection.execute("ALTER TABLE big ADD m int; COMMIT")
            assert "while it waited for another one" in cause()
