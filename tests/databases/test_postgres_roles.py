"""A replication role that is not a superuser, and a database with other initdb options."""

import re

import pytest

from coord.agent.databases.postgres.config.parameters import segment_size
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP
from tools.harness.unmanaged_postgres import append, base_backup, initdb, running

pytestmark = pytest.mark.slow

SENDERS = "SELECT DISTINCT usename FROM pg_stat_replication"


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(synchronous="off")
    cluster.options.append("log_connections=on")
    for host in cluster.hosts:
        host.env["PGAPPNAME"] = f"agent-of-{host.name}"
    return cluster


def replication_role(cluster, passwords="pä'ss:\\word"):
    (cluster.dir / "replication").write_text(passwords)
    return {"replication_role": "copy", "replication_password_file": cluster.dir / "replication"}


def users(server, client):
    """As whom the client's agent and its tools have logged in to the server."""
    return set(re.findall(rf"authorized: user=(\w+) .*agent-of-{client.name}", server.log()))


def rewind(old, new):
    old.sql("CHECKPOINT")
    new.stop()
    old.sql("CREATE TABLE lost ()")
    old.crash()
    new.start()
    wait_for(lambda: new.count() is not None)
    force = ("failover", GROUP, "--to", new.name, "--yes")
    wait_for(lambda: new.writable() or print(old.cluster.coordctl(*force).stderr))
    new.insert(2)
    old.start()
    wait_for(lambda: old.replicating() and old.count() == 2)
    assert not list(old.home.glob("data.coord/replaced/*-data-*"))
    assert old.value("SELECT to_regclass('lost')") is None


@pytest.mark.databases(matrix=["postgres"])
def test_a_new_group_clones_streams_and_rewinds_without_the_superuser(cluster):
    a, b, _ = cluster.hosts
    options = ["--locale=C", "--encoding=LATIN1", "--no-data-checksums", "--wal-segsize=2"]
    cluster.settings |= replication_role(cluster) | {"initdb_options": options}
    cluster.bootstrap(a, b)
    shown = [b.value(f"SHOW {name}") for name in ("server_encoding", "data_checksums")]
    assert [*shown, b.value("SHOW wal_segment_size")] == ["LATIN1", "off", "2MB"]
    assert segment_size((b.data / "global/pg_control").read_bytes()) == 2 << 20
    assert a.value("SELECT rolsuper FROM pg_roles WHERE rolname = 'copy'") is False
    rejected = "SELECT user_name FROM pg_hba_file_rules WHERE auth_method = 'reject'"
    assert b.value(rejected) == ["coord"]
    rewind(a, b)
    assert b.sql(SENDERS) == [("copy",)]
    assert users(a, b) == users(b, a) == {"copy"}


@pytest.mark.databases(matrix=["postgres"])
def test_the_role_is_introduced_and_its_password_changed_in_a_running_group(cluster):
    a, b, _ = cluster.hosts
    cluster.bootstrap(a, b)
    started = [host.value("SELECT pg_postmaster_start_time()") for host in (a, b)]
    cluster.settings |= replication_role(cluster, "old")
    assert "set the key there first" in b.agent("check").stdout
    a.reload()
    wait_for(lambda: b.value("SELECT count(*) FROM pg_roles WHERE rolname = 'copy'"))
    b.reload()
    wait_for(lambda: a.sql(SENDERS) == [("copy",)])

    replication_role(cluster, "old\nnew")
    b.reload()
    replication_role(cluster, "new\nold")
    a.reload()
    wait_for(lambda: a.connect(user="copy", password="new").close() is None)
    # The agent ends the sessions that logged in with the old password.
    sender = wait_for(lambda: a.value("SELECT pid FROM pg_stat_replication"))
    a.sql(f"SELECT pg_terminate_backend({sender})")
    wait_for(lambda: a.value("SELECT pid FROM pg_stat_replication") not in (None, sender))
    assert [host.value("SELECT pg_postmaster_start_time()") for host in (a, b)] == started

    (a.home / "reversed").write_text("old\nnew")  # pg_rewind has to use the second line.
    a.settings["replication_password_file"] = "reversed"
    rewind(a, b)


@pytest.mark.databases(matrix=["postgres"])
def test_an_adopted_group_keeps_its_replication_role(cluster):
    a, b, _ = cluster.hosts
    initdb(a)
    with running(a):
        a.sql("CREATE ROLE copy LOGIN REPLICATION PASSWORD 'theirs'")
        a.create_table()
        base_backup(b, a, "replica")
    source = f"host=127.0.0.1 port={a.port} user=copy password=theirs"
    append(b.data / "postgresql.auto.conf", f"primary_conninfo = '{source}'")
    cluster.settings |= replication_role(cluster, "theirs")
    b.start()
    wait_for(lambda: b.count() == 0)
    a.start()
    wait_for(lambda: a.sql(SENDERS) == [("copy",)])
    cluster.wait_for_standby(b, a)
    rewind(a, b)
    assert users(a, b) == users(b, a) == {"copy"}


@pytest.mark.databases(matrix=["postgres"])
def test_check_tries_the_initdb_options(cluster):
    a = cluster.a
    a.settings = replication_role(cluster) | {"initdb_options": ["--wal-segsize=64"]}
    assert a.agent("check").returncode == 0
    a.options = ["min_wal_size=80MB"]
    assert "min_wal_size" in a.agent("check").stderr
    a.settings["initdb_options"] = ["--locale=xx_NOWHERE"]
    assert "xx_NOWHERE" in a.agent("check").stderr
