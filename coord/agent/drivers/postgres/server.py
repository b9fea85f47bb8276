"""One PostgreSQL server on this host: its files, its programs, and a connection to it."""

import asyncio
import hashlib
import logging
import os
import re
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from coord.agent.drivers.database import Copies
from coord.agent.drivers.postgres.settings import Postgres
from coord.agent.drivers.postgres.timeline import Control, read_control
from coord.agent.processes import Processes
from coord.errors import StorageError, Unavailable

log = logging.getLogger("coord.agent")

OURS: Final = "coord.conf"
"""What the agent changes while the server runs; included at the end of postgresql.conf."""
PID_FILE: Final = "postmaster.pid"
SECRET: Final = "coord.password"
FIRST: Final = "coord.first"
"""Is there while a new database has not had its first SQL yet."""
REWIND, CLONE = "coord.rewind", "coord.clone"
"""Is there when these data cannot follow the primary as they are."""
NOBODY: Final = "coord_nobody"
"""A standby that never is: what waits for it waits until the agent says something else."""
CONNECT_S: Final = 3
USUAL: Final = (
    "wal_level=replica",
    "hot_standby=on",
    "max_wal_senders=16",
    "max_replication_slots=16",
    # Without it a returned primary could only be cloned.
    "wal_log_hints=on",
    "wal_keep_size=1GB",
    # A standby whose primary has changed asks the new one at once, not after 5 s.
    "wal_retrieve_retry_interval=200ms",
    "wal_sender_timeout=10s",
    "wal_receiver_timeout=10s",
    # A member that is away for long costs its own copy, not the primary's disk.
    "max_slot_wal_keep_size=16GB",
)
"""Unless [postgres] options say otherwise."""


def slot_of(member: str) -> str:
    """The member's replication slot, and how its server calls itself. PostgreSQL allows less than
    coord does, hence the digest."""
    plain = re.sub(r"[^a-z0-9_]", "_", member.lower())[:40]
    return f"coord_{plain}_{hashlib.sha256(member.encode()).hexdigest()[:8]}"


class Server:
    """Methods raise CoordError."""

    def __init__(self, settings: Postgres, member: str, processes: Processes) -> None:
        self.settings = settings
        self.data = settings.data
        self._member = member
        self._processes = processes
        self._connection: psycopg.AsyncConnection[Any] | None = None
        self._asking = asyncio.Lock()

    # ---- files ----

    def control(self) -> Control | None:
        """None: there are no data."""
        return self._control_of(self.data)

    def _control_of(self, folder: Path) -> Control | None:
        try:
            return read_control((folder / "global/pg_control").read_bytes())
        except FileNotFoundError:
            if folder.is_dir() and any(folder.iterdir()):
                raise StorageError(
                    f"{folder} holds something, but no PostgreSQL database; move it away, or name "
                    f"another folder: [postgres] data = ...",
                    directory=folder,
                ) from None
            return None
        except (OSError, ValueError) as error:
            raise StorageError(f"{folder} cannot be read: {error}", directory=folder) from None

    @property
    def is_copy(self) -> bool:
        """It was a standby when it ran last: its data may still follow a primary."""
        return (self.data / "standby.signal").exists()

    def marked(self, name: str) -> bool:
        return (self.data / name).exists()

    def mark(self, name: str, *, on: bool = True) -> None:
        if on:
            self._write(name, "")
        else:
            (self.data / name).unlink(missing_ok=True)

    def _write(self, name: str, text: str) -> None:
        fresh = self.data / f"{name}.new"
        fresh.write_text(text)
        fresh.chmod(0o600)
        self.settings.give(fresh)
        fresh.replace(self.data / name)

    def follow(self, primary: str) -> None:
        """As a standby: of the server at host:port; empty: of nobody yet. A running server has to
        `reload`."""
        slot = slot_of(self._member)
        source = ""
        if primary:
            # In a file, because servers log this setting whenever it changes.
            secret = re.sub(r"([:\\])", r"\\\1", self.settings.password)
            self._write(SECRET, f"*:*:*:*:{secret}\n")
            file = str(self.data.absolute() / SECRET)
            source = self.address_of(primary, application_name=slot, password="", passfile=file)
        # A server that is promoted never has a moment in which commits wait for nobody.
        awaited = () if self.settings.copies == Copies.OFF else (NOBODY,)
        self._configure(awaited, source, slot if primary else "")

    def lead(self, awaited: Iterable[str]) -> None:
        """As a primary, whose commits wait for these members. A running server has to `reload`."""
        slots = tuple(slot_of(one) for one in awaited)
        if not slots and self.settings.copies == Copies.STRICT:
            slots = (NOBODY,)
        self._configure(slots, "", "")

    def _configure(self, awaited: tuple[str, ...], source: str, slot: str) -> None:
        usual = (*USUAL, *self._quick_recovery())
        told = f"FIRST {len(awaited)} ({', '.join(awaited)})" if awaited else ""
        lines = (
            "# Written by coord-agent.",
            f"synchronous_standby_names = {_quoted(told)}",
            f"primary_conninfo = {_quoted(source)}",
            f"primary_slot_name = {_quoted(slot)}",
            *(
                f"{name.strip()} = {_quoted(value.strip())}"
                for name, _, value in (
                    one.partition("=") for one in (*usual, *self.settings.options)
                )
            ),
        )
        self._write(OURS, "\n".join((*lines, "")))
        main = self.data / "postgresql.conf"
        include = f"include_if_exists '{OURS}'"
        if include not in main.read_text():
            with main.open("a") as file:
                file.write(f"\n# What coord-agent changes while the server runs.\n{include}\n")
        if self.settings.access:
            self._write("pg_hba.conf", "\n".join((*self.settings.access, "")))

    def _quick_recovery(self) -> tuple[str, ...]:
        """After a crash every file has to be synced, which one by one takes seconds, or minutes. In
        one stroke it can be done from version 14 on, and errors are told from Linux 5.8 on."""
        version = int((self.data / "PG_VERSION").read_text().split(".")[0])
        linux = tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])
        able = version >= 14 and os.uname().sysname == "Linux" and linux >= (5, 8)
        return ("recovery_init_sync_method=syncfs",) if able else ()

    def signal(self, number: signal.Signals) -> None:
        """To the server's first process, if there is one."""
        with suppress(OSError, ValueError):
            first = (self.data / PID_FILE).read_text().split()[0]
            os.kill(int(first), number)

    # ---- programs ----

    def command(self) -> tuple[str, ...]:
        settings = self.settings
        options = (f"port={settings.port}", f"listen_addresses={settings.listen}")
        words = (word for option in options for word in ("-c", option))
        return self._as_account("postgres", "-D", str(self.data), *words)

    def _as_account(self, program: str, *words: str) -> tuple[str, ...]:
        return self.settings.as_account((str(self.settings.programs / program), *words))

    # ---- connections ----

    def address_of(self, place: str, **more: str) -> str:
        """How to connect to the server at host:port, as libpq reads it."""
        host, _, port = place.rpartition(":")
        known = {"host": host.strip("[]"), "port": port, "user": self.settings.role}
        known |= {"password": self.settings.password, "connect_timeout": str(CONNECT_S)} | more
        return make_conninfo("", **{name: value for name, value in known.items() if value})

    async def connect(self, place: str) -> psycopg.AsyncConnection[Any]:
        try:
            # What the agent itself changes must not wait for standbys that it is about to name.
            return await psycopg.AsyncConnection.connect(
                self.address_of(
                    place, dbname="postgres", options="-c synchronous_commit=local -c jit=off"
                ),
                autocommit=True,
            )
        except psycopg.Error as error:
            raise Unavailable(f"{place}: {' '.join(str(error).split())}") from None

    async def ask(self, query: str, *values: object) -> list[Any]:
        """Asks this member's own server."""
        async with self._asking:
            if self._connection is None or self._connection.closed:
                place = f"{self.settings.host}:{self.settings.port}"
                self._connection = await self.connect(place)
            try:
                return await rows(self._connection, query, *values)
            except (psycopg.Error, asyncio.CancelledError) as error:
                connection, self._connection = self._connection, None
                with suppress(psycopg.Error):
                    await connection.close()
                if isinstance(error, asyncio.CancelledError):
                    raise
                raise Unavailable(f"this server: {' '.join(str(error).split())}") from None

    async def hang_up(self) -> None:
        """The server that was asked last has ended."""
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.close()

    async def followed(self) -> str:
        """Whom the running server follows, as host:port; empty: nobody."""
        source = conninfo_to_dict((await self.ask("SHOW primary_conninfo"))[0][0])
        return f"{source['host']}:{source['port']}" if "host" in source else ""

    async def reload(self) -> None:
        await self.ask("SELECT pg_reload_conf()")

    async def ask_other(self, place: str, query: str, *values: object) -> list[Any]:
        """Asks another member's server, once."""
        connection = await self.connect(place)
        try:
            return await rows(connection, query, *values)
        except psycopg.Error as error:
            raise Unavailable(f"{place}: {' '.join(str(error).split())}") from None
        finally:
            await connection.close()


async def rows(connection: psycopg.AsyncConnection[Any], query: str, *values: object) -> list[Any]:
    cursor = await connection.execute(query, values or None)
    return await cursor.fetchall() if cursor.description else []


def _quoted(text: str) -> str:
    """As a value in postgresql.conf."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
