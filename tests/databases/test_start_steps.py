"""The steps before a start that no ordinary failover takes, on real servers."""

import pytest

from tools.harness.databases import GROUP, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.matrix]


def test_a_primary_that_has_lost_its_data_creates_no_database(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a)
    a.stop()
    a.data.rename(a.home / "lost")
    a.start()

    def refused():
        cluster.coordctl("--timeout", "3s", "failover", GROUP, "--to", a.name, "--yes")
        return "REFUSE_EMPTY" in a.log()

    wait_for(refused)
    b.start()
    wait_for(lambda: "WAIT_FOR_SOURCE" in b.log())
    assert not [*a.data.iterdir(), *b.data.iterdir()]


@pytest.mark.databases("postgres")
def test_a_database_that_no_agent_has_run_is_left_unchanged(cluster):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a)
    b.configure()
    b.data.mkdir(exist_ok=True)
    cluster.chown(b.data)
    cluster.tool(cluster.bin / "initdb", "-N", "-D", b.data)
    control = (b.data / "global/pg_control").read_bytes()
    cluster.stop_coordinator()
    b.start()
    wait_for(lambda: "is left unchanged" in b.log())
    cluster.start_coordinator()
    wait_for(lambda: "holds another database" in b.log())
    assert (b.data / "global/pg_control").read_bytes() == control
    assert not (b.data / "standby.signal").exists()


@pytest.mark.databases("postgres")
def test_a_stopped_standby_that_is_ahead_of_the_new_primary_is_rewound(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b, c = cluster.a, cluster.b, cluster.c
    cluster.bootstrap(a, b, c)
    b.crash()
    a.insert(5)
    wait_for(lambda: c.count() == 5)
    c.stop()
    a.crash()
    b.start()

    def promoted():
        cluster.coordctl("--timeout", "3s", "failover", GROUP, "--to", b.name, "--yes")
        return b.writable()

    wait_for(promoted)
    b.insert(2)
    c.start()
    wait_for(lambda: c.count() == 2)
    assert "MARK_DIVERGED, KEEP_WAL, REWIND" in c.log()
    assert list(c.home.glob("data.coord/replaced/*-wal-*/0*"))


@pytest.mark.parametrize("content", ["reused", "empty", "zeroed"])
def test_a_server_starts_whatever_a_power_cut_has_left_in_its_lock_files(make_cluster, content):
    cluster = make_cluster(synchronous="off")
    a = cluster.a
    if cluster.database == "postgres":
        a.options.append(f"unix_socket_directories={a.home}")
    cluster.bootstrap(a)
    a.crash()
    other = cluster.spawn("other", *cluster.as_account, "sleep", "600")
    files = [*a.data.glob("*.pid"), *a.data.glob("*.sock.lock"), *a.home.glob(".s.PGSQL.*.lock")]
    for file in files:
        reused = f"{other.pid}\n" + file.read_text().split("\n", 1)[1]
        file.write_text({"reused": reused, "empty": "", "zeroed": "\0" * len(reused)}[content])
    a.start()
    wait_for(a.writable)
    assert a.log().count("is left over") == len(files) > 0
    assert other.poll() is None
