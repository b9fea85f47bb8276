"""The terms that the guards of each release have stored still fence."""

import subprocess
import sys
from contextlib import closing

import pytest

from coord.errors import StaleTerm
from coord.fencing.files import FileGuard
from coord.fencing.postgres import PostgresGuard
from coord.fencing.redis import RedisGuard
from coord.fencing.sqlite import SQLiteGuard
from coord.fencing.terms import Fences
from tests.support.fencing.redis import redis_server
from tests.support.releases.recordings import RELEASES

pytestmark = pytest.mark.slow

TERM = 2**40 + 8
STORE = f"""
import os, sys, coord, psycopg, redis
from coord.fencing.files import FileGuard
from coord.fencing.postgres import PostgresGuard
from coord.fencing.redis import RedisGuard
from coord.fencing.sqlite import SQLiteGuard
from coord.fencing.terms import Fences

assert coord.__file__.startswith(os.getcwd())
folder, postgres, socket, with_fences = sys.argv[1:]
for name in ("file", "link"):
    FileGuard(f"{{folder}}/{{name}}").write({TERM}, b"kept")
with SQLiteGuard(f"{{folder}}/ledger.db", "payments/0").writing({TERM}):
    pass
RedisGuard(redis.Redis(unix_socket_path=socket), "payments/0").write({TERM})
with psycopg.connect(postgres, autocommit=True) as connection:
    guard = PostgresGuard("payments/0")
    guard.install(connection)
    with guard.writing(connection, {TERM}):
        pass
if with_fences:
    with Fences("payments", directory=folder).admitted(0, {TERM}):
        pass
"""


def assert_fences(advance):
    with pytest.raises(StaleTerm):
        advance(TERM - 1)
    advance(TERM)


@pytest.mark.parametrize("release", RELEASES, ids=lambda one: one.commit)
def test_a_stored_term_refuses_an_older_one(release, server, connect, tmp_path):
    with_fences = release is not RELEASES[0]  # It kept their terms in memory.
    (tmp_path / "link").symlink_to("target")
    connection, postgres = connect(), PostgresGuard("payments/0")
    connection.execute("DROP TABLE coord_fence; DROP FUNCTION coord_check_term")

    def admit(term):
        with Fences("payments", directory=tmp_path).admitted(0, term):
            pass

    with redis_server(tmp_path) as client:
        socket = client.get_connection_kwargs()["path"]
        command = (sys.executable, "-c", STORE, tmp_path, server, socket, "yes" * with_fences)
        subprocess.run(command, cwd=release.installed, check=True)
        assert_fences(RedisGuard(client, "payments/0").advance)
    for name in ("file", "link"):
        assert_fences(FileGuard(tmp_path / name).advance)
    with closing(SQLiteGuard(tmp_path / "ledger.db", "payments/0")) as sqlite:
        assert_fences(sqlite.advance)
    assert_fences(lambda term: postgres.advance(connection, term))
    postgres.install(connection)
    assert_fences(lambda term: postgres.advance(connection, term))
    if with_fences:
        assert_fences(admit)
