"""`coordctl restart` of database groups, while callers commit through a router."""

import itertools
import sys
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tools.harness.databases import SQL_ERRORS, wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.matrix, pytest.mark.needs("haproxy")]


def start_router(cluster):
    port = cluster.free_port()
    cluster.spawn(
        "router",
        *(Path(sys.executable).with_name("coordctl"), "-e", cluster.api, "router", GROUP),
        *("--listen", f"127.0.0.1:{port}", "--protocol", "tcp"),
        *("--state", "router", "--hold-timeout", "90s"),
    )
    wait_for(lambda: "registered as" in (cluster.dir / "router.log").read_text())
    return port


@contextmanager
def committing(cluster, port):
    """Callers that never retry. None may fail, and every commit must be there at the end."""
    before = cluster.primary().count()
    committed, failed, stop, numbers = [], [], threading.Event(), itertools.count()

    def call():
        while not stop.wait(0.1):
            number = next(numbers)
            try:
                connection = cluster.a.connect(host="127.0.0.1", port=port, connect_timeout=90)
                with closing(connection), connection.cursor() as cursor:
                    cursor.execute(f"INSERT INTO shop.t VALUES ({number})")
                committed.append(number)
            except SQL_ERRORS as error:
                failed.append(str(error))

    threads = [threading.Thread(target=call) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert failed == []
    assert cluster.primary().count() == before + len(committed) > before


@contextmanager
def reading(cluster):
    """Reads from each standby that passes the node's check. One must pass at any time."""
    failed, stop = [], threading.Event()

    def call():
        while not stop.wait(0.1):
            standbys = [host for host in cluster.hosts if host.probe("standby") == 200]
            failed.extend(["no standby"] * (not standbys))
            for host in standbys:
                try:
                    host.count()
                except SQL_ERRORS as error:
                    failed.append(f"{host}: {error}")

    thread = threading.Thread(target=call)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert failed == []


def restart(cluster, *arguments):
    """Returns the members in the order of their restarts, and checks that there were no others."""
    before = {host: host.log().count("starting the program") for host in running(cluster)}
    done = cluster.coordctl("restart", GROUP, *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    assert ("writes pause" in done.stderr) == ("in place" in done.stdout)
    order = [line.partition(":")[0] for line in done.stdout.splitlines() if line.endswith("done")]
    for host, count in before.items():
        assert host.log().count("starting the program") - count == order.count(host.name), host
    return order


def running(cluster):
    return [host for host in cluster.hosts if host.running]


def configure(cluster, *options):
    for host in running(cluster):
        host.options = list(options)
        host.reload()


def values(cluster, query):
    return {str(host.value(query)) for host in running(cluster)}


@pytest.mark.databases("postgres")
@pytest.mark.parametrize(
    ("connections", "locks", "order"),
    [(60, 64, "bca"), (40, 64, "abc"), (40, 80, "bcabc")],
    ids=["raised", "lowered", "both"],
)
def test_limits_decide_the_order(make_cluster, connections, locks, order):
    cluster = make_cluster(synchronous="strict")
    for host in cluster.hosts:
        host.options = ["max_connections=50"]
    cluster.bootstrap(*cluster.hosts)
    port = start_router(cluster)
    configure(cluster, f"max_connections={connections}", f"max_locks_per_transaction={locks}")
    with committing(cluster, port), reading(cluster):
        assert restart(cluster, "--pending") == [f"db-{letter}" for letter in order]
    assert values(cluster, "SHOW max_connections") == {str(connections)}
    assert values(cluster, "SHOW max_locks_per_transaction") == {str(locks)}
    assert restart(cluster, "--pending") == []


@pytest.mark.databases("mariadb", "mysql")
def test_a_pending_option_takes_effect_everywhere(make_cluster):
    cluster = make_cluster(synchronous="strict")
    cluster.bootstrap(*cluster.hosts)
    port = start_router(cluster)
    configure(cluster, "back_log=77")
    with committing(cluster, port):
        assert restart(cluster, "--pending") == ["db-b", "db-c", "db-a"]
    assert values(cluster, "SELECT @@back_log") == {"77"}
    assert restart(cluster, "--pending") == []


@pytest.mark.databases("postgres")
def test_a_count_of_synchronous_standbys_a_pause_and_failsafe_mode(make_cluster):
    cluster = make_cluster(synchronous="strict", failsafe="5m")
    cluster.settings["synchronous_count"] = 1
    cluster.bootstrap(cluster.a, cluster.b)
    cluster.c.start()
    wait_for(lambda: cluster.c.probe("standby") == 200)
    port = start_router(cluster)
    assert cluster.coordctl("pause", GROUP).returncode == 0
    with committing(cluster, port), reading(cluster):
        assert restart(cluster) == ["db-b", "db-c", "db-a"]


def test_commits_stop_waiting_for_the_only_standby_before_it_stops(make_cluster):
    cluster = make_cluster(synchronous="on")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    wait_for(lambda: a.status()["sync"] == "sync")
    postgres = cluster.database == "postgres"
    variable = "source" if cluster.database == "mysql" else "master"
    query = f"SELECT @@rpl_semi_sync_{variable}_enabled"
    with closing(b.connect()) as connection, connection.cursor() as cursor:
        thread = threading.Thread(target=lambda: order.extend(restart(cluster, "--member", b.name)))
        order = []
        thread.start()
        wait_for(lambda: not a.value("SHOW synchronous_standby_names" if postgres else query))
        cursor.execute("SELECT 1")  # The old server still runs.
    thread.join()
    assert order == [b.name]
    assert a.value("SHOW synchronous_standby_names" if postgres else query)


@pytest.mark.databases("postgres", "mariadb")
@pytest.mark.any_version
def test_the_only_standby_under_strict_needs_consent(make_cluster):
    cluster = make_cluster(synchronous="strict")
    cluster.bootstrap(cluster.a, cluster.b)
    port = start_router(cluster)
    wait_for(lambda: "commits wait" in cluster.coordctl("restart", GROUP, "--dry-run").stdout)
    with committing(cluster, port):
        assert restart(cluster, "--yes") == ["db-b", "db-a"]
