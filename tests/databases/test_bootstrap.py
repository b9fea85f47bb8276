"""A group's first database from a backup. test_setup_guides.py does it with pgBackRest."""

import time

import pytest

from tests.support.databases.restore import LEAKED, TIMELINE
from tools.harness.databases import wait_for
from tools.harness.processes import live_processes
from tools.harness.servers import GROUP
from tools.harness.unmanaged_postgres import initdb, running

pytestmark = pytest.mark.slow


def script(cluster, name, *lines):
    """Returns a bootstrap_command that runs these lines in its target."""
    file = cluster.dir / name
    file.write_text("\n".join(("set -e", 'cd "$1"', *lines, "")))
    return f"sh {file} {{target}}"


def take_backup(host, archive):
    """Two rows precede the restore point `good`, and three follow it."""
    cluster, backup = host.cluster, host.cluster.mkdir("backup")
    source = f"postgresql://coord:{cluster.password}@{host.address}"
    cluster.tool(cluster.bin / "pg_basebackup", "-D", backup, "-d", source, "-Ncfast", "-Xnone")
    host.insert(2)
    host.sql("SELECT pg_create_restore_point('good')")
    host.insert(3)
    wait_for((archive / host.value("SELECT pg_walfile_name(pg_switch_wal())")).exists)


def restore(cluster, archive, target, *first, name="restore"):
    settings = f"restore_command = 'cp {archive}/%f %p'\nrecovery_target_name = {target}"
    copy = f"cp -a {cluster.dir}/backup/. ."
    return script(cluster, name, copy, *first, f'echo "{settings}" >> postgresql.auto.conf')


def shows(cluster, text):
    def found():
        assert not any(host.writable() for host in cluster.hosts)
        return text in cluster.status()

    wait_for(found, text)


def recreate_group(cluster):
    assert cluster.coordctl("group", "delete", GROUP).returncode == 0
    wait_for(lambda: cluster.coordctl("group", "create", GROUP, "--lease", "6s").returncode == 0)


def reinit_once_refused(host):
    wait_for(lambda: "a restored backup separates" in host.log(), f"{host} refuses")
    assert not list(host.home.glob("data.coord/replaced/*-data-*"))
    assert host.agent("reinit", "--yes").returncode == 0


@pytest.fixture
def archive(cluster):
    return cluster.mkdir("archive")


@pytest.fixture
def foreign_backup(cluster, archive):
    """Of a server that coord never ran."""
    initdb(cluster.c, "archive_mode = on", f"archive_command = 'cp %p {archive}/%f'")
    with running(cluster.c):
        cluster.c.create_table()
        take_backup(cluster.c, archive)


@pytest.mark.databases("postgres")
def test_a_group_is_rolled_back_and_its_newer_data_are_kept(cluster, archive):
    a, b, _ = cluster.hosts
    cluster.settings["initdb_options"] = ["--wal-segsize=1"]
    cluster.options += ["archive_mode=on", f"archive_command=cp %p {archive}/%f"]
    cluster.bootstrap(a)
    take_backup(a, archive)
    cluster.password = "newer than the backup"
    a.connect(password="only-for-tests").execute(f"ALTER ROLE coord PASSWORD '{cluster.password}'")
    a.stop()
    (archive / "00000002.history").write_text("1\t0/FFFFFF0\tan earlier restore\n")
    recreate_group(cluster)

    b.settings["bootstrap_command"] = restore(cluster, archive, "unknown")
    b.start()
    shows(cluster, "recovery ended before configured recovery target was reached")
    assert not list(b.data.iterdir())
    assert not list(archive.glob("00000003*"))

    current = "echo 'recovery_target_timeline = current' >> postgresql.auto.conf"
    b.settings["bootstrap_command"] = restore(cluster, archive, "good", current, name="fixed")
    b.reload()
    wait_for(b.writable)
    assert (b.count(), b.value(TIMELINE)) == (2, 3)
    wait_for((archive / "00000003.history").exists)

    a.settings["bootstrap_command"] = "false"
    a.start()
    b.insert(10)
    reinit_once_refused(a)
    wait_for(lambda: a.count() == 12)
    (kept,) = a.home.glob("data.coord/replaced/*-data-*.json")
    assert '"expendable": false' in kept.read_text()
    assert a.sql(LEAKED) == b.sql(LEAKED) == []


@pytest.mark.databases(matrix=["postgres"])
def test_an_unintended_restore_replaces_no_data_and_can_be_undone(cluster, archive):
    a, b, c = cluster.hosts
    cluster.options += ["archive_mode=on", f"archive_command=cp %p {archive}/%f"]
    cluster.bootstrap(a, c)
    take_backup(a, archive)
    wait_for(lambda: c.count() == 5)
    c.stop()
    a.stop()
    recreate_group(cluster)

    cluster.settings["bootstrap_command"] = restore(cluster, archive, "good")
    b.start()
    wait_for(b.writable)
    for host in (a, c):
        host.start()
    for host in (a, c):
        wait_for(lambda host=host: "a restored backup separates" in host.log())
    wait_for(lambda: "coord-agent reinit" in cluster.status())

    for host in (a, c, b):
        host.stop()
    recreate_group(cluster)
    a.start()
    c.start()
    assert cluster.primary().count() == 5
    b.start()
    reinit_once_refused(b)
    wait_for(lambda: a.count() == b.count() == c.count() == 5)


@pytest.mark.databases(matrix=["postgres"])
def test_no_member_creates_an_empty_database_after_a_failed_restore(cluster):
    a, b, _ = cluster.hosts
    a.settings["bootstrap_command"] = "no-such-program"
    assert "cannot run no-such-program" in a.agent("check").stderr
    a.settings["bootstrap_command"] = "true"
    a.start()
    shows(cluster, "left no database")
    b.start()
    shows(cluster, "waits for db-a to restore")
    a.stop()
    cluster.coordctl("--timeout", "3s", "failover", GROUP, "--to", b.name, "--yes")
    wait_for(lambda: b.status()["term"])
    shows(cluster, "waits for db-a to restore")
    assert not (b.data / "PG_VERSION").exists()


@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.usefixtures("foreign_backup")
def test_a_slow_restore_is_awaited_and_an_interrupted_one_repeated(cluster, archive):
    a, b, _ = cluster.hosts
    limit = ("group", "set", GROUP, "--serve-timeout", "3s")
    wait_for(lambda: cluster.coordctl(*limit).returncode == 0)
    gate = cluster.mkdir("gate")
    wait = f"touch {gate}/waiting; while ! test -e {gate}/open; do sleep 0.1; done;"
    command = restore(cluster, archive, "good", f"echo >> {gate}/runs", "touch standby.signal")
    file = cluster.dir / "restore"
    file.write_text(file.read_text().replace("'cp ", f"'{wait} cp "))
    cluster.settings |= {"bootstrap_command": command, "role": "admin"}
    cluster.connect_arguments["user"] = "admin"
    a.tables["process"] = {"start_timeout": "5s"}
    a.start()
    wait_for((gate / "waiting").exists)
    pid_file = a.home / "data.coord/new/postmaster.pid"
    for interrupt in (lambda: (a.crash(), a.start()), a.reload):
        server = int(pid_file.read_text().split()[0])
        (gate / "waiting").unlink()
        interrupt()
        wait_for((gate / "waiting").exists)
        assert server not in live_processes()
    b.start()
    began = time.monotonic()
    wait_for(lambda: shows(cluster, "it is restoring") or time.monotonic() > began + 7)
    (gate / "open").touch()
    wait_for(lambda: a.count() == b.count() == 2)
    assert (gate / "runs").read_text() == "\n\n\n"
    assert "the backup's archive_command" in a.log()

    cluster.wait_for_standby(b, a)
    a.insert(1)
    a.crash()
    wait_for(b.writable)
    a.start()
    wait_for(lambda: a.replicating() and a.count() == 3)
    assert not list(a.home.glob("data.coord/replaced/*-data-*"))


@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.usefixtures("foreign_backup")
def test_a_copy_without_recovery_settings_gets_a_new_timeline(cluster):
    a = cluster.a
    a.settings["bootstrap_command"] = f"cp -a {cluster.c.data}/. {{target}}"
    a.options = ["archive_mode=off"]
    a.start()
    wait_for(a.writable)
    assert (a.count(), a.value(TIMELINE)) == (5, 2)


@pytest.mark.databases(matrix=["postgres"])
def test_a_standby_that_has_read_the_new_timeline_from_the_archive_is_set_aside(cluster, archive):
    a, b, c = cluster.hosts
    cluster.settings["initdb_options"] = ["--wal-segsize=1"]
    cluster.options += ["archive_mode=on", f"archive_command=cp %p {archive}/%f"]
    cluster.options.append(f"restore_command=cp {archive}/%f %p")
    cluster.bootstrap(a, c)
    take_backup(a, archive)
    a.sql("CHECKPOINT")
    wait_for(lambda: c.count() == 5)
    c.sql("CHECKPOINT")
    c.stop()
    a.stop()
    recreate_group(cluster)

    a.data.rename(a.home / "before")
    cluster.settings["bootstrap_command"] = restore(cluster, archive, "good")
    a.start()
    wait_for(a.writable)
    b.start()
    for _ in range(4):
        a.sql("INSERT INTO shop.t VALUES (1)", "SELECT pg_switch_wal()")
    cluster.wait_for_standby(b, a)
    assert cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0
    (segment, *_) = sorted(archive.glob("00000002" + "?" * 16))
    cluster.tool("cp", segment, archive / "00000002.history", c.data / "pg_wal")
    c.start()
    reinit_once_refused(c)
    wait_for(lambda: c.replicating() and c.count() == 6)
    (kept,) = c.home.glob("data.coord/replaced/*-data-*.json")
    assert '"expendable": false' in kept.read_text()


@pytest.mark.databases(matrix=["postgres"])
@pytest.mark.usefixtures("foreign_backup")
def test_copies_of_an_earlier_restore_of_the_same_backup_are_set_aside(cluster, archive):
    """Both restores leave the backup's timeline at the same position, for the same number."""
    a, b, c = cluster.hosts
    c.data.rename(c.home / "original")
    cluster.options.append("archive_mode=off")
    cluster.settings["bootstrap_command"] = restore(cluster, archive, "good")
    a.start()
    wait_for(a.writable)
    b.start()
    c.start()
    for host in (b, c):
        cluster.wait_for_standby(host, a)
    a.insert(1)
    c.stop()
    wait_for(lambda: cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0)
    wait_for(b.writable)
    b.insert(1)
    a.stop()
    b.stop()
    recreate_group(cluster)

    a.data.rename(a.home / "before")
    a.start()
    wait_for(a.writable)
    for _ in range(6):  # So that c seems to be merely behind.
        a.sql("SET synchronous_commit = off", "INSERT INTO shop.t VALUES (1)")
        a.sql("SELECT pg_switch_wal()")
    b.start()
    c.start()
    for host in (b, c):
        reinit_once_refused(host)
        wait_for(lambda host=host: host.replicating() and host.count() == 8)
        (kept,) = host.home.glob("data.coord/replaced/*-data-*.json")
        assert '"expendable": false' in kept.read_text()


@pytest.mark.databases(matrix=["postgres"])
def test_a_backup_without_configuration_is_restored_onto_a_wal_disk(cluster, archive):
    a, _, c = cluster.hosts
    space, restored, wal = map(cluster.mkdir, ("space", "restored", "wal"))
    initdb(c, "archive_mode = on", f"archive_command = 'cp %p {archive}/%f'")
    with running(c):
        c.sql(
            f"CREATE TABLESPACE space LOCATION '{space}'", "CREATE TABLE t (n int) TABLESPACE space"
        )
        c.sql("INSERT INTO t VALUES (7)")
    etc = cluster.mkdir("etc")
    cluster.tool("mv", *c.data.glob("p*.conf"), etc)
    cluster.tool("mkdir", "-m700", a.data)
    (a.data / "pg_wal").symlink_to(wal)
    (link,) = (c.data / "pg_tblspc").iterdir()
    a.settings["bootstrap_command"] = script(
        cluster,
        "restore",
        f"cp -a {c.data}/. . && cp -a {space}/. {restored}",
        f"ln -sfn {restored} pg_tblspc/{link.name}",
    )
    a.start()
    shows(cluster, "the backup has no postgresql.conf")
    a.settings["config_file"] = etc / "postgresql.conf"
    a.reload()
    wait_for(a.writable)
    assert a.value("SELECT n FROM t") == 7
    assert (wal / "00000002.history").exists()


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_a_mysql_group_is_rolled_back_to_a_snapshot(cluster):
    a, b, c = cluster.hosts
    cluster.bootstrap(a)
    a.insert(2)
    a.sql("CREATE EVENT shop.daily ON SCHEDULE EVERY 1 DAY STARTS now() + INTERVAL 1 DAY DO DO 1")
    a.stop()
    cluster.tool("cp", "-a", a.data, cluster.mkdir("backup"))
    a.start()
    wait_for(a.writable)
    a.insert(3)
    a.stop()
    recreate_group(cluster)

    cluster.password = "newer than the backup"
    b.settings["bootstrap_command"] = "false"
    b.start()
    shows(cluster, "the restore failed")
    c.start()
    shows(cluster, "waits for db-b to restore")
    b.settings["bootstrap_command"] = f"cp -a {cluster.dir}/backup/data/. {{target}}"
    b.reload()
    wait_for(b.writable)
    b.insert(10)
    wait_for(lambda: c.count() == 12)
    wait_for(
        lambda: b.value("SELECT status FROM information_schema.events") == "ENABLED", timeout=20
    )
    a.start()
    wait_for(lambda: "coord-agent reinit" in a.log())
    assert a.agent("reinit", "--yes").returncode == 0
    wait_for(lambda: a.count() == 12)
    assert list(a.home.glob("data.coord/replaced/*-data-*"))
