"""Creates, clones and rewinds a PostgreSQL data directory."""

import asyncio
import logging
import os
import shutil
from pathlib import Path

from coord.agent.drivers.postgres.server import CONNECT_S, FIRST, REWIND, Server
from coord.agent.drivers.postgres.timeline import Control
from coord.agent.processes import Processes
from coord.errors import StorageError, Unavailable

log = logging.getLogger("coord.agent")

CREATED, CLONED = ".created", ".cloned"
"""Endings of the folders in which a database is made ready beside the data."""


class Cloner:
    def __init__(self, server: Server, member: str, processes: Processes) -> None:
        self._server = server
        self._processes = processes
        self.settings = server.settings
        self.data = server.data

    async def finish_creation(self, data: str) -> None:
        """Takes the database that `create` made, if it is this one: it may have been named to the
        coordinator by an agent that was killed right after."""
        fresh = self._beside(CREATED)
        made = (
            self._server._control_of(fresh)
            if fresh.exists() and self._server.control() is None
            else None
        )
        if made is not None and made.data == data:
            await self._settle(fresh)

    async def _settle(self, fresh: Path) -> None:
        """Puts what stands beside the data in their place."""
        # Aside: the lease has to be renewed while a terabyte is removed.
        await asyncio.to_thread(shutil.rmtree, self.data, ignore_errors=True)
        os.replace(fresh, self.data)

    def _beside(self, ending: str) -> Path:
        return self.data.with_name(self.data.name + ending)

    async def _fresh(self, ending: str) -> Path:
        """An empty folder beside the data, for what shall take their place."""
        fresh = self._beside(ending)
        try:
            await asyncio.to_thread(shutil.rmtree, fresh, ignore_errors=True)
            fresh.mkdir(parents=True, mode=0o700)
            self.settings.give(fresh)
        except OSError as error:
            raise StorageError(
                f"{fresh} cannot be made: {error.strerror}", directory=fresh
            ) from None
        return fresh

    async def create(self) -> Control:
        """A new database, beside the data until `finish_creation`."""
        fresh = await self._fresh(CREATED)
        secret = fresh.with_name(f"{fresh.name}.password")
        secret.touch(0o600)
        self.settings.give(secret)
        secret.write_text(self.settings.password + "\n")
        try:
            await self._run(
                *("initdb", "-D", str(fresh), "-U", self.settings.role, "--pwfile", str(secret)),
                *("-A", "scram-sha-256", "-E", "UTF8", "--data-checksums", *self._hurry),
            )
        finally:
            secret.unlink()
        with (fresh / "pg_hba.conf").open("a") as file:
            file.write("host all all all scram-sha-256\nhost replication all all scram-sha-256\n")
        if self.settings.first_sql:
            (fresh / FIRST).touch()
            self.settings.give(fresh / FIRST)
        made = self._server._control_of(fresh)
        assert made is not None
        return made

    async def clone(self, primary: str, *, reason: str = "", expendable: bool = False) -> None:
        """Copies a running server, and takes its copy in place of the data."""
        fresh = await self._fresh(CLONED)
        await self._run(
            *(
                "pg_basebackup",
                "-D",
                str(fresh),
                "-X",
                "stream",
                "-c",
                "fast",
                "--no-password",
                *self._hurry,
            ),
            *("-d", self._server.address_of(primary, password="")),
        )
        (fresh / "standby.signal").touch()
        self.settings.give(fresh / "standby.signal")
        await self._settle(fresh)

    async def rewind(self, primary: str, *, reason: str = "", expendable: bool = False) -> None:
        """Takes back what the primary never had. Where that cannot be done, clones it."""
        try:
            source = self._server.address_of(primary, password="", dbname="postgres")
            await self._run(
                "pg_rewind", "-D", str(self.data), "--source-server", source, *self._hurry
            )
        except Unavailable as error:
            log.warning("the data cannot be rewound, so they are cloned: %s", error.message)
            await self.clone(primary)
        self._server.mark("standby.signal")
        self._server.mark(REWIND, on=False)

    @property
    def _hurry(self) -> tuple[str, ...]:
        """Who does not mind to lose the data with the machine does not wait for its disk here."""
        return ("--no-sync",) if "fsync=off" in self.settings.options else ()

    async def _run(self, program: str, *words: str) -> None:
        environment = {"PGPASSWORD": self.settings.password, "PGCONNECT_TIMEOUT": str(CONNECT_S)}
        how = await self._processes.call(self._server._as_account(program, *words), environment)
        if how != "exit code 0":
            raise Unavailable(f"{program}: {how}; it said why in this log")
