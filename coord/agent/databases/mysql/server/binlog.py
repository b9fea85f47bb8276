"""Reads the local server's binary log through SQL, which also works if the log is encrypted."""

import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final, NamedTuple

from coord.agent.databases.mysql.config.options import quoted
from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.server.connections import Row, error_number
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.replication.history import History
from coord.errors import Unavailable

CANNOT_READ: Final = 1220
FIRST_OFFSET: Final = 4
PAGE_BYTES: Final = 1 << 20
MIN_PAGE: Final = 16
MAX_PAGE: Final = 4096
"""The number of entries in a page lies between these two."""
USE: Final = re.compile(r"use (`(?:[^`]|``)+`|\"(?:[^\"]|\"\")+\"|[^\s;]+); ")
FLAGS: Final = re.compile(r"\Aset \w+=\d+(?:, \w+=\d+)*; ")
"""MariaDB puts the session flags that have changed before a statement."""


class Position(NamedTuple):
    file: str
    offset: int


class Entry(NamedTuple):
    """What the servers call an event of the binary log."""

    kind: str
    text: str
    schema: str = ""
    """The default schema of a statement."""


UNREADABLE: Final = Entry("Unreadable", "")
"""Stands for the rest of a file, from an entry that a crash has torn or that is too large."""


def unquoted(identifier: str) -> str:
    quote = identifier[:1]
    return identifier[1:-1].replace(2 * quote, quote) if quote in ("`", '"') else identifier


async def end(server: Server) -> Position:
    """Waits without a limit: a query that has timed out would keep its connection on the server."""
    subject = "BINARY LOG" if isinstance(server.settings, Mysql) else "MASTER"
    ((row,),) = await server.query_each(f"SHOW {subject} STATUS", timeout_s=None)
    return Position(row["File"], int(row["Position"]))


async def sizes(server: Server) -> dict[str, int]:
    """Return the files of the log, oldest first."""
    rows = await server.query("SHOW BINARY LOGS")
    return {row["Log_name"]: int(row["File_size"]) for row in rows}


async def files_with(server: Server, wanted: History) -> list[Path]:
    """Return the files that hold these applied transactions, or none if some may be gone."""
    (row,) = await server.query("SELECT @@log_bin_basename AS base")
    found = []
    for name in reversed(await sizes(server)):
        first = {
            one.kind: one.text for _, one in await read(server, Position(name, FIRST_OFFSET), 3)
        }
        if "Gtid_list" in first:
            before = History.mariadb(first["Gtid_list"])
        elif "Previous_gtids" in first:
            before = History.mysql(first["Previous_gtids"])
        else:
            break
        if not before.contains(wanted):
            found.append((server.data / row["base"]).with_name(name))
        if (wanted - before).contains(wanted):
            return found
    return []


async def entries(server: Server, start: Position | None) -> AsyncIterator[Entry]:
    """Yield all that the log has now, from `start`, or from its beginning if that is gone."""
    files = await sizes(server)
    names = list(files)
    if start is None or start.offset > files.get(start.file, -1):
        start = Position(names[0], FIRST_OFFSET)
    for name in names[names.index(start.file) :]:
        offset, limit = start.offset if name == start.file else FIRST_OFFSET, MIN_PAGE
        while offset < files[name]:
            page = await read(server, Position(name, offset), limit)
            # End_log_pos can be 0, so a page begins with the last entry of the one before. The
            # entries of a compressed transaction share their offset.
            last = page[-1][0] if len(page) >= limit else files[name]
            for at, entry in page:
                if at < last:
                    yield entry
            wanted = PAGE_BYTES * limit // (last - offset) if last > offset else 2 * limit
            limit = max(MIN_PAGE, min(wanted, MAX_PAGE)) if last > offset else wanted
            offset = last


async def read(server: Server, start: Position, limit: int) -> list[tuple[int, Entry]]:
    """Return entries of one file with their offsets."""
    rows: list[Row] = []
    # The server returns nothing if it cannot read one of them, so bisect to find those before it.
    good, bad, count = 0, limit + 1, limit
    while count > good:
        try:
            rows = await server.query(
                "SET character_set_results = binary",  # A statement has its client's character set.
                f"SHOW BINLOG EVENTS IN {quoted(start.file)} FROM {start.offset} LIMIT {count}",
            )
            good = count
        except Unavailable as error:
            if error_number(error) != CANNOT_READ:
                raise
            bad = count
        count = (good + bad) // 2
    page = [(int(row["Pos"]), _entry(row["Event_type"], row["Info"] or "")) for row in rows]
    return page if good == limit else [*page, (start.offset, UNREADABLE)]


def _entry(kind: str, text: str) -> Entry:
    if kind.startswith("Query"):  # Also MariaDB's Query_compressed.
        use = USE.match(text)
        statement = FLAGS.sub("", text[use.end() :] if use else text)
        return Entry("Query", statement, unquoted(use[1]) if use else "")
    return Entry(kind, text)
