"""A connection that converts no value, and SQL's quoting. Bytes that are not UTF-8 pass through
strings as surrogates."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

import pymysql
from pymysql.cursors import SSCursor

from coord.sqldump.login import log_in

LOCK_WAIT_S: Final = 5
YEAR_S: Final = 365 * 24 * 3600
SETTINGS: Final = (
    "SET character_set_results = binary, time_zone = '+00:00', sql_log_bin = 0, "
    f"wait_timeout = {YEAR_S}, net_write_timeout = 3600, lock_wait_timeout = {LOCK_WAIT_S} "
    "/*!80000 , show_gipk_in_create_table_and_information_schema = 1, "
    "sql_require_primary_key = 0 */"
)
QUOTED: Final = r"`(?:[^`]|``)+`"
STRING: Final = r"'(?:[^'\\]|\\.|'')*+'"


class DumpError(Exception):
    def __init__(self, message: str, *, temporary: bool = False) -> None:
        super().__init__(message)
        self.temporary = temporary


class Name(NamedTuple):
    database: str
    own: str

    def __str__(self) -> str:
        return f"{identifier(self.database)}.{identifier(self.own)}"


@contextmanager
def copying(subject: object) -> Iterator[None]:
    """Names the subject in an error."""
    try:
        yield
    except pymysql.Error as error:
        locked = error.args[:1] in ((1205,), (1213,))
        cause = f"another session holds a lock; try again later: {error}" if locked else error
        raise DumpError(f"cannot copy {subject}: {cause}", temporary=locked) from None
    except ValueError as error:
        raise DumpError(f"cannot copy {subject}: {error}") from None


def decode(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


def encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def identifier(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"


def unquoted(name: str) -> str:
    return name[1:-1].replace("``", "`") if name[:1] in ("`", '"') else name


def with_local_sequences(definition: str, database: str) -> str:
    """The server qualifies every sequence, but a backup may be restored under another name."""
    return re.sub(
        rf"\b((?:next|last|set)val\(){re.escape(identifier(database))}\.", r"\1", definition
    )


def literal(text: str) -> str:
    text = text.replace("\\", "\\\\").replace("'", "\\'").replace("\0", "\\0")
    return "'" + text.replace("\n", "\\n").replace("\r", "\\r") + "'"


class SqlSession:
    """Methods raise pymysql.Error."""

    def __init__(self, login: dict[str, Any], mark: str) -> None:
        self._mark = mark
        login = {"password": os.environb.get(b"MYSQL_PWD", b""), **login}
        connection = log_in(**login, use_unicode=False, read_timeout=3600)
        connection.decoders = {}
        self._connection = connection
        self.mariadb: bool = "MariaDB" in connection.server_version
        self.query(SETTINGS)

    def stream(self, statement: str) -> Iterator[tuple[bytes | None, ...]]:
        cursor = self._connection.cursor(SSCursor)
        cursor.execute(encode(self._mark + statement))
        return iter(cursor.fetchone, None)

    def query(self, *statements: str) -> list[list[str]]:
        """Returns the rows of the last statement, in which NULL is empty."""
        for statement in statements:
            rows = [[decode(value or b"") for value in row] for row in self.stream(statement)]
        return rows

    def close(self) -> None:
        """Releases its locks."""
        if self._connection.open:
            self._connection.close()
