"""A PostgreSQL server with the member's settings on a new database, which only its caller can
reach. It runs `first_sql`, and the trial start of `coord-agent check`."""

import os
import re
import shutil
import signal
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Final

from coord.agent.databases.checks.scratch import Scratch, scratch_directory, server_can
from coord.agent.databases.passwords import as_utf8
from coord.agent.databases.postgres.config import parameters
from coord.agent.databases.postgres.config.binaries import data_version
from coord.agent.databases.postgres.config.conf_syntax import INCLUDES, format_lines
from coord.agent.databases.postgres.config.configuration import LOCATIONS, USER_CONF, Configuration
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.server import session_settings
from coord.agent.databases.postgres.server.local import is_ready
from coord.agent.process.guardian_client import Processes
from coord.errors import StorageError

FILES: Final = (
    *("ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_crl_dir"),
    "ssl_dh_params_file",
)
"""Parameters that name something to read, relative to the data directory."""
DEFAULT_FILES: Final = {"ssl_cert_file": "server.crt", "ssl_key_file": "server.key"}
PRIVATE: Final = {
    "listen_addresses": "",
    "archive_mode": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_line_prefix": "",
    "log_min_messages": "warning",
}
"""Keeps it away from the member's port, archive and logs."""
STATISTICS_IN_MEMORY: Final = 15
IS_SUPERUSER: Final = "SELECT 1 / current_setting('is_superuser')::bool::int"


class TemporaryServer:
    """Methods raise StorageError."""

    def __init__(self, settings: Postgres, scratch: Scratch, data: Path) -> None:
        self._settings = settings
        self._scratch = scratch
        self._data = data.absolute()
        given = DEFAULT_FILES | Configuration(settings).configured()
        given |= parameters.corrections(given, synchronous=False)
        given |= {
            one: str(settings.data.absolute() / given[one]) for one in FILES if given.get(one)
        }
        ignored = parameters.MANAGED | LOCATIONS | {"config_file"}
        lines = [
            *parameters.defaults(data_version(data) or 0).items(),
            ("include", str(self._data / USER_CONF)),
            *(
                (name, str(settings.data.absolute() / value) if name in INCLUDES else value)
                for name, value in given.items()
                if name not in ignored
            ),
        ]
        file = scratch.write("server.conf", format_lines(lines))
        self._places = {"config_file": str(file), "data_directory": str(self._data)}

    def _command(self, values: Mapping[str, str], *first: str) -> tuple[str, ...]:
        options = (f"--{name}={value}" for name, value in (self._places | dict(values)).items())
        return (str(self._settings.program("postgres")), *first, "-D", str(self._data), *options)

    async def show(self, name: str) -> str:
        """The value that the member's server will have."""
        command = self._command({"log_min_messages": "fatal"}, "-C", name)
        output = await self._scratch.run(command, "the server rejects its configuration")
        return "".join(output[-1:])

    def running(self, **overrides: str) -> AbstractAsyncContextManager[None]:
        """`first_sql` may connect as any role, but the agent's needs its password as usual."""
        rules = f'local all "{self._settings.role}" md5\nlocal all all trust\n'
        values = PRIVATE | {
            "port": str(self._settings.port),
            "unix_socket_directories": f'"{self._scratch.path}"',
            "hba_file": str(self._scratch.write("hba.conf", rules)),
            "ident_file": str(self._data / "pg_ident.conf"),
        }
        # A file that `options` includes may name the member's.
        values["external_pid_file"] = str(self._scratch.path / "pid")
        if (data_version(self._data) or 0) < STATISTICS_IN_MEMORY:
            values["stats_temp_directory"] = "pg_stat_tmp"
        return self._scratch.server(self._command(values | overrides), self._ready, signal.SIGINT)

    async def _ready(self) -> bool:
        return is_ready(self._data)

    async def psql(self, failure: str, *arguments: str, directory: Path | None = None) -> None:
        settings = self._settings
        options = session_settings.script_options(data_version(self._data) or 0)
        argv = (
            *("env", "-C", str(directory or self._scratch.path), f"PGOPTIONS={options}"),
            *(str(settings.program("psql").absolute()), "-Xqw", "-o", os.devnull),
            *("-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=terse", "-d", "postgres", *arguments),
        )
        environment = {
            "PGHOST": str(self._scratch.path),
            "PGPORT": str(settings.port),
            "PGUSER": settings.role,
            "PGPASSWORD": as_utf8(settings.password),
            "PGCLIENTENCODING": "UTF8",
        }
        await self._scratch.run(argv, failure, environment)

    async def check_login(self, failure: str) -> None:
        await self.psql(failure, "-c", IS_SUPERUSER)

    async def run_first_sql(self, script: Path) -> None:
        file = self._readable(script)
        try:
            await self.psql("first_sql fails", "-f", str(file), directory=file.parent)
        except StorageError as error:  # A syntax error may quote a password.
            raise StorageError(re.sub(r"(?s)(?<!\w)E?'.*", "...", error.message)) from None
        await self.check_login(f"first_sql locks out the superuser {self._settings.role}")

    def _readable(self, script: Path) -> Path:
        """The original if possible, so that psql finds the files that it includes."""
        if server_can(self._settings, "-r", script):
            return script.absolute()
        return self._scratch.write(script.name, script.read_bytes())


async def run_first_sql(settings: Postgres, processes: Processes, data: Path) -> None:
    """Runs it in a new database that is not in use yet. After a StorageError, discard that."""
    if settings.first_sql is None:
        return
    try:
        with scratch_directory(settings, processes) as scratch:
            server = TemporaryServer(settings, scratch, data)
            async with server.running():
                await server.run_first_sql(settings.first_sql)
    except BaseException:
        _remove_tablespaces(data)
        raise
    (data / "postmaster.opts").unlink()


def _remove_tablespaces(data: Path) -> None:
    """They would make the next attempt fail. CREATE TABLESPACE does not accept an existing
    directory of its version, so the one that it finds there is its own."""
    for link in data.glob("pg_tblspc/*"):
        for directory in link.glob(f"PG_{data_version(data)}_*"):
            shutil.rmtree(directory, ignore_errors=True)
