"""A stalled disk moves a database's role only if it lasts while a standby's disk works."""

import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.support.agent.file_calls import FileCalls
from tests.support.requirements import require
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.any_version]


def sh(*command):
    subprocess.run(command, check=True)


class Disk:
    """A file system of its own, at `path`."""

    def __init__(self, cluster, path, stack):
        self._path, self._frozen = path, False
        sh("mkfs.ext4", "-q", f"{path}.image", "1G")
        sh("mount", "-o", "loop", f"{path}.image", path)
        cluster.chown(path)
        stack.callback(sh, "umount", "--lazy", path)
        stack.callback(self.thaw)

    def freeze(self):
        self._frozen = True
        sh("fsfreeze", "--freeze", self._path)

    def thaw(self):
        if self._frozen:
            self._frozen = False
            sh("fsfreeze", "--unfreeze", self._path)


@pytest.fixture
def make_disk(make_cluster):
    """Ends before the cluster, whose processes could not be killed on a frozen disk."""
    require("ext4")
    if not os.access("/dev/loop-control", os.W_OK):
        pytest.skip("needs a loop device")
    with ExitStack() as stack:
        yield lambda cluster, path: Disk(cluster, path, stack)


@pytest.fixture
def start(make_cluster, make_disk):
    def start(members=2, **settings):
        cluster = make_cluster(release_timeout="2m", **settings)
        hosts = cluster.hosts[:members]
        disks = [make_disk(cluster, host.home) for host in hosts]
        cluster.bootstrap(*hosts)
        wait_for(lambda: len(cluster.promotable()) == members)
        return cluster, disks

    return start


def begin_commit(host):
    session = host.connect(**({} if host.cluster.database == "postgres" else {"read_timeout": 200}))

    def commit():
        with session:
            session.cursor().execute("INSERT INTO shop.t VALUES (1)")

    return lambda: ThreadPoolExecutor(1).submit(commit)


def stays_primary(host, seconds):
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        assert host.probe("primary") == 200
        time.sleep(0.2)


def servers(*hosts):
    return [(status["term"], status["pid"]) for status in (host.status() for host in hosts)]


def assert_moves_in_time(old, new):
    stays_primary(old, 20)
    wait_for(lambda: new.probe("primary") == 200, "the role has moved", timeout=25)


@pytest.mark.databases("postgres", matrix=["mariadb", "mysql"])
def test_the_agents_loop_uses_no_file(cluster, tmp_path):
    calls, (a, b, _) = FileCalls(tmp_path / "site"), cluster.hosts
    for host in a, b:
        host.prefix = [f"PYTHONPATH={calls.folder}"]
    cluster.bootstrap(a, b)
    a.reload()
    wait_for(lambda: cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0)
    wait_for(b.writable)
    cluster.wait_for_standby(a, b)
    a.stop()
    assert calls.on_loops() == []


@pytest.mark.databases("mariadb", matrix=["postgres", "mysql"])
@pytest.mark.parametrize("seconds", [7, pytest.param(19, marks=pytest.mark.extended)])
@pytest.mark.matrix
def test_a_snapshot_of_the_primary_only_delays_commits(start, seconds):
    cluster, (disk, _) = start()
    before, commit = servers(cluster.a), begin_commit(cluster.a)
    disk.freeze()
    waiting = commit()
    stays_primary(cluster.a, seconds)
    assert str(cluster.a.home) in wait_for(lambda: cluster.warning("volume_stalled"))
    assert cluster.promotable() == ["db-a", "db-b"]
    disk.thaw()
    waiting.result(60)
    wait_for(lambda: not cluster.warning("volume_stalled"))
    assert servers(cluster.a) == before


@pytest.mark.extended
@pytest.mark.parametrize(("synchronous", "first"), [("on", 1), ("strict", 0)])
def test_a_shared_stall_moves_and_restarts_nothing(start, synchronous, first):
    cluster, disks = start(synchronous=synchronous)
    a, b, _ = cluster.hosts
    before, commit = servers(a, b), begin_commit(a)
    for disk in disks:
        disk.freeze()
    waiting = commit()
    stays_primary(a, 70)  # Longer than a server may leave its check unanswered.
    disks[first].thaw()
    stays_primary(a, 8)
    disks[1 - first].thaw()
    waiting.result(60)
    cluster.wait_for_standby(b, a)
    assert servers(a, b) == before


@pytest.mark.extended
def test_the_role_moves_from_a_dead_disk_to_one_that_works(start, database):
    # With "on", a successor of MariaDB or MySQL needs an answer that the second disk may block.
    cluster, disks = start(3, synchronous="on" if database == "postgres" else "off")
    a, b, c = cluster.hosts
    a.insert(3)
    wait_for(lambda: c.count() == 3)
    commit = begin_commit(a)
    disks[0].freeze()
    disks[1].freeze()
    waiting = commit()  # Its process cannot be killed.
    assert_moves_in_time(a, c)
    c.insert()
    for disk in disks:
        disk.thaw()
    assert waiting.exception(60)
    for standby in a, b:
        cluster.wait_for_standby(standby, c)
        assert standby.count() == 4


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_the_dead_wal_disk_of_an_idle_primary_is_noticed(make_cluster, make_disk):
    cluster = make_cluster(release_timeout="2m")
    a, b, _ = cluster.hosts
    disk = make_disk(cluster, mount := cluster.mkdir("wal"))
    a.tables["hooks"] = {"on_demote": f"touch {cluster.dir}/demoted"}
    cluster.bootstrap(a)
    a.stop()
    (cluster.dir / "demoted").unlink()
    sh("mv", a.data / "pg_wal", mount)
    (a.data / "pg_wal").symlink_to(mount / "pg_wal")
    cluster.bootstrap(a, b)
    disk.freeze()
    threading.Timer(5, a.process.send_signal, [signal.SIGHUP]).start()  # A reload has to wait.
    assert_moves_in_time(a, b)
    assert (cluster.dir / "demoted").exists()


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_a_switchover_to_a_stalled_disk_is_refused(start):
    cluster, (_, disk) = start()
    disk.freeze()
    wait_for(lambda: cluster.warning("volume_stalled"))
    refusal = cluster.coordctl("switchover", GROUP, "--to", cluster.b.name)
    assert "completes no writes" in refusal.stderr
    assert cluster.a.probe("primary") == 200


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_a_reload_waits_for_the_end_of_a_stall(start):
    cluster, (disk,) = start(1)
    a = cluster.a
    before, agent = servers(a), a.status()["agent"]
    disk.freeze()
    a.process.send_signal(signal.SIGHUP)
    stays_primary(a, 15)
    disk.thaw()
    wait_for(lambda: not os.path.exists(f"/proc/{agent}"))
    stays_primary(a, 7)
    assert servers(a) == before


@pytest.mark.extended
@pytest.mark.databases("postgres")
def test_a_strict_successor_does_not_wait_for_the_rewind_of_a_standby(make_cluster):
    """On busy disks, the standby that has received the most is often not promotable."""
    cluster = make_cluster(synchronous="strict")
    a, b, c = cluster.hosts
    c.tables["member"]["nofailover"] = True
    cluster.settings["synchronous_count"] = 1
    cluster.bootstrap(a, b, c)
    wait_for(lambda: cluster.promotable() == ["db-a", "db-b"])
    wait_for(lambda: c.value("SELECT count(*) FROM pg_replication_slots") == 2)
    pid, agent = c.status()["pid"], a.status()["agent"]
    sender = a.value("SELECT pid FROM pg_stat_replication WHERE application_name ~ 'db_b'")
    os.kill(agent, signal.SIGSTOP)  # It would replace the synchronous standby.
    os.kill(sender, signal.SIGSTOP)
    a.sql("SET synchronous_commit = local", "INSERT INTO shop.t VALUES (1)")
    wait_for(c.count)
    a.crash()
    wait_for(lambda: b.probe("primary") == 200)
    b.insert()
    assert (b.count(), c.status()["pid"]) == (2, pid)


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_a_successor_keeps_the_role_through_a_shared_stall(start):
    cluster, (_, *disks) = start(3, synchronous="strict")
    a, b, c = cluster.hosts
    wait_for(lambda: all((host.data / "coord.verified").exists() for host in (b, c)))
    for disk in disks:
        disk.freeze()
    a.crash()
    first = wait_for(lambda: next((one for one in (b, c) if "promoted: " in one.log()), None))
    time.sleep(35)  # Longer than any step of a promotion may make no progress.
    for disk in disks:
        disk.thaw()
    wait_for(lambda: first.probe("primary") == 200)
    assert (b.log() + c.log()).count("promoted: ") == 1
