"""Creates and clones databases in a staging directory. The member's own data stay untouched until
the new ones are complete; see data_directory.py."""

import asyncio
import shutil
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import ClassVar, Final

from coord.agent.databases.checks.scratch import scratch_directory
from coord.agent.databases.mysql.config.configuration import (
    NAME,
    NEW_MARIADB,
    PERSISTED,
    Configuration,
    write_private,
)
from coord.agent.databases.mysql.config.layout import DIRECTORIES, find_logs, locations
from coord.agent.databases.mysql.config.options import Options, option_file
from coord.agent.databases.mysql.config.settings import Mysql, ServerSettings
from coord.agent.databases.mysql.server.connections import Connections, rejected
from coord.agent.databases.mysql.server.temporary import TemporaryServer
from coord.agent.databases.passwords import as_utf8
from coord.agent.databases.storage import files
from coord.agent.databases.storage.data_directory import MYSQL, DataDirectory, run_tool
from coord.agent.databases.storage.flags import Flag
from coord.agent.process.guardian_client import Processes
from coord.errors import StorageError, Unavailable
from coord.sqldump import CLONE_MARK

POLL_S: Final = 0.05
STORAGE_OPTIONS: Final = (
    *("innodb", "aria", "lower-case", "character-set", "collation", "basedir", "lc-messages"),
    *("tmpdir", "plugin", "early-plugin", "keyring", "file-key", "hashicorp", "open-files"),
    "ft-",
)
"""Prefixes of the options that a temporary server shares with the member's."""
FROM_SOURCE: Final = ("lower-case-table-names", "innodb-page-size", "skip-name-resolve")
"""Options that a clone inherits."""
SOURCE_FILES: Final = (
    *("coord.*", ".coord", "*.pid", "*.sock", "*.sock.lock", "auto.cnf", PERSISTED),
    *("*master*.info", "relay-log*.info"),
)
"""Files in a physical backup that belong to the server that it was taken from."""


@dataclass(frozen=True, slots=True)
class Staging:
    data: Path
    scratch: Path
    inherited: Options
    options: Options
    """What the member's server will run with."""

    @property
    def defaults_file(self) -> str:
        return f"--defaults-file={self.scratch / 'my.cnf'}"


class Provisioner(ABC):
    """Methods raise Unavailable if another attempt may succeed, and StorageError otherwise."""

    temporary_options: ClassVar[tuple[str, ...]]
    group_options: ClassVar[Options] = {}
    """What a new group starts with. A clone takes its source's values instead."""

    def __init__(
        self,
        settings: ServerSettings,
        configuration: Configuration,
        directory: DataDirectory,
        processes: Processes,
    ) -> None:
        self._settings = settings
        self._configuration = configuration
        self._directory = directory
        self._processes = processes
        self._unlisted = False
        """The data to replace had `Flag.UNLISTED`, which the clone must get too. It is remembered
        until a clone is installed, because a failed one may have deleted those data."""
        connections = Connections(settings)
        self._query, self._password = connections.query, connections.passwords.of

    @staticmethod
    @abstractmethod
    def initialize_command(
        settings: ServerSettings, defaults: str, target: Path
    ) -> tuple[str, ...]:
        """Creates the system tables in an empty directory. `defaults`: the --defaults-file."""

    @abstractmethod
    async def _copy(self, staging: Staging, source: str) -> None:
        """Fill the staging directory by the built-in method."""

    @abstractmethod
    async def _reset_replication(self, staging: Staging, socket: str) -> None:
        """Make a restored backup forget its source, and keep its position without its logs."""

    async def create(self, name: str) -> None:
        """Stage a new database. `DataDirectory.install` puts it in place."""
        staging = await self._stage(self.group_options)
        try:
            if self._settings.bootstrap_command:
                await self._directory.run_bootstrap_command(self._processes, staging.data)
                await self._detach_backup(staging, "bootstrap_command")
            else:
                await self._initialize(staging, staging.data)
                await self._run_first_sql(staging.data)
        except Exception:
            await self._directory.discard_staged()
            raise
        await self._complete(staging, name)
        await self._directory.seal()

    async def clone(self, source: str, name: str, reason: str, *, expendable: bool) -> None:
        names = (*FROM_SOURCE, *self.group_options)
        columns = ", ".join(f"@@{one.replace('-', '_')} AS `{one}`" for one in names)
        (row,) = await self._query(source, f"SELECT {columns}")
        inherited = {option: str(value) for option, value in row.items()}
        (row,) = await self._query(
            source,
            f"{CLONE_MARK}SELECT SUM(data_length + index_length) AS size "
            "FROM information_schema.tables",
        )
        self._unlisted |= (self._settings.data / Flag.UNLISTED).exists()
        staging = await self._stage(inherited, int(row["size"] or 0), expendable=expendable)
        try:
            if self._settings.clone_command:
                await self._restore(staging, source, name)
            else:
                await self._copy(staging, source)
            if self._unlisted:
                write_private(staging.data / Flag.UNLISTED, "", self._settings)
            await self._complete(staging, name)
        except Exception:
            await self._directory.discard_staged()
            raise
        await self._directory.install(reason, expendable=expendable)
        self._unlisted = False

    async def _initialize(self, staging: Staging, target: Path) -> None:
        argv = self.initialize_command(self._settings, staging.defaults_file, target)
        result = await run_tool(self._processes, self._settings.as_account(argv), {})
        if not result.succeeded:
            raise Unavailable(f"{argv[0]}: {result}; see the agent's log")

    async def _run_first_sql(self, data: Path) -> None:
        if script := self._settings.first_sql:
            with scratch_directory(self._settings, self._processes) as scratch:
                server = TemporaryServer(self._settings, self._configuration, scratch, data)
                async with server.running(server.options(), keep=True):
                    await server.run_first_sql(script)

    async def _stage(
        self, inherited: Options, size: int = 0, *, expendable: bool = False
    ) -> Staging:
        defaults = {} if isinstance(self._settings, Mysql) else NEW_MARIADB
        inherited = defaults | self._configuration.inherited() | inherited
        options = self._configuration.effective(inherited)
        if "/" in options.get("innodb-data-file-path", ""):
            raise StorageError(
                "cannot create or clone a database with directories in innodb-data-file-path: "
                "name the directory in innodb-data-home-dir"
            )
        data = await self._directory.stage(size, expendable=expendable)
        staging = Staging(data, await self._directory.scratch(), inherited, options)
        # No InnoDB path is shared: it would lead to the member's own files. A small redo log
        # would stall the initialization.
        shared = {
            name: value
            for name, value in options.items()
            if name.startswith(STORAGE_OPTIONS)
            and name not in (*DIRECTORIES, "innodb-redo-log-capacity")
            and not (name.startswith("innodb") and "/" in value)
        }
        # At its start, MariaDB deletes the temporary tables of any other server in `tmpdir`.
        if ":" not in str(staging.scratch):  # It separates several directories.
            shared["tmpdir"] = str(staging.scratch)
        write_private(staging.scratch / "my.cnf", option_file(shared), self._settings)
        return staging

    async def _restore(self, staging: Staging, source: str, name: str) -> None:
        data = staging.data
        environment = {"MYSQL_PWD": as_utf8(self._password(source))}
        await self._directory.run_clone_command(self._processes, data, source, environment)
        if (data / NAME).exists() and (data / NAME).read_text().strip() != name:
            raise StorageError(f"clone_command restored another database than {name}")
        await self._detach_backup(staging, "clone_command")

    async def _detach_backup(self, staging: Staging, key: str) -> None:
        """Remove what belongs to the server that was backed up. `key` names the command."""
        data = staging.data
        if not (data / "mysql").is_dir():
            raise Unavailable(f"{key} left no database in {data}")
        await self._remove(data, *SOURCE_FILES)
        if links := [
            entry.name for entry in data.iterdir() if entry.is_symlink() and MYSQL.owns(entry)
        ]:
            # A server on this copy would write into whatever they point to.
            raise StorageError(f"{key} must restore files, not symbolic links: {links}")
        logs = list(find_logs(data))
        options: tuple[str, ...] = ("--skip-log-bin",)
        for log in logs:
            # An index may hold absolute paths, which lead out of the copy.
            copied = sorted(data.glob(f"{log.newest.stem}.[0-9]*[0-9]"))
            log.index.write_text("".join(f"./{file.name}\n" for file in copied))
            if log.option == "log-bin":  # Needed for crash recovery and for the position.
                options = (f"--log-bin={log.newest.stem}", f"--log-bin-index={log.index.name}")
        async with self._temporary_server(staging, data, *options) as socket:
            await self._reset_replication(staging, socket)
        for log in logs:
            stem = log.newest.stem
            await self._remove(data, f"{stem}.[0-9]*", f"{stem}.state", log.index.name)

    async def _complete(self, staging: Staging, name: str) -> None:
        """Distribute the files as the member's options demand, and name the database."""
        await self._remove(staging.data, "coord-temporary.*")
        data = self._settings.data
        for path, patterns in locations(data, staging.options).items():
            if path.is_relative_to(data) and ".." not in path.parts:
                target = files.make_directory(staging.data / path.relative_to(data), self._settings)
            else:
                target = await self._directory.stage_external(path, only=tuple(patterns))
            await self._directory.in_thread(partial(self._move, staging.data, patterns, target))
        self._configuration.save_inherited(staging.data, staging.inherited)
        write_private(staging.data / NAME, name, self._settings)

    def _move(self, source: Path, patterns: list[str], target: Path) -> None:
        for entry in {entry for pattern in patterns for entry in source.glob(pattern)}:
            for moved in files.walk(Path(shutil.move(entry, target))):
                self._settings.chown(moved)

    async def _remove(self, directory: Path, *patterns: str) -> None:
        def remove() -> None:
            for entry in [entry for pattern in patterns for entry in directory.glob(pattern)]:
                files.remove(entry)

        await self._directory.in_thread(remove)

    @asynccontextmanager
    async def _temporary_server(
        self, staging: Staging, data: Path, *options: str
    ) -> AsyncIterator[str]:
        """Run a server without networking and yield its socket."""
        socket = str(staging.scratch / "s")
        argv = (
            *(str(self._settings.server), staging.defaults_file, f"--datadir={data}"),
            *(f"--socket={socket}", f"--pid-file={staging.scratch / 'pid'}", "--skip-networking"),
            *("--relay-log=coord-temporary", "--event-scheduler=OFF", "--max-allowed-packet=1G"),
            f"--init-file={self._configuration.write_init_file(staging.scratch)}",
            *self.temporary_options,
            *options,
        )
        server = self._processes.run(self._settings.as_account(argv), {})
        try:
            while not server.ended.done():
                try:
                    await self._query(socket)
                    break
                except Unavailable as error:
                    if rejected(error):
                        raise
                    await asyncio.sleep(POLL_S)
            else:
                raise Unavailable(f"the temporary server did not start: {server.ended.result()}")
            yield socket
            if data == staging.data:
                await self._query(socket, "SHUTDOWN")
                if not (result := await asyncio.shield(server.ended)).succeeded:
                    raise Unavailable(f"the temporary server did not stop cleanly: {result}")
        finally:
            if not server.ended.done():
                self._processes.stop(server)
                await asyncio.shield(server.ended)
