"""What `coordctl service backup` and `restore` run on a host, without ssh."""

import os
import re
import signal
import subprocess
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryFile
from types import SimpleNamespace

import pytest
from psycopg.errors import ForeignKeyViolation

from coord.deployment.model import Unit
from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.ssh import HostError
from tools.harness.databases import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.databases("postgres"),
    pytest.mark.skipif(os.geteuid() != 0, reason="changes to the server's user"),
]

AWKWARD = (Path(__file__).parents[1] / "support/databases/awkward_postgres.sql").read_text()
BROKEN = """
CREATE FUNCTION inner_one(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n';
CREATE FUNCTION outer_one(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT inner_one(n)';
CREATE TABLE allowed AS SELECT 1 n;
CREATE FUNCTION is_allowed(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE allowed)';
CREATE DOMAIN checked int CHECK (is_allowed(VALUE));
CREATE TABLE broken (n checked CHECK (is_allowed(n)),
  m int GENERATED ALWAYS AS (outer_one(n)) STORED);
CREATE INDEX ON broken (n);
INSERT INTO broken VALUES (1);
DELETE FROM allowed;
"""


class Server:
    """Has the database `orders`, and stands for the connection to its host."""

    def __init__(self, cluster):
        self.cluster, self.host = cluster, cluster.a
        self.file = cluster.dir / "monday.dump"

    def stream(self, what, command, source, target, folder):
        command = [word for word in command if not word.startswith("--chdir")]
        with TemporaryFile() as file:
            os.pwrite(file.fileno(), source.read(), 0)
            os.fchmod(file.fileno(), 0o644)
            done = subprocess.run(command, stdin=file, capture_output=True, cwd="/", check=False)
        if done.returncode:
            raise HostError(done.stderr.decode())
        target.write(done.stdout)
        return done.stderr.decode()

    def database(self, name="orders"):
        cluster, host = self.cluster, self.host
        text = f'[postgres]\nprograms = "{cluster.bin}"\npassword_file = "{cluster.dir}/password"'
        files = (SimpleNamespace(content=text.encode()),)
        where = {"user": cluster.account, "address": host.address, "data": str(host.data)}
        return RemoteDatabase(
            self,
            Unit(kind="agent", instance="orders", files=files, database="postgres", **where),
            name,
        )

    def sql(self, text, name="orders"):
        options = "-c role=none -c default_transaction_read_only=off"
        with self.host.connect(dbname=name, options=options) as connection:
            cursor = connection.execute(text)
            return cursor.description and cursor.fetchall()

    def state(self):
        login = ("-h", self.host.home, "-p", str(self.host.port), "-U", "coord", "--role=coord")
        dump = self.cluster.tool(self.cluster.bin / "pg_dump", *login, "--create", "orders")
        others = self.sql(
            "SELECT datname FROM pg_database UNION SELECT rolname FROM pg_roles UNION "
            "SELECT extname || extowner::regrole FROM pg_extension ORDER BY 1"
        )
        return [*re.sub(r"\\(un)?restrict .*", "", dump).splitlines(), *others]


@pytest.fixture
def server(make_cluster):
    """Its lock table is as small as possible."""
    cluster = make_cluster(node=False)
    host = cluster.a
    (cluster.dir / "password").write_text(cluster.password)
    cluster.tool(
        cluster.bin / "initdb", "-N", "-U", "coord", "-E", "UTF8", "--locale=C.UTF-8", host.data
    )
    options = ["max_locks_per_transaction=10", "max_connections=10", "max_prepared_transactions=1"]
    options += ["wal_level=logical", "fsync=off", "autovacuum=off", f"port={host.port}"]
    command = (cluster.bin / "postgres", "-D", host.data, "-k", host.home)
    cluster.spawn("server", *cluster.as_account, *command, *(f"--{one}" for one in options))
    wait_for(lambda: host.sql("SELECT 1"))
    host.sql(
        'CREATE ROLE orders LOGIN; CREATE ROLE "An, other"',
        "CREATE DATABASE orders OWNER orders LOCALE 'C' TEMPLATE template0",
    )
    return Server(cluster)


@pytest.mark.parametrize(
    "broken", [pytest.param("", marks=pytest.mark.matrix), BROKEN], ids=["sound", "broken"]
)
def test_a_restore_is_exact(server, broken):
    server.sql(AWKWARD + broken)
    before = server.state()
    server.database().save(server.file)
    server.sql("DELETE FROM kinds; CREATE TABLE later (); ALTER DATABASE orders SET timezone = UTC")
    with closing(server.host.connect(dbname="orders", user="orders")) as session:
        session.execute("BEGIN; TABLE kinds")
        assert server.database().restore(server.file) == ""
    assert server.state() == before


@pytest.mark.matrix
def test_a_restore_needs_no_lock_for_each_object(server):
    server.database().execute(
        "SELECT format('CREATE TABLE t%s (t text UNIQUE)', generate_series(1, 250)) \\gexec"
    )
    server.database().save(server.file)
    server.sql("DROP TABLE t1")
    server.database().restore(server.file)
    assert server.sql("SELECT count(*) FROM pg_stat_user_tables") == [(250,)]


@pytest.mark.matrix
def test_a_failed_restore_changes_nothing(server):
    server.sql(AWKWARD + BROKEN)
    server.database().save(server.file)
    server.sql('DELETE FROM kinds; ALTER ROLE "An, other" RENAME TO renamed')
    before = server.state()
    (cut := server.file.with_name("cut")).write_bytes(server.file.read_bytes()[:-100])
    with pytest.raises(HostError, match="end of file"):
        server.database().restore(cut)
    assert server.state() == before
    server.sql("BEGIN; PREPARE TRANSACTION 'open'")
    with pytest.raises(HostError, match="prepared transaction"):
        server.database().restore(server.file)
    assert server.state() == before


@pytest.mark.matrix
def test_a_restore_in_place_that_fails_after_the_rows_changes_nothing(server):
    server.sql("CREATE TABLE t AS SELECT 'COMMIT;' s; SELECT lo_create(0)")
    server.database().save(server.file)
    server.database("postgres").restore(server.file)
    server.sql(
        """INSERT INTO t VALUES ('later');
        CREATE FUNCTION pg_catalog.not_dumped() RETURNS bool RETURN true;
        CREATE POLICY p ON t USING (not_dumped())"""
    )
    server.database().save(second := server.file.with_name("second"))
    with pytest.raises(HostError, match="not_dumped"):
        server.database("postgres").restore(second)
    assert server.sql("TABLE t", "postgres") == [("COMMIT;",)]


@pytest.mark.matrix
def test_a_crash_after_the_load_loses_no_rows(server, monkeypatch):
    server.sql("CREATE TABLE t AS SELECT 1 n")
    server.database().save(server.file)
    stream = server.stream
    query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"
    ((writer,),) = server.sql(query)
    server.sql("CHECKPOINT")  # The writer is then idle, and holds no lock.

    def load_and_crash(*arguments):
        monkeypatch.setattr(server, "stream", stream)
        os.kill(writer, signal.SIGSTOP)
        try:
            return stream(*arguments)
        finally:
            os.kill(writer, signal.SIGKILL)
            wait_for(lambda: server.sql(query) not in ([], [(writer,)]))

    monkeypatch.setattr(server, "stream", load_and_crash)
    server.database().restore(server.file)
    assert server.sql("TABLE t") == [(1,)]


@pytest.mark.matrix
def test_a_restore_names_what_it_cannot_keep(server):
    server.sql(
        AWKWARD
        + """CREATE ROLE gone SUPERUSER; ALTER EVENT TRIGGER refuse OWNER TO gone;
        CREATE TABLE orphans (n int REFERENCES part); ALTER TABLE orphans OWNER TO gone;
        CREATE MATERIALIZED VIEW ratio AS SELECT 1 / n FROM orphans;
        SET session_replication_role = replica; INSERT INTO orphans VALUES (0);
        CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION other WITH (connect = false)"""
    )
    server.sql("SELECT pg_create_logical_replication_slot('consumer', 'pgoutput')")
    server.database().save(server.file)
    server.sql('ALTER ROLE gone RENAME TO a; ALTER ROLE "An, other" RENAME TO b')
    warnings = server.database().restore(server.file)
    for name in ("orphans_n_fkey", "public.ratio", "TRIGGER refuse", '"An, other"', "consumer"):
        assert name in warnings
    assert "feed REFRESH PUBLICATION" in warnings
    assert server.sql("TABLE orphans") == [(0,)]
    assert server.sql("SELECT count(*) FROM pg_database") == [(4,)]
    server.sql("ALTER SUBSCRIPTION feed DISABLE")


@pytest.mark.matrix
def test_a_restore_keeps_all_rows_if_keys_and_columns_cannot_be_computed(server):
    server.sql(
        """CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n';
        CREATE TABLE keys (n int PRIMARY KEY, CONSTRAINT apart EXCLUDE (f(n) WITH =));
        CREATE UNIQUE INDEX "it's" ON keys ((CASE WHEN n < 0 THEN E';\\n' ELSE f(n)::text END));
        COMMENT ON INDEX "it's" IS E'one;\\n--\\ntwo'; CLUSTER keys USING "it's";
        CREATE TABLE t (n int REFERENCES keys, bad int NOT NULL GENERATED ALWAYS AS (f(n)) STORED,
          good int NOT NULL GENERATED ALWAYS AS (n % 9) STORED) PARTITION BY LIST (n);
        CREATE TABLE "T 1" PARTITION OF t DEFAULT; CREATE INDEX ON t (f(n));
        SET session_replication_role = replica;
        INSERT INTO keys VALUES (0); INSERT INTO t VALUES (0), (1);
        CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1 / n'"""
    )
    server.database().save(server.file)
    warnings = server.database().restore(server.file)
    for name in ("apart", "it's", "t_n_fkey", '"T 1".bad is NULL in 1 '):
        assert name in warnings
    assert "good" not in warnings
    with pytest.raises(ForeignKeyViolation):
        server.sql("INSERT INTO t VALUES (2)")
    server.sql("INSERT INTO keys VALUES (2); INSERT INTO t VALUES (2)")
    assert server.sql("TABLE t ORDER BY n") == [(0, None, 0), (1, 1, 1), (2, 0, 2)]
    required = "SELECT attname FROM pg_attribute WHERE attnotnull AND attgenerated = 's'"
    assert server.sql(required) == [("good",), ("good",)]


@pytest.mark.matrix
@pytest.mark.parametrize("name", ["postgres", "New-one"])
def test_a_backup_is_restored_under_another_name(server, name):
    server.sql(AWKWARD + BROKEN)
    before = server.state()
    server.database().save(server.file)
    server.database(name).restore(server.file)
    server.database(name).save(second := server.file.with_name("second"))
    assert server.database(name).restore(second) == ""
    assert server.sql("SELECT lo_get(v) FROM kinds", name) == [(b"large",)]
    assert set(server.state()) == {*before, (name,)}
