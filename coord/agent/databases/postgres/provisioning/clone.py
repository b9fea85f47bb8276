"""Creates, clones and rewinds a PostgreSQL data directory. The driver decides when."""

import asyncio
import logging
import os
from functools import partial
from pathlib import Path
from typing import Final

from coord.agent.databases.passwords import as_utf8
from coord.agent.databases.postgres.provisioning.initdb import initdb_command, initial_access
from coord.agent.databases.postgres.provisioning.restore import Restorer
from coord.agent.databases.postgres.provisioning.rewind import CannotRewind, Rewinder, make_standby
from coord.agent.databases.postgres.provisioning.temporary import run_first_sql
from coord.agent.databases.postgres.provisioning.tools import Tools
from coord.agent.databases.postgres.server.local import Server, slot_of
from coord.agent.databases.postgres.server.session_settings import program_options
from coord.agent.databases.replication.timeline import ControlFile, read_control
from coord.agent.databases.storage import files
from coord.agent.databases.storage.data_directory import POSTGRES, DataDirectory, run_tool
from coord.agent.databases.storage.layout import leads_elsewhere
from coord.agent.process.guardian_client import Processes
from coord.errors import CoordError, StorageError, Unavailable

log = logging.getLogger("coord.agent")

SOURCE: Final = """
SELECT pg_is_in_recovery(), system_identifier::text,
    format('PG_%s_%s', current_setting('server_version_num')::int / 10000, catalog_version_no)
FROM pg_control_system()"""
TABLESPACES: Final = """
SELECT oid::text, pg_tablespace_location(oid), coalesce(pg_tablespace_size(oid), 0)
FROM pg_tablespace"""
RESERVE_WAL: Final = """
DO $$ BEGIN
    PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE slot_name = '{slot}' AND ({renew} OR restart_lsn IS NULL OR wal_status = 'lost');
    IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{slot}') THEN
        PERFORM pg_create_physical_replication_slot('{slot}', {at_once});
    END IF;
END $$"""
RETRY_MAX_S: Final = 30


class Cloner:
    """Methods raise Unavailable (try again, from `recover`) or StorageError (needs an operator)."""

    def __init__(self, server: Server, member: str, processes: Processes) -> None:
        self.directory = DataDirectory(server.settings, POSTGRES)
        self._server = server
        self._settings = server.settings
        self._slot = slot_of(member)
        self._processes = processes
        self._tools = Tools(server.settings, self.directory, processes)
        self._rewinder = Rewinder(server, self.directory, self._tools)
        self._restorer = Restorer(server.settings, self.directory, self._tools, processes)
        self._created: ControlFile | None = None
        """The result of the last `create`. It counts only while that database is still staged."""
        self._failures = 0
        """The clones and rewinds that have begun since the last one succeeded."""

    async def recover(self) -> None:
        """Finishes or undoes an interrupted operation, leaving a consistent database or none."""
        await self.directory.recover()
        await self.directory.in_thread(self._rewinder.restore_standby_signal)

    async def create(self) -> ControlFile:
        """The group's first database, new or from a backup, staged until `finish_creation`. One
        that could not be registered yet is reused."""
        if self._created is None or not self.directory.staged():
            self._created = None
            restores = self._settings.bootstrap_command
            self._created = await (self._restorer.restore() if restores else self._initialize())
        return self._created

    async def _initialize(self) -> ControlFile:
        settings, directory = self._settings, self.directory
        new = await directory.stage()
        password = await directory.scratch() / "password"
        text = f"{as_utf8(settings.password)}\n"
        await directory.in_thread(lambda: files.write(password, text, settings))
        initdb = await directory.in_thread(lambda: initdb_command(settings, new, password))
        # Not through Tools.run, whose locale would become the database's.
        status = await run_tool(self._processes, settings.as_account(initdb), {})
        if not status.succeeded:
            await directory.discard_staged()
            raise Unavailable(f"initdb failed ({status}); see the agent's log")
        try:
            await run_first_sql(settings, self._processes, new)
        except CoordError:
            await directory.discard_staged()
            raise

        def finish() -> ControlFile:
            password.unlink()
            with (new / "pg_hba.conf").open("a") as file:
                file.write(initial_access(settings))
            return _control(new)

        control = await directory.in_thread(finish)
        await directory.seal()
        return control

    async def finish_creation(self, identifier: str) -> None:
        """Installs the staged database if it is this one, also after the agent that registered it
        with the coordinator has crashed."""

        def is_ready() -> bool:
            new = self.directory.staged()
            return bool(new and self.directory.is_empty() and _control(new).data == identifier)

        if await self.directory.in_thread(is_ready):
            await self.directory.install("a new database was created")

    async def clone(self, primary: str, *, reason: str, expendable: bool) -> None:
        """Replaces the data by a copy of the server at host:port."""
        directory = self.directory
        await self._back_off()
        identifier, version = await self._identify(primary)
        try:
            new = await directory.stage(expendable=expendable)
            tablespaces = await self._stage_tablespaces(primary, new, version)
            await self._reserve_wal(primary, renew=True)
            if self._settings.clone_command:
                pairs = "\n".join(f"{oid}={staged}" for oid, _, staged in tablespaces)
                variables = self._tools.environment | {"COORD_CLONE_TABLESPACES": pairs}
                await directory.run_clone_command(self._processes, new, primary, variables)
            else:
                await self._base_backup(primary, int(version.split("_")[1]), new, tablespaces)
            await directory.in_thread(lambda: self._finish_copy(new, identifier))
        except CoordError:
            await directory.discard_staged()
            raise
        await directory.install(reason, expendable=expendable)
        self._failures = 0

    async def rewind(self, primary: str, *, expendable: bool) -> None:
        """Discards what the primary never had. Clones only if a rewind is proven impossible."""
        await self._back_off()
        await self._identify(primary)
        await self._reserve_wal(primary, renew=False)
        try:
            await self._rewinder.rewind(primary, expendable=expendable)
        except CannotRewind as proof:
            log.warning("cloning the data of %s: a rewind is impossible: %s", primary, proof)
            expendable &= self._rewinder.kept_wal
            await self.clone(primary, reason=str(proof), expendable=expendable)
        self._failures = 0

    async def _back_off(self) -> None:
        """Delays a retry: each attempt costs the primary a checkpoint or a scan of its files."""
        await asyncio.sleep(min(self._failures // 2, RETRY_MAX_S))
        self._failures += 1

    async def _identify(self, primary: str) -> tuple[str, str]:
        """The server's system identifier, and the name of its directory in a tablespace."""
        [(standby, identifier, version)] = await self._server.query_other(primary, SOURCE)
        if standby:
            raise Unavailable(f"{primary} is not a primary")
        self._tools.environment["PGPASSWORD"] = as_utf8(self._server.password(primary))
        return str(int(identifier) % 2**64), version

    async def _reserve_wal(self, primary: str, *, renew: bool) -> None:
        """Makes the primary keep its WAL until this member streams. pg_basebackup sets the slot's
        position itself, after a checkpoint that could invalidate an earlier one."""
        at_once = not renew or bool(self._settings.clone_command)
        statement = RESERVE_WAL.format(slot=self._slot, renew=renew, at_once=at_once)
        await self._server.query_other(primary, statement)

    async def _stage_tablespaces(
        self, primary: str, new: Path, version: str
    ) -> list[tuple[str, str, Path]]:
        """Returns each one's OID, location on the primary and staging directory."""
        sizes, found = {new: 0}, []
        for oid, location, size in await self._server.query_other(primary, TABLESPACES):
            staged = new
            if location.startswith("/"):
                local = await self.directory.in_thread(
                    partial(self._local_tablespace, oid, Path(location), version)
                )
                staged = await self.directory.stage_external(local, f"pg_tblspc/{oid}", (version,))
                found.append((oid, location, staged))
            sizes[staged] = sizes.get(staged, 0) + size
        await self.directory.require_space(sizes)
        return found

    def _local_tablespace(self, oid: str, location: Path, version: str) -> Path:
        own = {link.name: link.resolve() for link in files.entries(self._server.data / "pg_tblspc")}
        local = own.get(oid, location.resolve())
        if local not in own.values() and (local / version).exists():
            raise StorageError(
                f"the primary has a tablespace in {local}, but {local / version} exists here and "
                f"is not part of {self._server.data}: if no other server uses it, move it away"
            )
        return local

    async def _base_backup(
        self, primary: str, major: int, new: Path, tablespaces: list[tuple[str, str, Path]]
    ) -> None:
        argv = [
            *(self._tools.path("pg_basebackup", major), "-D", str(new), "-c", "fast"),
            *("-X", "stream", "--slot", self._slot, "--no-sync", "--no-password"),
            *("-d", self._server.conninfo(primary, password="", options=program_options(major))),
        ]
        wal = self._server.data / "pg_wal"
        if await self.directory.in_thread(lambda: leads_elsewhere(wal)):
            staged = await self.directory.stage_external(wal, wal.name)
            await self.directory.require_space({staged: 0})
            argv += ["--waldir", str(staged)]
        for _, *paths in tablespaces:
            argv += ["-T", "=".join(str(path).replace("=", r"\=") for path in paths)]
        # Without --no-clean it would free the space before `discard_staged` sees a full disk.
        (await self._tools.run([*argv, "--no-clean"])).check()

    def _finish_copy(self, new: Path, identifier: str) -> None:
        if not (new / POSTGRES.marker).exists() or _control(new).data != identifier:
            raise StorageError(
                f"the clone left no copy of the primary's database ({identifier}) in {new}: "
                f"clone_command must restore it into {{target}}"
            )
        make_standby(new, self._settings)
        if self._settings.clone_command:
            self._keep_restore_command(new)

    def _keep_restore_command(self, new: Path) -> None:
        """A backup needs the archive. Its restore_command may name the staging directory, and has
        to get into the member's own postgresql.auto.conf, which stays."""
        data = self._server.data.resolve()
        restored, own = new / "postgresql.auto.conf", data / "postgresql.auto.conf"
        if not restored.exists():
            return
        text = os.fsdecode(restored.read_bytes()).replace(str(new), str(data))
        files.write(restored, text, self._settings)
        command = [line for line in text.splitlines() if line.startswith("restore_command")][-1:]
        if command and own.exists():
            before = os.fsdecode(own.read_bytes())
            lines = [line for line in before.splitlines() if line not in command]
            files.write(own, "\n".join((*lines, *command, "")), self._settings)


def _control(directory: Path) -> ControlFile:
    return read_control((directory / POSTGRES.marker).read_bytes())
