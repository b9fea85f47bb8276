"""A generated database differs from Debian's own only as its page in the manual says."""

import re
from fnmatch import fnmatchcase
from pathlib import Path

import psycopg
import pymysql
import pytest

from tests.support.databases.comparison import DebianServer, GeneratedGroup, differences, rows

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]

PAGE = Path(__file__).parents[2] / "docs/reference/database-defaults.md"
HEADINGS = {"postgres": "PostgreSQL", "mariadb": "MariaDB"}
SETTINGS = {
    "postgres": [
        "SELECT name, setting FROM pg_settings",
        "SELECT 'extension ' || name, (default_version, installed_version)"
        " FROM pg_available_extensions",
        "SELECT 'database ' || datname, (encoding, datcollate, datctype, datlocprovider,"
        " datconnlimit, has_database_privilege('my_orders', oid, 'CONNECT')) FROM pg_database",
        "SELECT 'role', to_jsonb(r) - 'oid' FROM pg_roles r WHERE rolname = 'my_orders'",
        "SELECT 'member of ' || rolname, true FROM pg_roles"
        " WHERE pg_has_role('my_orders', oid, 'MEMBER')",
    ],
    "mariadb": [
        "SHOW GLOBAL VARIABLES",
        "SELECT CONCAT('plugin ', plugin_name), plugin_status FROM information_schema.plugins",
        "SELECT CONCAT('database ', schema_name), default_collation_name"
        " FROM information_schema.schemata",
        *(
            f"SELECT CONCAT('{level} privilege ', privilege_type), is_grantable"
            f" FROM information_schema.{level}_privileges WHERE grantee LIKE '_my_orders%'"
            for level in ("user", "schema", "table")
        ),
    ],
}
"""Queries for names and values."""

ALLOWED = {
    "postgres": """
        CREATE TABLE t (n serial PRIMARY KEY, s text)
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'
        CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()
        INSERT INTO t (s) VALUES ('é'), ('Z'), ('a'), ('東京🙂')
        SELECT upper(s), to_tsvector(s), 1.5::money, to_timestamp(0)::text FROM t ORDER BY s
        CREATE MATERIALIZED VIEW v AS SELECT * FROM t
        CREATE INDEX CONCURRENTLY ON t (s COLLATE "de-x-icu")
        CREATE UNLOGGED TABLE u (n int)
        CREATE TEMPORARY TABLE w (n int)
        CREATE SCHEMA s
        CREATE EXTENSION pg_trgm
        CREATE PUBLICATION p FOR TABLE t
        SELECT lo_unlink(lo_from_bytea(0, 'x')), pg_try_advisory_lock(1)
        LISTEN c
        VACUUM FULL ANALYZE t
        BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL synchronous_commit = off; TRUNCATE t; COMMIT
        ALTER DATABASE my_orders RESET ALL
        DROP OWNED BY my_orders CASCADE
    """,
    "mariadb": """
        CREATE TABLE t (n serial, s varchar(50), FULLTEXT (s))
        SHOW CREATE TABLE t
        CREATE FUNCTION f() RETURNS int RETURN (SELECT count(*) FROM t)
        CREATE PROCEDURE p() DELETE FROM t LIMIT 1
        CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.s = TRIM(NEW.s)
        CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO CALL p()
        CREATE VIEW v AS SELECT f()
        SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED
        INSERT INTO t (s) VALUES ('ß'), ('Z'), ('a'), ('東京🙂')
        SELECT upper(s), s = 'ss', f(), CONVERT_TZ('2020-01-01', 'UTC', 'CET') FROM t ORDER BY s
        SELECT @@collation_connection, @@sql_mode, @@time_zone, @@wait_timeout, GET_LOCK('l', 0)
        CREATE TABLE m ENGINE=MyISAM AS SELECT * FROM t
        CREATE TABLE h (n int) WITH SYSTEM VERSIONING PARTITION BY HASH (n)
        CREATE TEMPORARY TABLE w AS SELECT UUID()
        CREATE SEQUENCE q
        SELECT NEXTVAL(q)
        XA START 'x'
        CALL p()
        XA END 'x'
        XA PREPARE 'x'
        XA COMMIT 'x'
        LOCK TABLES t WRITE
        UNLOCK TABLES
        OPTIMIZE TABLE t
        DROP DATABASE my_orders
        CREATE DATABASE my_orders
    """,
}
"""They end by removing what they have created."""
REFUSED = {
    "postgres": """
        CREATE DATABASE other
        CREATE ROLE other
        CREATE EXTENSION file_fdw
        ALTER SYSTEM SET work_mem = '8MB'
        SET session_replication_role = replica
        SELECT pg_create_physical_replication_slot('s')
        SELECT count(*) FROM pg_authid
        CHECKPOINT
    """,
    "mariadb": """
        CREATE DATABASE other
        CREATE DATABASE test
        CREATE USER other
        CREATE DEFINER = root@localhost FUNCTION d() RETURNS int RETURN 1
        SET GLOBAL max_connections = 200
        SET sql_log_bin = 0
        SET binlog_format = STATEMENT
        SELECT count(*) FROM mysql.global_priv
        SELECT count(*) FROM performance_schema.threads
        FLUSH TABLES
    """,
}


def settings(server):
    """As the application sees them, and those that only a superuser sees."""
    return {
        name: str(value).removesuffix("/")
        for login in (server.admin, server.application)
        for query in SETTINGS[login.kind]
        for name, value in login.sql(query)
    }


def outcomes(server, scripts):
    """Each statement's rows, or its error's code."""
    found = {}
    with server.application.connect() as connection:
        for statement in re.findall(r"\S.*", scripts[server.application.kind]):
            try:
                found[statement] = rows(connection, statement)
            except psycopg.Error as error:
                found[statement] = error.sqlstate
            except pymysql.Error as error:
                found[statement] = error.args[0]
    return found


def explained(kind):
    """The patterns in the rows of the page's table that give a reason."""
    section = PAGE.read_text().split(f"\n## {HEADINGS[kind]}\n")[1].split("\n## ")[0]
    return re.findall(r"`(.+?)`", "".join(re.findall(r"(?m)^\| (.+) \| .+\. \|$", section)))


@pytest.mark.databases(matrix=["postgres", "mariadb"])
def test_each_difference_from_debians_server_has_a_reason(make_cluster):
    cluster = make_cluster(node=False)
    cluster.env.setdefault("LANG", "C.UTF-8")  # The default of systemd, and of Debian's package.
    debian, group = DebianServer(cluster), GeneratedGroup(cluster)
    patterns = explained(cluster.database)

    def compare():
        unexplained = {
            name: values
            for name, values in differences(settings(debian), settings(group)).items()
            if not any(fnmatchcase(name, pattern) for pattern in patterns)
        }
        for scripts in (REFUSED, ALLOWED):
            expected = outcomes(debian, scripts)
            for statement, outcome in expected.items():
                assert isinstance(outcome, list) == (scripts is ALLOWED), (statement, outcome)
            unexplained |= differences(expected, outcomes(group, scripts))
        assert not unexplained, "\n".join(map(str, unexplained.items()))

    compare()
    group.switch_over(group.standbys()[0])  # Its server is a clone.
    compare()
    assert not group.recloned()
