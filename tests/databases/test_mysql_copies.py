"""Clones and backups of MariaDB and MySQL are exact, or name what they cannot keep."""

import itertools
import re
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from coord.deployment.remote.ssh import HostError
from coord.sqldump import dump as sqldump
from tests.support.databases import awkward_mysql
from tests.support.databases.awkward_mysql import content
from tests.support.databases.service_commands import service_database
from tools.harness.databases import SQL_ERRORS, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb"])]


def restore(host, name, file):
    database = service_database(host, name)
    database.check(file)
    database.restore(file)


def catch_up(standby, primary):
    primary.insert()
    primary.cluster.wait_for_standby(standby, primary)


@pytest.fixture
def awkward(make_cluster):
    cluster = make_cluster(lease="20s")
    packet = "2M" if cluster.database == "mysql" else "512K"  # The clone plugin needs 2M.
    cluster.options += ["default-time-zone=+05:30", f"max-allowed-packet={packet}"]
    cluster.bootstrap(cluster.a)
    awkward_mysql.create(cluster.a)
    return cluster


@pytest.mark.databases("mariadb")
def test_an_awkward_database_is_cloned(awkward):
    a, b, _ = awkward.hosts
    b.start()
    catch_up(b, a)
    assert content(b) == content(a)
    assert a.value("SELECT @@binlog_format") == b.value("SELECT @@binlog_format") == "ROW"
    assert not awkward.warning("cannot_be_copied")


@pytest.mark.databases("mariadb", matrix=["mysql"])
@pytest.mark.parametrize("standby", [False, pytest.param(True, marks=pytest.mark.matrix)])
def test_an_awkward_database_is_restored(awkward, tmp_path, standby):
    a, b, _ = awkward.hosts
    original, packet = content(a), a.value("SELECT @@max_allowed_packet")
    service_database(a, "awkward").save(tmp_path / "dump")
    a.sql("DROP DATABASE awkward")
    if standby:
        b.start()
        catch_up(b, a)
    restore(a, "other", tmp_path / "dump")
    assert content(a, "other") == original
    assert a.value("SELECT @@max_allowed_packet") == packet
    if standby:
        catch_up(b, a)
        assert content(b, "other") == original


def test_thousands_of_tables(make_cluster, tmp_path):
    cluster = make_cluster(lease="20s")
    a, b, _ = cluster.hosts
    cluster.bootstrap(a)
    a.sql("CREATE DATABASE many", *(f"CREATE TABLE many.t{n} SELECT {n} n" for n in range(2500)))
    original = content(a, "many")
    service_database(a, "many").save(tmp_path / "dump")
    restore(a, "many", tmp_path / "dump")
    b.start()
    catch_up(b, a)
    assert content(b, "many") == original


def test_a_clone_is_consistent_while_definitions_and_all_engines_change(make_cluster):
    cluster = make_cluster(lease="20s")
    a, b, c = cluster.hosts
    cluster.bootstrap(a)
    engines, stop = ("MyISAM", "Aria", "InnoDB"), Event()
    a.sql(*(f"CREATE TABLE shop.{one} (n int) ENGINE {one}" for one in engines))

    def write(*statements):
        for n in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            a.sql("USE shop", *(one.format(n) for one in statements))

    with ThreadPoolExecutor(5) as pool:
        jobs = [pool.submit(write, f"INSERT INTO {one} VALUES ({{}})") for one in engines]
        jobs.append(pool.submit(write, "CREATE USER u{}"))
        changes = ("CREATE TABLE d SELECT 1", "ALTER TABLE d ADD m int", "RENAME TABLE d TO e")
        jobs.append(pool.submit(write, *changes, "DROP TABLE e"))
        try:
            b.start()
            c.start()
            wait_for(lambda: b.replicating() and c.replicating())
        finally:
            stop.set()
    for job in jobs:
        job.result()
    for standby in (b, c):
        catch_up(standby, a)
        assert content(standby, "shop") == content(a, "shop")


@pytest.mark.parametrize("statement", ["CREATE TABLE shop.u (n int)", "INSERT shop.t VALUES (1)"])
def test_a_statement_that_waits_for_the_first_standby_lets_it_be_cloned(make_cluster, statement):
    cluster = make_cluster(synchronous="strict", lease="20s")
    a, b, _ = cluster.hosts
    a.start()
    wait_for(a.writable)
    a.sql("SET sql_log_bin = 0", "CREATE DATABASE shop", "CREATE TABLE shop.t (n int)")
    with ThreadPoolExecutor() as pool, a.connect(read_timeout=90) as session:
        waiting = pool.submit(session.query, statement)
        wait_for(lambda: a.sql("SHOW STATUS LIKE '%master_wait_sessions'")[0][1] == "1")
        b.start()
        wait_for(b.replicating)
        assert isinstance(waiting.exception(), SQL_ERRORS) == statement.startswith("CREATE")
    wait_for(a.writable)
    catch_up(b, a)
    assert content(b, "shop") == content(a, "shop")


def test_an_existing_group_keeps_its_format_and_a_refused_clone_says_why(make_cluster):
    cluster = make_cluster(lease="20s")
    a, b, _ = cluster.hosts
    cluster.bootstrap(a)
    assert not cluster.warning("statement_replication")
    a.sql(
        "SET GLOBAL binlog_format = MIXED",
        "CREATE TABLE shop.h (n int, a bigint unsigned AS ROW START, z bigint unsigned AS ROW END, "
        "PERIOD FOR SYSTEM_TIME (a, z)) WITH SYSTEM VERSIONING",
    )
    b.start()
    wait_for(lambda: "cannot copy the history of `shop`.`h`" in cluster.warning("member_failed"))
    a.sql("DROP TABLE shop.h")
    catch_up(b, a)
    assert b.value("SELECT @@binlog_format") == "MIXED"
    wait_for(lambda: cluster.warning("statement_replication"))


def test_standbys_that_lost_a_memory_table_are_cloned_and_can_take_over(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    a.sql("CREATE TABLE shop.m (n int KEY) ENGINE MEMORY", "INSERT INTO shop.m VALUES (1)")
    for standby in (b, c):
        catch_up(standby, a)
        standby.stop()
        standby.start()
        catch_up(standby, a)
    a.sql("UPDATE shop.m SET n = 2")
    wait_for(lambda: b.value("SELECT MAX(n) FROM shop.m") == 2)
    wait_for(lambda: c.value("SELECT MAX(n) FROM shop.m") == 2)
    for standby in (b, c):
        catch_up(standby, a)
    a.crash()
    wait_for(lambda: b.writable() or c.writable())
    assert cluster.primary().value("SELECT n FROM shop.m") == 2


@pytest.mark.databases(matrix=["mysql"])
def test_the_clone_plugin_empties_no_table(make_cluster):
    cluster = make_cluster(lease="20s")
    a, b, _ = cluster.hosts
    cluster.bootstrap(a)
    a.sql(*(f"CREATE TABLE shop.{name} (n int) ENGINE MyISAM" for name in ("unused", "used")))
    a.sql("INSERT INTO shop.used VALUES (1)")
    assert "unused" not in wait_for(lambda: cluster.warning("cannot_be_copied"))
    b.start()
    wait_for(lambda: "`shop`.`used`" in b.log() or b.replicating())
    a.sql("ALTER TABLE shop.used ENGINE InnoDB")
    catch_up(b, a)
    assert b.value("SELECT COUNT(*) FROM shop.used") == 1


@pytest.mark.databases(matrix=["mariadb", "mysql"])
class TestBackups:
    def test_a_float_default_of_an_empty_table(self, primary, tmp_path):
        primary.sql("CREATE DATABASE f", "CREATE TABLE f.t (c float NOT NULL DEFAULT 139.69171)")
        service_database(primary, "f").save(tmp_path / "dump")
        restore(primary, "f", tmp_path / "dump")
        primary.sql("INSERT INTO f.t VALUES (DEFAULT), (139.69171)")
        assert primary.value("SELECT MAX(c) = MIN(c) FROM f.t")

    def test_one_of_an_earlier_release_is_restored(self, primary, tmp_path):
        cluster = primary.cluster
        primary.insert(3)
        tool = (cluster.bin / "mysqldump", "--no-defaults", "--set-gtid-purged=OFF")
        if cluster.database == "mariadb":
            tool = ("mariadb-dump", "--no-defaults", "--skip-ssl")
        login = ("-ucoord", f"-p{cluster.password}", f"--socket={primary.data}/server.sock")
        options = ("--single-transaction", "--routines", "--events", "--hex-blob")
        (tmp_path / "dump").write_text(cluster.tool(*tool, *login, *options, "shop"))
        primary.insert()
        restore(primary, "shop", tmp_path / "dump")
        assert primary.count() == 3

    @pytest.mark.parametrize(
        "script",
        [
            "CREATE TABLE x (n serial PRIMARY KEY, t timestamp, h int AS (MINUTE(t)) STORED) "
            "ENGINE MyISAM; INSERT INTO x (t) VALUES (NOW());"
            + "INSERT INTO x (t) SELECT t FROM x;" * 13
            + "SET time_zone = '+00:07'; INSERT INTO x (t) VALUES (NOW())",
            "CREATE TABLE x (t timestamp, h int AS (MINUTE(t)) STORED); SET time_zone = '+00:07';"
            "INSERT INTO x (t) VALUES (NOW())",
            "SET GLOBAL log_bin_trust_function_creators = 1; CREATE FUNCTION x() RETURNS int "
            "RETURN 1; SET GLOBAL log_bin_trust_function_creators = 0",
        ],
        ids=["last row", "column", "function"],
    )
    def test_what_could_not_be_restored_is_announced_and_refused(self, primary, tmp_path, script):
        primary.sql("DROP DATABASE IF EXISTS d", "CREATE DATABASE d", "USE d", *script.split(";"))
        with pytest.raises(HostError, match=r"cannot copy .*`d`\.`x`"):
            service_database(primary, "d").save(tmp_path / "dump")
        assert not list(tmp_path.iterdir())
        wait_for(lambda: "`d`.`x`" in primary.cluster.warning("cannot_be_copied"))
        primary.sql("DROP DATABASE d")
        wait_for(lambda: not primary.cluster.warning("cannot_be_copied"))


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_no_broken_view_stops_a_copy(make_cluster, tmp_path):
    cluster = make_cluster(lease="20s")
    a, b, _ = cluster.hosts
    cluster.bootstrap(a)
    views = {
        "foreign_table": "SELECT n FROM legacy.t",
        "on_view": "SELECT n FROM foreign_table",
        "hint": "SELECT n FROM gone FORCE INDEX (PRIMARY)",
        "system_table": "SELECT n FROM gone, mysql.db",
        "geometry": "SELECT ST_X(p) FROM gone",
        "emoji": "SELECT n, '😀;;' AS e FROM gone",
        "fulltext_match": "SELECT n FROM gone WHERE MATCH (s) AGAINST ('é;;')",
    }
    legacy = ("CREATE DATABASE legacy", "CREATE TABLE legacy.t (n int)")
    a.sql(
        *(*legacy, "USE shop", "CREATE TABLE gone (n int KEY, p point, s text, FULLTEXT (s))"),
        *(f"CREATE VIEW {name} AS {query}" for name, query in views.items()),
        *("DROP DATABASE legacy", "DROP TABLE gone"),
        "CREATE DEFINER = nobody SQL SECURITY INVOKER VIEW works AS "
        "SELECT n + 1 AS m, '😀' AS e FROM t GROUP BY 1",
    )
    b.start()
    catch_up(b, a)
    assert b.sql("SHOW DATABASES") == a.sql("SHOW DATABASES")
    service_database(a, "shop").save(tmp_path / "dump")
    restore(a, "other", tmp_path / "dump")
    assert a.sql("SHOW TABLES FROM other") == b.sql("SHOW TABLES FROM shop")
    assert a.sql("SELECT * FROM other.works") == [(1, "😀")]
    for name in views:
        with pytest.raises(SQL_ERRORS, match="1356"):
            a.sql(f"SELECT * FROM other.{name}")
    assert "FORCE INDEX" in str(a.sql("SHOW CREATE VIEW other.hint"))
    a.sql(*legacy, "DROP VIEW shop.hint, other.hint")
    catch_up(b, a)
    assert b.sql("SELECT n FROM shop.on_view") == []


def test_a_backup_that_waits_for_a_lock_lets_definitions_change(make_cluster, tmp_path):
    cluster = make_cluster(lease="20s")
    cluster.bootstrap(a := cluster.a)
    with ThreadPoolExecutor() as pool, a.connect() as locker, a.connect(read_timeout=90) as other:
        locker.query("LOCK TABLE shop.t WRITE")
        backup = pool.submit(service_database(a, "shop").save, tmp_path / "dump")
        wait_for(lambda: "Waiting for" in str(a.sql("SHOW PROCESSLIST")))
        other.query("SET STATEMENT lock_wait_timeout = 20 FOR CREATE TABLE shop.u (n int)")
    backup.result()


@pytest.mark.databases(matrix=["mysql"])
def test_typed_values_in_json(make_cluster, tmp_path):
    cluster = make_cluster(lease="20s")
    cluster.bootstrap(primary := cluster.a)
    values = ("1.50", "1.5", "CAST(7 AS DECIMAL)", "CAST(7 AS UNSIGNED)", "5000000000", "NULL")
    values += ("t", "DATE(t)", "TIME(t)", "NOW(6)", "x'41'", "0.9999999999999999e0", "'1.5'")
    nested = "JSON_OBJECT('a', JSON_ARRAY(JSON_OBJECT('\"😀', JSON_ARRAY({0})), {0}), 'b', {0})"
    forms = (nested, "JSON_EXTRACT(JSON_ARRAY({0}), '$[0]')")
    documents = ["NULL", *(form.format(one) for one in values for form in forms)]
    primary.sql(
        "CREATE DATABASE j CHARSET utf8mb4",
        "CREATE TABLE j.j (n serial, t timestamp(6), b bit, v json)",
        *(f"INSERT INTO j.j (t, b, v) VALUES (NOW(6), 1, {one})" for one in documents),
    )
    paths = ("$", "$.a[1]", "$.b")
    types = ", ".join(f"JSON_TYPE(JSON_EXTRACT(v, '{path}'))" for path in paths)
    original = primary.sql(query := f"SELECT v, {types} FROM j.j ORDER BY n")
    service_database(primary, "j").save(tmp_path / "dump")
    restore(primary, "j", tmp_path / "dump")
    assert primary.sql(query) == original
    primary.sql("UPDATE j.j SET v = JSON_ARRAY(b)")
    with pytest.raises(HostError, match=r"cannot copy `j`\.`j`: .* BIT"):
        service_database(primary, "j").save(tmp_path / "refused")
    wait_for(lambda: "`j`.`j`" in cluster.warning("cannot_be_copied"))


@pytest.mark.databases("mariadb", matrix=["mysql"])
def test_small_tables_beyond_a_few_need_no_lock_and_are_of_the_same_moment(
    make_cluster, monkeypatch
):
    for name, value in (("HELD_MAX", 2), ("SMALL_ROWS", 3), ("EARLY_MAX", 2000)):
        monkeypatch.setattr(sqldump, name, value)
    cluster = make_cluster(lease="20s")
    cluster.bootstrap(a := cluster.a)
    values = {f"t{n}": ["old"] for n in range(7)}
    values |= {"t1": ["old"] * 4, "t3": ["old" * 1000]}  # Too many rows, and too long a one.
    a.sql("CREATE DATABASE many CHARSET utf8mb4")
    a.sql(*(f"CREATE TABLE many.{name} (v text)" for name in values))
    a.sql(*(f"INSERT INTO many.{name} VALUES ('{v}')" for name in values for v in values[name]))
    list_database = sqldump.DumpSnapshot._list_database

    def list_in_order(snapshot, database):
        """Their sizes are equal, and servers list them in any order."""
        database = list_database(snapshot, database)
        snapshot._tables = dict(sorted(snapshot._tables.items()))
        return database

    def locked():
        found = []
        for name in values:
            try:
                a.sql("SET lock_wait_timeout = 0", f"ALTER TABLE many.{name} COMMENT 'changed'")
            except SQL_ERRORS:
                found.append(name)
        return found

    monkeypatch.setattr(sqldump.DumpSnapshot, "_list_database", list_in_order)
    with a.connect() as own:
        login = {"host": own.host, "port": own.port, "user": own.user, "password": own.password}
    copied, statements = {}, sqldump.dump(login, "many")
    next(statements)
    a.sql(*(f"UPDATE many.{name} SET v = 'new'" for name in values))
    for text in statements:
        if found := re.match(r"INSERT INTO `(\w+)`", text):
            assert re.findall(r"'(\w+)'", text) == values[found[1]]
            copied[found[1]] = locked()
    held = ["t1", "t3", "t4", "t5", "t6"]
    assert copied == {"t0": held, "t2": held} | {name: held[n:] for n, name in enumerate(held)}
