"""`coordctl fence test`: check that a data store rejects writes from a stale primary."""

import re
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, cast

import click

from coord.cli.options import CliSettings, CommandGroup
from coord.cli.output.errors import FAILED
from coord.cli.output.render import BAD, GOOD, colorize
from coord.errors import CoordError, InvalidArgument, StaleTerm, Unavailable
from coord.fencing.files import FileGuard
from coord.fencing.postgres import PostgresGuard
from coord.fencing.redis import RedisGuard
from coord.fencing.sqlite import SQLiteGuard
from coord.system import SystemRandomSource

Write = Callable[[int], Any]
"""Writes the given term as a value, fenced by that term. Raises StaleTerm."""
Read = Callable[[], int]
"""Returns the term that was written last."""

TIMEOUT_S = 5
CONNECTION_HINT = "check the address and the credentials, then retry"


@click.group(cls=CommandGroup)
def fence() -> None:
    """Test fencing against stale primaries."""


@fence.command()
@click.argument("target")
def test(settings: CliSettings, target: str) -> None:
    """Check that TARGET rejects a write from a stale primary.

    Writes with a new term, then with an older one. Uses a temporary resource name, so real terms
    and data are not touched. Installs what the guard needs in the target if it is missing. Exits
    with 1 if the stale write is accepted.

    \b
    Examples:
      coordctl fence test ledger.db
      coordctl fence test postgresql://payments@db.example/payments
      coordctl fence test redis://cache.example:6379/0
      coordctl fence test file:/srv/share/folder
    """
    resource = f"coord-fence-test/{SystemRandomSource().token(6).hex()}"
    with open_target(target, resource) as (write, read):
        steps = [*run_steps(write, read)]
    passed = all(ok for _, ok in steps)
    if settings.as_json:
        results = [{"step": step, "passed": ok} for step, ok in steps]
        settings.show_json({"target": mask_password(target), "passed": passed, "steps": results})
    else:
        for step, ok in steps:
            click.echo(f"{colorize('ok    ', GOOD) if ok else colorize('FAILED', BAD)} {step}")
        verdict = "protects" if passed else "DOES NOT protect"
        click.echo(f"This guard {verdict} the data from a stale primary.")
    if not passed:
        click.get_current_context().exit(FAILED)


def mask_password(target: str) -> str:
    target = re.sub(r"(://[^:/@]*:)[^/]*@", r"\1***@", target)
    return re.sub(r"(password=)[^&]*", r"\1***", target)


@contextmanager
def _translate_errors(*kinds: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kinds as error:
        raise CoordError(
            f"cannot test the target: {str(error).strip()}",
            next="check that the target is of this kind and that this account may write to it",
        ) from None


def run_steps(write: Write, read: Read) -> Iterator[tuple[str, bool]]:
    """Run the test, yielding each step's description and whether it passed."""
    write(1)
    yield "the old primary writes with term 1", read() == 1
    write(2)
    yield "the new primary writes with term 2", read() == 2
    refused = False
    try:
        write(1)
    except StaleTerm:
        refused = True
    yield "the old primary's next write with term 1 is rejected", refused
    yield "the rejected write left no data", read() == 2
    write(2)
    yield "the new primary can still write", read() == 2


@contextmanager
def open_target(target: str, resource: str) -> Iterator[tuple[Write, Read]]:
    """Raises InvalidArgument for an invalid target and Unavailable for an unreachable one."""
    kind, colon, path = target.partition(":")
    if kind in ("postgresql", "postgres"):
        opener = _open_postgres(target, resource)
    elif kind in ("redis", "rediss", "unix"):
        opener = _open_redis(target, resource)
    elif kind == "file" and colon:
        opener = _open_file(Path(path), resource)
    elif kind == "sqlite" and colon:
        opener = _open_sqlite(Path(path.removeprefix("//")), resource)
    elif "://" in target:
        raise InvalidArgument(
            f"there is no guard for '{kind}'; use an SQLite file, postgresql://, redis:// or file:"
        )
    else:
        opener = _open_sqlite(Path(target), resource)
    with _translate_errors(OSError, sqlite3.Error), opener as ready:
        yield ready


@contextmanager
def _open_sqlite(file: Path, resource: str) -> Iterator[tuple[Write, Read]]:
    if not file.is_file():
        raise InvalidArgument(f"there is no database {file}")
    guard = SQLiteGuard(file, resource, timeout_ms=TIMEOUT_S * 1000)
    table = "coord_fence_test"
    guard.connection.execute(f"CREATE TEMPORARY TABLE {table} (term INTEGER)")

    def write(term: int) -> None:
        with guard.writing(term) as connection:
            connection.execute(f"INSERT INTO {table} VALUES (?)", (term,))

    def read() -> int:
        query = f"SELECT term FROM {table} ORDER BY rowid DESC LIMIT 1"
        return int(guard.connection.execute(query).fetchone()[0])

    try:
        yield write, read
    finally:
        guard.connection.execute("DELETE FROM coord_fence WHERE resource = ?", (resource,))
        guard.close()


@contextmanager
def _open_postgres(url: str, resource: str) -> Iterator[tuple[Write, Read]]:
    try:
        import psycopg
    except ImportError:
        raise Unavailable(
            "PostgreSQL needs its client library: pip install 'psycopg[binary]'"
        ) from None
    try:
        connection = psycopg.connect(url, autocommit=True, connect_timeout=TIMEOUT_S)
    except psycopg.Error as error:
        raise Unavailable(
            f"cannot reach the database: {str(error).strip()}", next=CONNECTION_HINT
        ) from None
    guard = PostgresGuard(resource)
    with _translate_errors(psycopg.Error), connection:
        # Test the function that applications use; do not replace it.
        installed = "SELECT 1 WHERE to_regprocedure('coord_check_term(text, bigint)') IS NOT NULL"
        if not connection.execute(installed).rowcount:
            guard.install(connection)
        # A temporary table is private to this connection and is dropped with it.
        connection.execute("CREATE TEMPORARY TABLE coord_fence_test (id serial, term bigint)")

        def write(term: int) -> None:
            with guard.writing(connection, term) as ready:
                ready.execute("INSERT INTO coord_fence_test (term) VALUES (%s)", (term,))

        def read() -> int:
            query = "SELECT term FROM coord_fence_test ORDER BY id DESC LIMIT 1"
            row = connection.execute(query).fetchone()
            return row[0] if row else 0

        try:
            yield write, read
        finally:
            connection.execute("DELETE FROM coord_fence WHERE resource = %s", (resource,))


@contextmanager
def _open_redis(url: str, resource: str) -> Iterator[tuple[Write, Read]]:
    try:
        import redis
    except ImportError:
        raise Unavailable("Redis needs its client library: pip install redis") from None
    with _translate_errors(ValueError):
        client = redis.Redis.from_url(
            url, socket_connect_timeout=TIMEOUT_S, socket_timeout=TIMEOUT_S
        )
    guard, key = RedisGuard(client, resource), f"{{{resource}}}:written"
    try:
        client.ping()
        with _translate_errors(redis.ResponseError):
            yield (
                lambda term: guard.write(term, ("SET", key, term), keys=[key]),
                lambda: int(cast(bytes, client.get(key))),
            )
            client.delete(key, f"coord:fence:{{{resource}}}")
    except redis.RedisError as error:
        raise Unavailable(f"cannot reach Redis: {error}", next=CONNECTION_HINT) from None
    finally:
        client.close()


@contextmanager
def _open_file(directory: Path, resource: str) -> Iterator[tuple[Write, Read]]:
    if not directory.is_dir():
        raise InvalidArgument(f"directory {directory} does not exist")
    file = directory / resource.replace("/", "-")
    guard = FileGuard(file)
    try:
        yield (
            lambda term: guard.write(term, str(term).encode()),
            lambda: int(file.read_bytes()),
        )
    finally:
        for leftover in [file, *directory.glob(f".{file.name}.*")]:
            with suppress(FileNotFoundError):
                leftover.unlink()
