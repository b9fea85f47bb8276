"""The jobs of an idle MariaDB or MySQL group rest, and still notice what they must."""

import time
from contextlib import suppress
from pathlib import Path

import pytest

from coord.agent.databases.sessions.client_sockets import ClientSocket
from tests.support.processes import suspend
from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb", "mysql"])]

PATCH = """
import os, sys
if any("coord.agent" in one or "coord-agent" in one for one in sys.orig_argv):
    from coord.agent.databases import signs

    home = os.environ["TMPDIR"]
    note, init = signs.Signs.note, signs.Pace.__init__

    def recorded_note(self, sign=signs.Sign.STATE):
        if not os.path.exists(f"{home}/deaf"):
            with open(f"{home}/{sign.name}", "w"):
                note(self, sign)

    def long_init(self, source, sign=signs.Sign.STATE, rest_s=%r):
        init(self, source, sign, rest_s)

    signs.Signs.note, signs.Pace.__init__ = recorded_note, long_init
"""
"""Touches a file for each sign, drops all signs while `deaf` exists, and sets the rest's length."""
ENDLESS_S = 3000.0
"""With such rests, a job runs only because of a sign."""


def start(make_cluster, rest_s, synchronous="on"):
    cluster = make_cluster(synchronous=synchronous, lease="20s")
    cluster.options.append("wait-timeout=2")
    replica = "slave" if cluster.database == "mariadb" else "replica"
    cluster.options.append(f"{replica}-net-timeout=3600")
    (cluster.dir / "sitecustomize.py").write_text(PATCH % rest_s)
    for host in cluster.hosts[:2]:
        host.env["PYTHONPATH"] = str(cluster.dir)
    cluster.bootstrap(cluster.a, cluster.b)
    wait_for(lambda: cluster.promotable() == ["db-a", "db-b"])
    return cluster, cluster.a, cluster.b


def quiet_s(host, *signs):
    return time.time() - max((host.home / sign).stat().st_mtime for sign in signs)


def rest(*hosts, for_s=5):
    wait_for(lambda: all(quiet_s(one, "STATE", "WORK") > for_s for one in hosts), "a rest")


def status(host, name):
    return host.sql(f"SHOW GLOBAL STATUS LIKE '{name}'")[0][1]


def semisync(cluster):
    return f"rpl_semi_sync_{'master' if cluster.database == 'mariadb' else 'source'}"


def is_left_alone(host):
    """Each read of the server's state has a SHOW STATUS, and the probes have none. Its wait_timeout
    must not end their connections."""
    counters = ("Com_show_status", "Connections")
    before = [int(status(host, name)) for name in counters]
    time.sleep(3)
    return [int(status(host, name)) - len(counters) for name in counters] == before


def test_an_idle_group_rests_and_a_commit_leaves_its_list_alone(make_cluster):
    _, a, b = start(make_cluster, ENDLESS_S)
    rest(a, b)
    wait_for(lambda: is_left_alone(a) and is_left_alone(b))

    changes = a.log().count("promotable standbys")
    a.sql("FLUSH BINARY LOGS")
    for _ in range(2):  # The watches must have moved to the new files.
        rest(a, b)
        began = time.time()
        a.insert()
        wait_for(lambda began=began: all(quiet_s(x, "WORK") < time.time() - began for x in (a, b)))
        while quiet_s(a, "WORK") < 4:
            assert b.probe("standby") == 200
            time.sleep(0.1)
    assert a.log().count("promotable standbys") == changes


def test_each_fault_gives_a_sign(make_cluster):
    cluster, a, b = start(make_cluster, ENDLESS_S)
    break_and_await_repair(cluster, lambda: rest(a, b))

    rest(a, b)
    b.sql("STOP REPLICA SQL_THREAD")
    wait_for(lambda: b.probe("standby") != 200)
    b.sql("START REPLICA SQL_THREAD")

    rest(a, b)
    suspend(int((b.data / "server.pid").read_text()))
    wait_for(lambda: cluster.promotable() == ["db-a"])


def test_jobs_notice_their_faults_without_a_sign(make_cluster):
    cluster, a, b = start(make_cluster, 8.0)
    rest(a, b, for_s=10)  # The jobs' own runs give no sign.
    for host in (a, b):
        (host.home / "deaf").touch()
    break_and_await_repair(cluster, lambda: None)

    suspend(int((b.data / "server.pid").read_text()))
    with a.connect(read_timeout=75) as client:
        client.query("INSERT INTO shop.t VALUES (1)")
    assert cluster.promotable() == ["db-a"]


def break_and_await_repair(cluster, before_each):
    a, b = cluster.a, cluster.b
    for host, variable, wrong, right in (
        (a, f"{semisync(cluster)}_enabled", 0, (1,)),
        (b, "read_only", 0, (1, "ON")),
        (b, "event_scheduler", 1, ("OFF",)),
    ):
        before_each()
        host.sql(f"SET GLOBAL {variable} = {wrong}")
        query = f"SELECT @@GLOBAL.{variable}"
        wait_for(lambda host=host, query=query, right=right: host.value(query) in right, variable)
    before_each()
    a.sql("SET sql_log_bin = 0", "CREATE USER guest")
    wait_for(lambda: "accounts without a password: 'guest'" in a.log())


def test_a_standby_that_receives_nothing_reports_its_lag(make_cluster):
    _, a, b = start(make_cluster, ENDLESS_S, "off")
    rest(a, b)
    (host,) = a.sql("SELECT host FROM information_schema.processlist WHERE command RLIKE 'Binlog'")
    local = f":{int(host[0].rpartition(':')[2]):04X}"
    sockets = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    inodes = {int(one[9]) for one in sockets if one[1].endswith(local)}
    server = int((b.data / "server.pid").read_text())
    for link in Path(f"/proc/{server}/fd").iterdir():
        with suppress(FileNotFoundError):
            if link.is_socket() and (inode := link.stat().st_ino) in inodes:
                ClientSocket(server, int(link.name), inode).drop_input(on=True)
    a.insert()
    wait_for(lambda: (b.status().get("lag_ms") or 0) > 1000)
    assert b.count() == 0
