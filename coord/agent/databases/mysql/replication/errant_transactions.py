"""Saves a standby the clone that it would need for errant transactions that changed no data.

A server logs FLUSH, ANALYZE TABLE and the like under a GTID of its own even while it is read-only.
It also logs that a restart has emptied a MEMORY table. The agent reads the errant transactions from
the binary log. If all are of these kinds, MySQL's primary gets an empty transaction for each, and
MariaDB's standby forgets them: its sequence numbers must not collide with the primary's.
"""

import logging
import re
from typing import Final

from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.events.scheduler import Events
from coord.agent.databases.mysql.server import binlog
from coord.agent.databases.mysql.server.binlog import FIRST_OFFSET, Entry, Position
from coord.agent.databases.mysql.server.control import ReplicationControl
from coord.agent.databases.mysql.server.state import ServerState
from coord.agent.databases.replication.history import History

log = logging.getLogger("coord.agent")

MAX_BYTES: Final = 64 << 20
"""How much of the binary log is searched."""
SHARE_TIMEOUT_S: Final = 3
NAME: Final = r"`(?:[^`]|``)+`"
NO_CHANGE: Final = re.compile(
    rf"""(?: \s | /\*(?!M?!) (?:(?!\*/).)* \*/ )* (?:
        (?: BEGIN | COMMIT ) \s* \Z
      | FLUSH \s
      | (?: ANALYZE | OPTIMIZE ) \s+ TABLES? \b
      | DROP \s (?: /\*!40005\ TEMPORARY\ \*/ | TEMPORARY ) \s TABLE \s
      | (?: TRUNCATE\ TABLE | DELETE\ FROM ) \s {NAME}\.{NAME} \s* /\*\ generated\ by\ server
    )""",
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
"""The beginning of such a statement. MariaDB's ANALYZE UPDATE runs the update."""
FILE_HEADERS: Final = ("Gtid_list", "Previous_gtids")
NO_TRANSACTION: Final = (*FILE_HEADERS, "Format_desc", "Start_encryption", "Binlog_checkpoint")
NO_DATA: Final = (*NO_TRANSACTION, "Rotate", "Stop")
GTID: Final = re.compile(r"GTID (\d+-\d+-\d+)|GTID_NEXT= '(.*)'")


def changes_no_data(entry: Entry) -> bool:
    return entry.kind in NO_DATA or (entry.kind == "Query" and bool(NO_CHANGE.match(entry.text)))


def _is_among(gtid: History, extra: History) -> bool:
    """The history of a MariaDB GTID begins at 1."""
    ((source, spans),) = gtid.ranges.items()
    return any(first <= spans[-1][1] <= last for first, last in extra.ranges.get(source, ()))


class ErrantTransactions:
    """For one server process. Methods raise CoordError."""

    def __init__(self, control: ReplicationControl, events: Events) -> None:
        self._control = control
        self._server = control.server
        self._events = events
        self._parse = History.mysql if isinstance(self._server.settings, Mysql) else History.mariadb
        self.harmless = History()
        """Errant transactions that changed no data, and that comparisons therefore leave out. It
        only grows, and is always empty on MariaDB, whose server forgets them instead."""
        self._unresolved = History()
        """The last errant transactions that `examine` could not resolve. The log is not read again
        for the same ones."""
        self._clean: Position | None = None
        """A position in the binary log that no unexamined errant transaction precedes, so a search
        can begin there. None if none is known, as after the log was replaced."""

    def without(self, history: History, shared: History | None = None) -> History:
        """Remove the harmless transactions, except those that have become part of `shared`."""
        harmless = self.harmless - (shared or History())
        return history - harmless if harmless else history

    async def examine(self, own: ServerState, legitimate: History, end: Position | None) -> bool:
        """Resolve what `own` has beyond `legitimate`, if it changed no data.

        `end`: where the binary log ended some time before `own` was read. Returns True if the
        server's GTIDs were changed, so that `own` is outdated.
        """
        extra = self.without(own.applied - legitimate)
        if not extra:
            self._clean = end or self._clean
            return False
        if extra == self._unresolved:
            return False
        # A MariaDB GTID hides earlier ones. If they need a clone, their log must be set aside.
        rest = self._parse(str(self.without(History(own.applied.ranges)) - extra))
        start = await self._start(extra, legitimate) if legitimate.contains(rest) else None
        if start and await self._change_no_data(extra, start):
            log.warning("these errant transactions changed no data, and need no clone: %s", extra)
            if isinstance(self._server.settings, Mysql):
                self.harmless |= extra
                return False
            self._clean = None  # The new log reuses the names of the files.
            async with self._events.replacing_log():
                if await self._control.forget(extra):
                    return True
        self._unresolved = extra
        return False

    async def share(self, address: str, primary: ServerState) -> None:
        """Give the primary the harmless GTIDs, so that no member will ask for them after their log
        is gone. Call it while this standby replicates, since commits may wait for it."""
        if primary.writable and (missing := self.harmless - (primary.history or primary.applied)):
            statements = [
                statement
                for source, spans in missing.ranges.items()
                for first, last in spans
                for number in range(first, last + 1)
                for statement in (f"SET gtid_next = '{source}:{number}'", "BEGIN", "COMMIT")
            ]
            await self._server.query(*statements, endpoint=address, timeout_s=SHARE_TIMEOUT_S)

    async def _start(self, extra: History, legitimate: History) -> Position | None:
        """Return a position that precedes all of `extra`, if one is near enough."""
        length = 0
        for file, size in reversed((await binlog.sizes(self._server)).items()):
            clean = self._clean if self._clean and self._clean.file == file else None
            start = clean or Position(file, FIRST_OFFSET)
            if (length := length + size - start.offset) > MAX_BYTES:
                break
            if clean:
                return clean
            for _, entry in await binlog.read(self._server, start, len(NO_TRANSACTION)):
                if entry.kind in FILE_HEADERS:
                    before = self.without(self._parse(entry.text) - legitimate)
                    if before.ranges.keys().isdisjoint(extra.ranges):
                        return start
        return None

    async def _change_no_data(self, extra: History, start: Position) -> bool:
        found, errant = History(), False
        async for entry in binlog.entries(self._server, start):
            if entry.kind.startswith("Gtid") and (match := GTID.search(entry.text)):
                gtid = self._parse(match[1] or match[2])
                if errant := _is_among(gtid, extra):
                    found |= gtid
            elif entry == binlog.UNREADABLE or (errant and not changes_no_data(entry)):
                return False
        return found.contains(extra)
