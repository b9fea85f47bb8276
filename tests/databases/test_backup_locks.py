"""A backup whose link has stopped holds up no session."""

import subprocess
import sys
from contextlib import suppress
from types import SimpleNamespace

import pytest

from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.ssh import HostError

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])]


def test_a_table_can_be_changed_while_the_link_is_stopped(make_cluster, database, tmp_path):
    cluster = make_cluster(lease="20s")
    a, postgres = cluster.a, database == "postgres"
    a.options += [f"unix_socket_directories={a.home}"] * postgres
    cluster.bootstrap(a)
    a.sql(
        "CREATE TABLE shop.big (s text)" + " ENGINE MyISAM CHARSET utf8mb4" * (not postgres),
        "INSERT INTO shop.big VALUES (repeat('x', 1000))",
        *["INSERT INTO shop.big SELECT * FROM shop.big"] * 13,
    )
    changes = {
        "/opt/coord/bin/python": sys.executable,
        "--no-subscriptions": "--compress=0",
        "= 8 << 20": "= 1 << 16",
    }
    limit = "SET lock_timeout = '25s'" if postgres else "SET lock_wait_timeout = 25"

    def stream(what, command, source, target, folder):
        words = command[command.index("bash") :]
        for old, new in changes.items():
            words = [word.replace(old, new) for word in words]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen(words, cwd=a.home, **pipes) as process:
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.write(source.read())
            target.write(process.stdout.read(1))
            a.sql(limit, "ALTER TABLE shop.big ALTER s DROP DEFAULT")
            target.write(process.stdout.read())
            if process.wait():
                raise HostError(process.stderr.read().decode())

    files = [SimpleNamespace(content=(a.home / "agent.toml").read_bytes())]
    where = {"user": "", "data": str(a.data), "address": a.address}
    agent = SimpleNamespace(instance="orders", database=database, files=files, **where)
    service = RemoteDatabase(
        SimpleNamespace(stream=stream), agent, "postgres" if postgres else "shop"
    )
    service.save(tmp_path / "dump")
    assert (tmp_path / "dump").read_bytes().count(b"x" * 1000) == 2**13
    changes["128 << 20"] = "1 << 60"  # No disk has that much room.
    with pytest.raises(HostError, match="a session waits for a lock"):
        service.save(tmp_path / "refused")
