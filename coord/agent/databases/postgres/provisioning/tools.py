"""Runs PostgreSQL's command line tools and captures their output."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from coord.agent.databases.postgres.config.binaries import find_programs
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.server.connections import CONNECT_S
from coord.agent.databases.storage.data_directory import DataDirectory, run_tool
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import Processes
from coord.errors import Unavailable

log = logging.getLogger("coord.agent")


@dataclass(frozen=True, slots=True)
class ToolResult:
    program: str
    status: ExitStatus
    output: str

    @property
    def failed(self) -> bool:
        return not self.status.succeeded

    def check(self) -> str:
        """Returns the output, or raises Unavailable."""
        if self.failed:
            last = " ".join(self.output.splitlines()[-4:])
            raise Unavailable(f"{self.program} failed ({self.status}): {last}")
        return self.output


class Tools:
    def __init__(self, settings: Postgres, directory: DataDirectory, processes: Processes) -> None:
        self._settings = settings
        self._directory = directory
        self._processes = processes
        self.environment = {"PGCONNECT_TIMEOUT": str(CONNECT_S)}
        """The cloner adds the password that the primary accepts."""

    def path(self, program: str, version: int = 0) -> str:
        """`version`: the major version, where it is not that of the member's data."""
        if version and self._settings.match_version:
            return str((find_programs(version) or self._settings.programs) / program)
        return str(self._settings.program(program))

    async def run(self, argv: Sequence[str], *, quiet: bool = False) -> ToolResult:
        """As the server's account, with messages in English. Empties the scratch directory."""
        file = await self._directory.scratch() / "output"
        shell = ("sh", "-c", 'exec "$@" </dev/null >"$0" 2>&1', str(file), *argv)
        status = await run_tool(
            self._processes, self._settings.as_account(shell), self.environment | {"LC_ALL": "C"}
        )
        output = await self._directory.in_thread(
            lambda: file.read_text(errors="replace") if file.exists() else ""
        )
        for line in () if quiet else output.splitlines():
            log.info("%s", line)
        return ToolResult(argv[0].rpartition("/")[2], status, output)
