"""A private PostgreSQL server for the tests of its guards."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from coord.fencing.postgres import PostgresGuard
from tests.requirements import find_program, require


def program(name: str) -> str:
    require("postgres")
    return find_program(name)


@pytest.fixture(scope="session")
def server() -> Iterator[str]:
    """The connection string of a private server on a Unix socket."""
    # PostgreSQL refuses to run as root; its package brings a user for it.
    user = "postgres" if os.geteuid() == 0 else None
    folder = Path(tempfile.mkdtemp(prefix="coord-postgres-"))
    if user:
        shutil.chown(folder, user)
    data = folder / "data"
    try:
        subprocess.run(
            [program("initdb"), "--no-sync", "--auth=trust", "--username=coord", "-D", data],
            user=user,
            cwd=folder,
            check=True,
            capture_output=True,
        )
        options = f"-k {folder} -c listen_addresses= -c fsync=off"
        control = [program("pg_ctl"), "-D", data, "-w", "-l", folder / "log"]
        subprocess.run([*control, "-o", options, "start"], user=user, cwd=folder, check=True)
        try:
            yield f"host={folder} user=coord dbname=postgres"
        finally:
            subprocess.run([*control, "-m", "immediate", "stop"], user=user, cwd=folder, check=True)
    finally:
        shutil.rmtree(folder)


@pytest.fixture
def connect(server: str) -> Iterator[type]:
    """Opens connections to a database with an empty ledger and fence."""
    opened: list[psycopg.Connection] = []

    def open_connection() -> psycopg.Connection:
        opened.append(psycopg.connect(server, autocommit=True))
        return opened[-1]

    first = open_connection()
    first.execute("DROP TABLE IF EXISTS ledger, coord_fence")
    first.execute("CREATE TABLE ledger (payment text)")
    PostgresGuard("payments/0").install(first)
    yield open_connection  # type: ignore[misc]
    for connection in opened:
        connection.close()
