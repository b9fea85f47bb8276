"""One server of the MySQL family on this host: its files, its programs, and how to ask it.

These servers give a database no name of its own, so the agent does: a file beside the tables, the
same in all copies.
"""

import asyncio
import hashlib
import os
import shutil
import signal
from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pymysql
from pymysql.cursors import DictCursor

from coord.agent.drivers.database import Copies, Database
from coord.agent.processes import Processes
from coord.errors import StorageError, Unavailable
from coord.ports import Chance

PID_FILE: Final = "server.pid"
SOCKET: Final = "server.sock"
NAME: Final = "coord.database"
FIRST: Final = "coord.first"
"""Is there while a new database has not had its first SQL yet."""
EMPTY: Final = "coord.empty"
"""Is there until the primary's tables have been copied."""
ASTRAY: Final = "coord.astray"
"""Is there when these data cannot follow the primary."""
CREATED, LAST = ".created", ".last"
"""Endings of the folders beside the data: one being made, and the one that a copy replaced."""
CONNECT_S: Final = 3
ANSWER_S: Final = 90
NEVER_MS: Final = 2**31
"""How long a strict primary waits for a standby before it goes on alone: 25 days."""
ALONE_MS: Final = 1000

Row = dict[str, Any]


class Server(ABC):
    """Methods raise CoordError."""

    def __init__(
        self, settings: Database, member: str, processes: Processes, chance: Chance
    ) -> None:
        self.settings = settings
        self.data = settings.data
        self.place = f"{settings.host}:{settings.port}"
        self._processes = processes
        self._chance = chance
        self._number = int(hashlib.sha256(member.encode()).hexdigest()[:7], 16) + 1

    @abstractmethod
    def command(self) -> tuple[str, ...]:
        """The server, with its arguments. It starts read-only."""

    @abstractmethod
    async def _install(self, folder: Path) -> None:
        """Makes a database without tables in an empty folder."""

    # ---- files ----

    def name(self) -> str:
        """Of the database; empty: there are no data."""
        return self._name_of(self.data)

    def _name_of(self, folder: Path) -> str:
        try:
            return (folder / NAME).read_text().strip()
        except FileNotFoundError:
            if folder.is_dir() and any(folder.iterdir()):
                raise StorageError(
                    f"{folder} holds something that no coord-agent made; move it away. Or, to take "
                    f"over the database there, write a name for it into {folder / NAME}",
                    directory=folder,
                ) from None
            return ""
        except OSError as error:
            raise StorageError(f"{folder} cannot be read: {error}", directory=folder) from None

    def marked(self, name: str) -> bool:
        return (self.data / name).exists()

    def mark(self, name: str, *, on: bool = True) -> None:
        if on:
            (self.data / name).touch()
        else:
            (self.data / name).unlink(missing_ok=True)

    def _beside(self, ending: str) -> Path:
        return self.data.with_name(self.data.name + ending)

    async def _new_folder(self, ending: str) -> Path:
        """Beside the data, empty, and the servers' user's."""
        fresh = self._beside(ending)
        await asyncio.to_thread(shutil.rmtree, fresh, ignore_errors=True)
        os.makedirs(fresh, mode=0o700)
        self.settings.give(fresh)
        return fresh

    async def create(self, name: str = "") -> str:
        """A new database without tables, beside the data until `finish_creation`. Returns its name;
        with one given, it is to become a copy of that one."""
        fresh = await self._new_folder(CREATED)
        await self._install(fresh)
        (fresh / (EMPTY if name else FIRST)).touch()
        name = name or self._chance.token(8).hex()
        (fresh / NAME).write_text(name)
        return name

    async def finish_creation(self, name: str) -> None:
        """Takes the database that `create` made, if it is this one. What it replaces is kept until
        it is whole."""
        fresh = self._beside(CREATED)
        try:
            # Its last file: without it, `create` broke off, and begins anew.
            made = (fresh / NAME).read_text().strip()
        except FileNotFoundError:
            return
        if made == name:
            if self.data.exists():
                await asyncio.to_thread(shutil.rmtree, self._beside(LAST), ignore_errors=True)
                os.replace(self.data, self._beside(LAST))
            os.replace(fresh, self.data)

    async def forget_last(self) -> None:
        """The copy is whole: what it replaced is deleted."""
        await asyncio.to_thread(shutil.rmtree, self._beside(LAST), ignore_errors=True)

    def signal(self, number: signal.Signals) -> None:
        with suppress(OSError, ValueError):
            os.kill(int((self.data / PID_FILE).read_text()), number)

    # ---- programs ----

    def _usual_options(self) -> tuple[str, ...]:
        """What all servers of the family understand."""
        settings = self.settings
        return (
            f"datadir={self.data}",
            f"port={settings.port}",
            f"bind-address={settings.listen}",
            f"socket={self.data / SOCKET}",
            f"pid-file={self.data / PID_FILE}",
            f"init-file={self._write_account(self.data)}",
            f"server-id={self._number}",
            "log-bin=coord-bin",
            "relay-log=coord-relay",
            "sync-binlog=1",
            "skip-name-resolve=ON",
        )

    @property
    def _alone_ms(self) -> int:
        """How long commits wait for a standby."""
        return NEVER_MS if self.settings.copies == Copies.STRICT else ALONE_MS

    def _write_account(self, folder: Path) -> Path:
        """A file with SQL that makes the agents' user. Run at each start, and not told to standbys:
        each has its own."""
        file, account = folder / "coord.sql", f"'{self.settings.role}'@'%'"
        file.write_text(
            "SET sql_log_bin=0;\n"
            f"CREATE USER IF NOT EXISTS {account};\n"
            f"ALTER USER {account} IDENTIFIED BY {quoted(self.settings.password)};\n"
            f"GRANT ALL ON *.* TO {account} WITH GRANT OPTION;\n"
        )
        file.chmod(0o600)
        self.settings.give(file)
        return file

    async def _run(self, *words: str, first: tuple[str, ...]) -> None:
        environment = {"MYSQL_PWD": self.settings.password}
        how = await self._processes.call(self.settings.as_account((*first, *words)), environment)
        if how != "exit code 0":
            raise Unavailable(f"{first[0]}: {how}; it said why in this log")

    # ---- asking ----

    async def ask(
        self, *queries: str, place: str = "", patience_s: int | None = ANSWER_S
    ) -> list[Row]:
        """Asks this member's own server, or another one: host:port, or a socket's path. Returns the
        last query's answer."""
        return await asyncio.to_thread(self._ask, place or self.place, queries, patience_s)

    def _ask(self, place: str, queries: tuple[str, ...], patience_s: int | None) -> list[Row]:
        host, _, port = place.rpartition(":")
        if place.startswith("/"):
            where: dict[str, Any] = {"unix_socket": place}
        else:
            where = {"host": host.strip("[]"), "port": int(port)}
        try:
            connection = pymysql.connect(
                **where,
                user=self.settings.role,
                password=self.settings.password,
                connect_timeout=CONNECT_S,
                # As replication itself. Reading this system's certificates would take 40 ms of CPU
                # for each question (measured), and several seconds of a failover under load.
                ssl_disabled=True,
                read_timeout=patience_s,
                autocommit=True,
                cursorclass=DictCursor,
            )
            with connection, connection.cursor() as cursor:
                for query in queries:
                    cursor.execute(query)
                return list(cursor.fetchall())
        except (pymysql.Error, OSError) as error:
            raise Unavailable(f"{place}: {error}") from None


def quoted(text: str) -> str:
    """As a text in SQL."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
