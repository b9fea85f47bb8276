"""Runs a backup's programs under the member's guardian, so that none outlives the agent."""

import asyncio
import json
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from coord.agent.backups.settings import SOURCE, BackupSettings
from coord.agent.backups.worker import JOB_VARIABLE, NICE
from coord.agent.databases.mysql.config.settings import ServerSettings
from coord.agent.databases.postgres.config.settings import REDIRECTING_VARIABLES, Postgres
from coord.agent.databases.sessions.client_sessions import AGENT_NAME
from coord.agent.databases.settings import Database
from coord.agent.process.guardian_client import GuardedProcess, Processes
from coord.config.durations import format_duration
from coord.errors import CoordError
from coord.system.thread_pool import in_background

LOW_IO_PRIORITY: Final = ("ionice", "--ignore", "--class=2", "--classdata=7")
CAUSE_FILE: Final = "backup-failure"
"""In the member's state directory. The worker writes why it has failed."""
INTERRUPTED: Final = "it was stopped, because the member ceased to serve as primary"


class BackupJobs:
    """Runs one program at a time. Methods raise CoordError and OSError."""

    def __init__(
        self, settings: BackupSettings, database: Database, state: Path, processes: Processes
    ) -> None:
        self._settings = settings
        self._database = database
        self._cause_file = state / CAUSE_FILE
        self._processes = processes
        self._running: GuardedProcess | None = None
        self.is_interrupted = False
        """No program starts while this is set."""

    def interrupt(self) -> None:
        """Has the guardian kill the program, before any later request of the agent."""
        self.is_interrupted = True
        if self._running is not None:
            self._processes.stop(self._running)

    async def back_up(self, folder: Path) -> None:
        if command := self._settings.command:
            await self._run("`command`", self._database.as_account((*NICE, *command)), {})
            return
        job = await in_background(self._prepare_dump, folder)
        unset = [word for name in REDIRECTING_VARIABLES for word in ("-u", name)]
        worker = ("env", *unset, sys.executable, "-P", "-m", "coord.agent.backups.worker")
        try:
            await self._run("the dump", worker, {JOB_VARIABLE: json.dumps(job)})
        except CoordError as error:
            raise CoordError(await in_background(self._read_cause) or error.message) from None

    async def copy(self, folder: Path) -> None:
        command = [word.replace(SOURCE, str(folder)) for word in self._settings.copy_command]
        await self._run("`copy_command`", self._database.as_account((*NICE, *command)), {})

    def _prepare_dump(self, folder: Path) -> dict[str, Any]:
        self._cause_file.unlink(missing_ok=True)
        database = self._database
        job: dict[str, Any] = {"folder": str(folder), "cause_file": str(self._cause_file)}
        job["passwords"] = [*filter(None, (database.password, database.other_password))]
        # A planned move does not wait for a session with the agents' name.
        if isinstance(database, Postgres):
            login = {"host": database.host, "port": database.port, "application_name": AGENT_NAME}
            if not os.access(os.path.expanduser("~"), os.X_OK):
                login["sslcert"] = f"{os.devnull}/none"  # libpq would give up on TLS.
            login |= dict(database.tls)
            job["pg_dump"] = str(database.program("pg_dump"))
        else:
            assert isinstance(database, ServerSettings)
            socket = str(database.socket)
            login = {"unix_socket": socket, "ssl_disabled": True, "program_name": AGENT_NAME}
        return job | {"login": login | {"user": database.role}}

    def _read_cause(self) -> str:
        return self._cause_file.read_text("utf-8") if self._cause_file.exists() else ""

    async def _run(self, name: str, argv: Sequence[str], environment: Mapping[str, str]) -> None:
        """Returns only once its processes have ended. A user's command and its output may have
        secrets, so an error quotes neither."""
        if self.is_interrupted:
            raise CoordError(INTERRUPTED)
        process = self._running = self._processes.run((*LOW_IO_PRIORITY, *argv), environment)
        try:
            done, _ = await asyncio.wait([process.ended], timeout=self._settings.timeout_ms / 1000)
        finally:
            self._running = None
            if not process.ended.done():
                self._processes.stop(process)
        if (status := await asyncio.shield(process.ended)).succeeded:
            return
        if self.is_interrupted:
            raise CoordError(INTERRUPTED)
        if not done:
            limit = format_duration(self._settings.timeout_ms)
            raise CoordError(f"{name} has not ended within its `timeout` of {limit}")
        raise CoordError(f"{name} has failed ({status}); see the agent's log")
