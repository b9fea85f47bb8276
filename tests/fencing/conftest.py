"""Separate terms for each test, and a private PostgreSQL server for the tests of its guards."""

import os
from collections.abc import Iterator

import psycopg
import pytest

from coord.fencing import term_file
from coord.fencing.postgres import PostgresGuard
from tests.support.fencing.postgres import postgres_server


@pytest.fixture(autouse=True)
def _own_terms():
    """scripts/mutate forks pytest, which would then share its terms like a server's worker."""
    server_id, pid = term_file._server_id, os.getpid()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(term_file, "_server_id", lambda: server_id() if os.getpid() != pid else None)
        yield


@pytest.fixture(scope="session")
def server() -> Iterator[str]:
    with postgres_server() as connection_string:
        yield connection_string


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
