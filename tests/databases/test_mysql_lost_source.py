"""A connection to MariaDB or MySQL waits for a slow server, but not for a lost host."""

import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pymysql
import pytest

from coord.agent.databases.sessions.client_sockets import ClientSocket
from coord.sqldump import login
from tools.harness.databases import wait_for

pytestmark = pytest.mark.slow


def test_a_login_outlasts_a_silent_server_but_not_its_host(monkeypatch):
    monkeypatch.setattr(login, "PROBE_S", 1)
    monkeypatch.setattr(login, "LOST_S", 2)
    with ThreadPoolExecutor() as pool, socket.create_server(("127.0.0.1", 0)) as listener:
        logging_in = pool.submit(login.log_in, host="127.0.0.1", port=listener.getsockname()[1])
        with listener.accept()[0] as end:
            with pytest.raises(TimeoutError):
                logging_in.result(2 * login.LOST_S)
            inode = os.fstat(end.fileno()).st_ino
            ClientSocket(os.getpid(), end.fileno(), inode).drop_input(on=True)
            with pytest.raises(pymysql.OperationalError, match="timed out"):
                logging_in.result(60)


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_a_clone_ends_when_its_source_is_lost(make_cluster):
    cluster = make_cluster(lease="60s")  # At its end, the kernel would kill the stopped server.
    a, b, _ = cluster.hosts
    cluster.bootstrap(a)
    server = int((a.data / "server.pid").read_text())
    with a.connect() as locker:
        locker.query("LOCK TABLES shop.t WRITE")  # A dump waits for it.
        b.start()
        if cluster.database == "mariadb":
            wait_for(lambda: "Waiting for" in str(a.sql("SHOW PROCESSLIST")))
        else:
            wait_for(lambda: "MySQL Server - start" in b.log())  # The one that asks for the clone.
        for pid in (a.process.pid, *children(a), server):
            os.kill(pid, signal.SIGSTOP)
        time.sleep(login.LOST_S + 5)
        assert "cloning failed" not in b.log()
        for link in Path(f"/proc/{server}/fd").iterdir():  # Also the one that listens.
            with suppress(OSError):
                ClientSocket(server, int(link.name), link.stat().st_ino).drop_input(on=True)
        if cluster.database == "mysql":  # Connections that it has not accepted yet still answer.
            os.kill(server, signal.SIGCONT)
        wait_for(lambda: "cloning failed" in b.log(), timeout=2 * login.LOST_S)
        assert "reset by peer" not in b.log()


def children(host):
    """The agent, which would kill its stopped server, and the guardian."""
    tasks = Path(f"/proc/{host.process.pid}/task").iterdir()
    return [int(pid) for task in tasks for pid in (task / "children").read_text().split()]
