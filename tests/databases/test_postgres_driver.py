"""The PostgreSQL driver on servers that someone else has changed, delayed or damaged."""

import os
import re
import shutil
import signal
import time
from contextlib import ExitStack, suppress

import psycopg
import pytest

from coord.agent.databases.postgres.server.local import slot_of
from coord.agent.databases.postgres.server.state import STATE
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres")]

STARTED = "SELECT pg_postmaster_start_time()"
NAMES = "SHOW synchronous_standby_names"


def alter_system(host, assignment):
    host.sql(f"ALTER SYSTEM SET {assignment}", "SELECT pg_reload_conf()")


def recycle_wal(host):
    for _ in range(4):
        host.sql("INSERT INTO shop.t VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT")


def clones(host):
    return host.log().count("cloning the data")


@pytest.mark.locale("de_DE.UTF-8")
def test_settings_changed_behind_the_agent_are_restored(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)

    for name, value in (("synchronous_standby_names", ""), ("synchronous_commit", "local")):
        before, logged = a.value(f"SHOW {name}"), len(a.log())
        alter_system(a, f"{name} = '{value}'")
        wait_for(lambda at=logged: "restoring the agent's setting" in a.log()[at:])
        wait_for(lambda name=name, before=before: a.value(f"SHOW {name}") == before)

    a.sql(
        'CREATE ROLE "100% fast"',
        'ALTER ROLE "100% fast" SET synchronous_commit = off',
        "ALTER DATABASE postgres SET synchronous_commit = local",
    )
    wait_for(lambda: a.value("SELECT count(*) FROM pg_db_role_setting") == 0)

    alter_system(b, "primary_conninfo = ''")
    wait_for(lambda: "primary_conninfo was changed" in b.log())
    cluster.wait_for_standby(b, a)

    started = b.value(STARTED)
    b.options = ["work_mem=9MB"]
    b.reload()
    wait_for(lambda: b.value("SHOW work_mem") == "9MB")
    assert b.value(STARTED) == started


def test_a_setting_that_is_overridden_again_during_the_reload_stops_no_primary(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    started, names, marker = a.value(STARTED), a.value(NAMES), a.data / "override"
    # While the marker exists, an override comes between each write of the agent and its reload.
    a.sql(
        "ALTER FUNCTION pg_catalog.pg_reload_conf RENAME TO real_reload",
        f"""CREATE FUNCTION pg_catalog.pg_reload_conf() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
            IF (pg_stat_file('{marker}', true)).size IS NOT NULL THEN
                COPY (SELECT 'synchronous_standby_names = ''''') TO '{a.data}/postgresql.auto.conf';
            END IF;
            RETURN real_reload();
        END $$""",
    )
    marker.touch()
    a.sql("SELECT pg_reload_conf()")
    wait_for(lambda: a.log().count("restoring the agent's") >= 5 or "ignores" in a.log())
    assert "ignores the agent's settings" not in a.log()
    assert a.log().rpartition("promotable standbys: ")[2].startswith("none")

    marker.unlink()
    wait_for(lambda: a.log().rpartition("promotable standbys: ")[2].startswith(b.name))
    assert (a.value(STARTED), a.value(NAMES)) == (started, names)


@pytest.mark.locale("de_DE.ISO-8859-1")
def test_a_standby_promoted_during_an_outage_is_fenced_and_rewound(make_cluster):
    cluster = make_cluster(synchronous="off")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.insert(3)
    cluster.stop_coordinator()
    wait_for(lambda: a.value("SELECT pg_is_in_recovery()"), "the primary is read-only")
    assert a.count() == 3

    started = b.value(STARTED)
    with pytest.raises(psycopg.OperationalError):
        b.sql("SELECT pg_promote()", "DELETE FROM shop.t")
    wait_for(lambda: b.value(STARTED) != started and b.value("SELECT pg_is_in_recovery()"))

    cluster.start_coordinator()
    assert cluster.primary() is a
    a.insert()
    wait_for(lambda: b.count() == 4 and b.replicating())
    assert "restart 1 of" not in a.log() + b.log()


@pytest.mark.locale("de_DE.UTF-8")
@pytest.mark.matrix
def test_a_standby_is_cloned_only_when_nothing_can_supply_its_wal(cluster):
    a, b = cluster.a, cluster.b
    archive = cluster.mkdir("archive")
    cluster.options += ["wal_keep_size=0", "max_slot_wal_keep_size=16MB"]
    cluster.bootstrap(a, b)
    b.stop()
    recycle_wal(a)
    wait_for(lambda: "was invalidated; recreating it" in a.log())

    b.options = [f"restore_command=cp {archive}/%f %p 2>/dev/null"]
    b.start()
    wait_for(lambda: "repair the archive" in b.agent("status").stdout)
    wait_for(lambda: b.probe("standby") == 503)
    assert (clones(b), b.count()) == (1, 0)

    b.options = []
    b.reload()
    cluster.wait_for_standby(b, a)
    assert clones(b) == 2


@pytest.mark.matrix
def test_a_delayed_nosync_standby_blocks_no_commit_and_survives_a_restart(cluster):
    a, b = cluster.a, cluster.b
    cluster.options += ["wal_keep_size=0"]
    cluster.bootstrap(a, b)
    b.options, b.settings = ["recovery_min_apply_delay=1h"], {"nosync": True}
    b.reload()
    wait_for(lambda: a.value(NAMES) == "" and b.replicating())
    recycle_wal(a)
    wait_for(lambda: a.value("SELECT flush_lsn = pg_current_wal_lsn() FROM pg_stat_replication"))
    a.sql("CHECKPOINT")
    assert a.value(NAMES) == ""

    b.stop()
    b.start()
    wait_for(lambda: b.value("SELECT now() - pg_postmaster_start_time() > '5s'"))
    assert (clones(b), b.count()) == (1, 0)
    wait_for(lambda: b.probe("standby") == 200)


@pytest.mark.matrix
def test_a_full_server_is_left_running_and_an_unusable_one_is_replaced(cluster):
    a, b = cluster.a, cluster.b
    cluster.options += ["max_connections=15"]
    cluster.bootstrap(a, b)
    with ExitStack() as stack:
        first = stack.enter_context(a.connect())

        def refused_often():
            with suppress(psycopg.OperationalError):
                while "cannot log in" not in a.log():
                    stack.enter_context(a.connect())
            refusal = re.search(r"cannot log in: .*failed: \S+: (.*)", a.log())
            return refusal and a.log()[refusal.end() :].count(refusal[1]) > 5

        wait_for(refused_often)
        wait_for(lambda: cluster.warning("agent_login_fails"))
        assert first.execute("SELECT 1").fetchone() == (1,)
    (a.data / "global/pg_filenode.map").chmod(0)
    wait_for(b.writable)


@pytest.mark.matrix
def test_a_clean_restart_of_the_primary_keeps_unlogged_tables(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    a.sql("CREATE UNLOGGED TABLE cache AS SELECT 1")
    a.stop()
    a.start()
    wait_for(a.writable)
    assert a.value("SELECT count(*) FROM cache") == 1


@pytest.mark.matrix
def test_a_cleanly_stopped_snapshot_waits_for_an_operator(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    a.stop()
    cluster.tool("cp", "-a", a.data, a.home / "snapshot")
    a.start()
    wait_for(a.writable)
    a.insert(5)
    a.sql("SELECT pg_sleep(3)")  # The recorded position trails by about a second.
    a.stop()
    shutil.rmtree(a.data)
    (a.home / "snapshot").rename(a.data)
    a.start()
    wait_for(lambda: "is stale" in a.log() or a.writable())
    assert not a.writable()
    wait_for(lambda: cluster.coordctl("failover", GROUP, "--to", a.name, "--yes").returncode == 0)
    wait_for(a.writable)


@pytest.mark.matrix
def test_a_primary_that_crashed_with_many_subtransactions_comes_back(cluster):
    """Hot standby cannot start from a checkpoint whose list of subtransactions has overflowed."""
    a = cluster.a
    cluster.bootstrap(a)
    a.insert(2)
    with suppress(psycopg.OperationalError), a.connect() as open_transaction:
        open_transaction.execute("BEGIN;" + "SAVEPOINT s; INSERT INTO shop.t VALUES (1);" * 100)
        a.sql("CHECKPOINT")
        a.crash()
    a.start()
    wait_for(a.writable, timeout=40)
    assert a.count() == 2


@pytest.mark.matrix
def test_logical_slots_survive_two_switchovers_or_are_warned_about(cluster):
    a, b = cluster.a, cluster.b
    cluster.options += ["wal_level=logical"]
    cluster.bootstrap(a, b)
    a.sql("SELECT pg_create_logical_replication_slot('plain', 'pgoutput')")
    wait_for(lambda: "will not survive a failover (plain)" in a.log())
    if int(a.value("SHOW server_version_num")) < 170000:
        pytest.skip("failover slots need PostgreSQL 17")
    a.sql(
        "SELECT pg_drop_replication_slot('plain')",
        "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)",
    )
    consume = "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)"
    ready = "SELECT synced AND NOT temporary FROM pg_replication_slots WHERE slot_name = 'cdc'"
    for old, new in ((a, b), (b, a)):

        def synchronized(old=old, new=new):
            old.sql("SELECT pg_log_standby_snapshot()", consume)
            return new.value(ready)

        cluster.wait_for_standby(new, old)
        wait_for(synchronized)
        old.sql(f"INSERT INTO shop.t VALUES ({old.port})")
        wait_for(lambda: cluster.coordctl("switchover", GROUP).returncode == 0)
        wait_for(new.writable)
        assert f"n[bigint]:{old.port}" in str(new.sql(consume))


@pytest.mark.matrix
def test_strict_stops_a_primary_whose_setting_cannot_be_restored(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a = cluster.a
    cluster.bootstrap(a, cluster.b)
    conf, agent = a.data / "postgresql.conf", a.status()["agent"]
    original = conf.read_text()
    os.kill(agent, signal.SIGSTOP)
    alter_system(a, "synchronous_standby_names = ''")
    wait_for(lambda: a.value(NAMES) == "")
    conf.write_text(original + "a syntax error makes the server ignore every reload\n")
    os.kill(agent, signal.SIGCONT)
    wait_for(lambda: "commits wait for no standby" in a.log() and not a.writable())
    assert a.log().rpartition("promotable standbys: ")[2].startswith("none")
    conf.write_text(original)
    assert cluster.primary() is a
    assert a.value(NAMES)


@pytest.mark.matrix
@pytest.mark.parametrize("victim", ["postmaster", "checkpointer"])
def test_slow_crash_recovery_is_not_interrupted(cluster, victim):
    a = cluster.a
    a.tables["process"] = {"start_timeout": "4s"}
    cluster.bootstrap(a)
    a.sql("INSERT INTO shop.t SELECT generate_series(1, 2000000)")
    pid = a.value(f"SELECT pid FROM pg_stat_activity WHERE backend_type = '{victim}'")
    logged = len(a.log())
    os.kill(pid or a.status()["pid"], signal.SIGKILL)
    startup = int(wait_for(lambda: re.search(r"\[(\d+)\] LOG:  redo starts", a.log()[logged:]))[1])
    for _ in range(30):  # Raises ProcessLookupError if recovery ends early.
        os.kill(startup, signal.SIGSTOP)
        time.sleep(0.3)
        os.kill(startup, signal.SIGCONT)
        time.sleep(0.01)
    wait_for(a.writable)
    assert "stopping the program" not in a.log()[logged:]


@pytest.mark.matrix
def test_a_standbys_timeline_is_read_after_its_position(cluster):
    cluster.bootstrap(cluster.a, cluster.b)
    calls = []
    with cluster.a.connect() as session:
        for name, result in (("pg_last_wal_replay_lsn", "pg_lsn"), ("pg_ls_dir", "SETOF text")):
            session.execute(
                f"CREATE FUNCTION shop.{name}(text DEFAULT '') RETURNS {result} LANGUAGE plpgsql "
                f"AS $$ BEGIN RAISE NOTICE '{name}'; RETURN {'NULL' * (result == 'pg_lsn')}; END $$"
            )
    wait_for(lambda: cluster.b.sql("SELECT shop.pg_ls_dir()") == [])
    with cluster.b.connect() as session:
        session.add_notice_handler(lambda notice: calls.append(notice.message_primary))
        session.execute(re.sub("pg_last_wal_replay_lsn|pg_ls_dir", r"shop.\g<0>", STATE))
    assert calls == ["pg_last_wal_replay_lsn", "pg_ls_dir"]


@pytest.mark.matrix
def test_a_standby_has_slots_only_for_the_other_members(cluster):
    cluster.bootstrap(cluster.a, cluster.b)
    slots = "SELECT slot_name FROM pg_replication_slots"
    assert wait_for(lambda: cluster.b.sql(slots)) == [(slot_of("db-a"),)]


@pytest.mark.matrix
def test_a_promotion_under_the_users_health_check_finds_no_dead_session(cluster):
    a, b = cluster.a, cluster.b
    b.tables["[check]"] = {"name": "postgres", "kind": "tcp", "address": b.address}
    cluster.bootstrap(a, b)
    others = "FROM pg_stat_activity WHERE usename = 'coord' AND pid <> pg_backend_pid()"
    b.sql(f"SELECT pg_terminate_backend(pid) {others}")
    wait_for(lambda: b.value(f"SELECT bool_or(backend_start < now() - interval '2 s') {others}"))
    wait_for(lambda: cluster.coordctl("switchover", GROUP, "--to", b.name).returncode == 0)
    assert b.writable()
    assert "waiting: this server" not in b.log()
