"""A damaged relay log may have had an acknowledged commit. A torn end has not."""

import os
import signal

import pytest

from coord.agent.databases.storage.flags import Flag
from tests.support.processes import suspend
from tools import polling
from tools.harness.databases import SQL_ERRORS, Host, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb", "mysql"])]

ROWS = 10
SECTOR = 512
NOTICED = ("relay log is damaged", "index of its relay log", "replaces its relay log")


@pytest.fixture
def trio(make_cluster):
    cluster = make_cluster(synchronous="strict", lease="10s", max_failovers=0)
    cluster.bootstrap(*cluster.hosts)
    return cluster


def lose_primary(cluster, *, rotate=False, crash=True, first=()):
    """Only db-b's relay log has the commits. Returns the file with the first of them.
    `first`: statements that precede the rows."""
    a, b, c = cluster.hosts
    wait_for(lambda: all((host.data / Flag.VERIFIED).exists() for host in (b, c)))
    wait_for(lambda: len(cluster.promotable()) == 3)
    agent = a.status()["agent"]
    c.sql("STOP REPLICA IO_THREAD")
    b.sql("STOP REPLICA SQL_THREAD")
    file = b.data / index(b).read_text().split()[-1]
    suspend(agent)  # The lineage must not learn of them.
    if first:
        a.sql(*first)
    a.insert(ROWS - 1)
    if rotate:
        b.sql("FLUSH LOCAL RELAY LOGS")
    a.insert()
    cluster.crash(a, *[b] * crash)
    return file


def index(host):
    return host.data / "coord-relay.index"


def overwrite(file, offset, content=bytes(SECTOR)):
    with file.open("r+b") as opened:
        opened.seek(offset, os.SEEK_SET if offset >= 0 else os.SEEK_END)
        opened.write(content)


DAMAGE = {
    "middle": lambda file: overwrite(file, -3 * SECTOR),
    "header": lambda file: overwrite(file, 0),
    "end": lambda file: overwrite(file, -10, bytes(10)),
    "earlier middle": lambda file: overwrite(file, -3 * SECTOR),
    "earlier end": lambda file: os.truncate(file, file.stat().st_size - SECTOR),
    "earlier header": lambda file: overwrite(file, 0),
    "earlier missing": lambda file: file.unlink(),
    "missing": lambda file: file.unlink(),
    "empty index": lambda file: file.with_suffix(".index").write_text(""),
    "zeros in the index": lambda file: overwrite(file.with_suffix(".index"), 0, bytes(30)),
}


def assert_waits_for_the_primary(cluster):
    a, b, c = cluster.hosts
    wait_for(lambda: b.count() is not None)
    wait_for(lambda: any(map(Host.writable, (b, c))) or any(one in b.log() for one in NOTICED))
    with pytest.raises(AssertionError, match="not within"):
        wait_for(lambda: any(map(Host.writable, (b, c))), timeout=12)
    a.start()
    primary = cluster.primary()
    assert primary.count() == ROWS
    for host in set(cluster.hosts) - {primary}:
        cluster.wait_for_standby(host, primary)
    assert b.log().count("copying the data") == 1
    wait_for(lambda: not (b.data / Flag.UNSYNCED).exists())


@pytest.mark.parametrize(
    ("damage", "reboot"), [*((one, False) for one in DAMAGE), ("middle", True), ("header", True)]
)
def test_no_member_is_promoted_without_a_damaged_logs_commits(trio, damage, reboot):
    file = lose_primary(trio, rotate=damage.startswith("earlier"))
    b = trio.b
    DAMAGE[damage](file)
    if reboot:
        (b.data / Flag.VERIFIED).unlink()
    b.start()
    assert_waits_for_the_primary(trio)
    found = b.log().count("may lack acknowledged commits")
    b.stop()
    b.start()
    wait_for(b.replicating)
    assert b.log().count("may lack acknowledged commits") == found


@pytest.mark.parametrize("damage", ["middle", "missing", "earlier missing", "zeros in the index"])
def test_a_standby_with_a_damaged_log_catches_up_with_the_same_primary(make_cluster, damage):
    cluster = make_cluster(synchronous="on", lease="10s")
    a, b, _ = cluster.hosts
    cluster.bootstrap(a, b)
    b.sql("STOP REPLICA SQL_THREAD")
    file = b.data / index(b).read_text().split()[-1]
    a.insert(ROWS - 1)
    if damage.startswith("earlier"):
        b.sql("FLUSH LOCAL RELAY LOGS")
    a.insert()
    cluster.crash(b)
    DAMAGE[damage](file)
    b.start()
    cluster.wait_for_standby(b, a)
    assert b.count() == ROWS
    assert list(b.home.glob("data.coord/replaced/*/coord-relay.index"))
    assert b.log().count("copying the data") == 1


def test_a_standby_keeps_the_intact_commits_before_the_damage(make_cluster):
    cluster = make_cluster(synchronous="strict", lease="10s", max_failovers=0)
    a, b, _ = cluster.hosts
    cluster.bootstrap(a, b)
    wait_for(lambda: len(cluster.promotable()) == 2)
    b.sql("STOP REPLICA SQL_THREAD")
    commits, rows = 2000, 200
    a.sql(*["INSERT INTO shop.t VALUES " + ",".join(["(1)"] * rows)] * commits)
    cluster.crash(b)
    overwrite(b.data / index(b).read_text().split()[-1], -2 * SECTOR)
    b.start()

    def follows():
        if b.log().count("replicating from") > 1:
            return True
        return any(value != "No" for key, value in b.replica_status().items() if "IO_Run" in key)

    # Before it can have received them again.
    polling.wait_for(follows, timeout_s=60, interval_s=0.01, ignoring=SQL_ERRORS)
    cluster.crash(a)
    wait_for(lambda: b.count() >= (commits - 1) * rows)
    assert b.log().count("copying the data") == 1


def test_a_running_standby_with_a_damaged_log_is_not_promoted(trio):
    file = lose_primary(trio, crash=False)
    DAMAGE["middle"](file)
    trio.b.sql("STOP REPLICA")
    assert_waits_for_the_primary(trio)


@pytest.mark.parametrize("reboot", [False, True])
def test_a_torn_end_prevents_no_promotion(trio, reboot):
    file = lose_primary(trio)
    content = file.read_bytes()
    file.write_bytes(content + content[-31:-8] + bytes(8 * reboot))
    if reboot:
        (trio.b.data / Flag.VERIFIED).unlink()
    trio.b.start()
    assert trio.primary().count() == ROWS


def test_a_second_damage_under_the_same_agent_is_treated_like_the_first(trio):
    a, b, _ = trio.hosts

    def crash_server(file):
        pid = b.status()["pid"]
        suspend(pid)
        DAMAGE["header"](file)
        os.kill(pid, signal.SIGKILL)

    crash_server(b.data / index(b).read_text().split()[-1])
    wait_for(lambda: "all that it has acknowledged is on its disk" in b.log())
    trio.wait_for_standby(b, a)
    crash_server(lose_primary(trio, crash=False))
    wait_for(lambda: b.log().count("may lack acknowledged commits") == 2)
    assert_waits_for_the_primary(trio)
    assert len(list(b.home.glob("data.coord/replaced/*/coord-relay.index"))) == 2


@pytest.mark.databases(matrix=["mariadb"])
def test_a_second_crash_during_the_replay_loses_no_commit(trio):
    b = trio.b
    slow_on_a_standby = "INSERT INTO shop.t VALUES (SLEEP(5 * @@GLOBAL.read_only))"
    lose_primary(trio, first=("SET binlog_format = STATEMENT", slow_on_a_standby))
    b.start()
    wait_for(lambda: "User sleep" in str(b.sql("SHOW PROCESSLIST")))
    b.crash()
    b.start()
    assert trio.primary().count() == ROWS + 1
    assert b.log().count("applying the relay log up to") >= 2


def test_a_new_clone_starts_at_the_first_attempt(cluster):
    cluster.bootstrap(cluster.a, cluster.b)
    assert "the program ended" not in cluster.b.log()
