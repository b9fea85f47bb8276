"""Callers that never retry, a router with PgBouncer, and PostgreSQL under the agent."""

import itertools
import os
import signal
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
import pytest
from psycopg.rows import dict_row

from coord.router.pgbouncer_config import ADMIN, CONSOLE
from tools.harness.databases import wait_for
from tools.harness.processes import with_descendants
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy", "pgbouncer")]

CALLERS = 12
PASSWORD = "only-for-tests"


class Callers:
    """Half of them open a connection for each transaction. Within `quiet`, none has a transaction
    in flight."""

    def __init__(self, port):
        self.port = port
        self.committed, self.failed = [], []
        self._numbers = itertools.count()
        self._turns = [threading.Lock() for _ in range(CALLERS)]
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._call, args=(n,)) for n in range(CALLERS)]

    def connect(self):
        return psycopg.connect(
            f"host=127.0.0.1 port={self.port} user=shop password={PASSWORD} dbname=postgres",
            prepare_threshold=None,
        )

    @contextmanager
    def running(self):
        for thread in self._threads:
            thread.start()
        try:
            yield
        finally:
            self._stop.set()
            for thread in self._threads:
                thread.join()

    @contextmanager
    def quiet(self):
        for turn in self._turns:
            turn.acquire()
        try:
            yield
        finally:
            for turn in self._turns:
                turn.release()

    def expect_no_failure(self):
        """Waits until every caller has had time for several more transactions."""
        enough = len(self.committed) + 5 * CALLERS
        wait_for(lambda: self.failed or len(self.committed) > enough, "callers commit")
        with self.quiet():
            assert self.failed == []

    def _call(self, caller):
        connection = None
        while not self._stop.wait(0.05 * (1 + caller)):
            with self._turns[caller]:
                number = next(self._numbers)
                try:
                    connection = connection or self.connect()
                    connection.execute("INSERT INTO shop.t VALUES (%s)", (number,))
                    connection.commit()
                    self.committed.append(number)
                except psycopg.Error as error:
                    self.failed.append(str(error))
                if connection and (caller % 2 or connection.closed):
                    connection.close()
                    connection = None
        if connection:
            connection.close()


def is_logging_in(state, port):
    login = {"host": str(state / "pgbouncer"), "port": port, "user": ADMIN, "dbname": CONSOLE}
    with psycopg.connect(**login, autocommit=True, row_factory=dict_row) as console:
        return any(pool["sv_login"] for pool in console.execute("SHOW POOLS"))


@pytest.mark.databases("postgres")
def test_callers_notice_no_switchover_crash_or_frozen_host(make_cluster):
    cluster = make_cluster(lease="4s")
    a, b = cluster.a, cluster.b
    a.options = ["log_checkpoints=on"]
    cluster.bootstrap(a, b)
    a.sql(
        f"CREATE ROLE shop LOGIN PASSWORD '{PASSWORD}'",
        "GRANT ALL ON SCHEMA shop TO shop",
        "GRANT ALL ON shop.t TO shop",
    )
    secret = a.value("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
    (cluster.dir / "users").write_text(f'"shop" "{secret}"\n')
    callers = Callers(cluster.free_port())
    cluster.spawn(
        "router",
        *(Path(sys.executable).with_name("coordctl"), "-e", cluster.api, "router", GROUP),
        *("--listen", f"127.0.0.1:{callers.port}", "--protocol", "postgres"),
        *("--auth-file", "users", "--state", "router", "--hold-timeout", "60s"),
    )
    wait_for(callers.connect, "the router serves").close()
    wait_for(lambda: "registered as" in (cluster.dir / "router.log").read_text())

    def rejoin(standby, primary):
        with callers.quiet():
            cluster.wait_for_standby(standby, primary)

    with callers.running():
        callers.expect_no_failure()

        logged = len(a.log())
        done = cluster.coordctl("switchover", GROUP, "--to", b.name)
        assert done.returncode == 0, done.stderr
        # The demotion follows the drain. Callers must not be held for the first checkpoint.
        assert "checkpoint complete" in a.log()[logged:].partition("on_demote")[0]
        callers.expect_no_failure()
        rejoin(a, b)

        with callers.quiet():
            # A login can outlast the caller that caused it. tests/router has a crash during one.
            wait_for(lambda: not is_logging_in(cluster.dir / "router", callers.port))
            b.crash()
        wait_for(a.writable)
        callers.expect_no_failure()
        b.start()
        rejoin(b, a)

        # The pool has idle connections to this host, and its kernel still accepts new ones.
        with callers.connect() as in_flight:
            with callers.quiet():
                # Slow, because PgBouncer does not check a connection that it has only just opened.
                in_flight.execute("INSERT INTO shop.t SELECT -1 FROM pg_sleep(1)")
                for pid in with_descendants([a.process.pid]):
                    with suppress(ProcessLookupError):  # A session has just ended.
                        os.kill(pid, signal.SIGSTOP)
            with pytest.raises(psycopg.OperationalError):
                in_flight.commit()
        callers.expect_no_failure()

    assert sorted(n for (n,) in b.sql("SELECT n FROM shop.t")) == sorted(callers.committed)

    assert "users file" not in (cluster.dir / "router.log").read_text()
    b.sql("SET synchronous_commit = local", f"ALTER ROLE shop PASSWORD '{PASSWORD}'")
    wait_for(lambda: "the secret of shop" in cluster.status())
    wait_for(lambda: "the secret of shop" in cluster.coordctl("status").stdout)
