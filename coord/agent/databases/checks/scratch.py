"""Runs a temporary database server and its tools from a private directory."""

import asyncio
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.databases.storage.data_directory import run_tool
from coord.agent.process.guardian_client import Processes
from coord.errors import StorageError
from coord.system.files import write_atomically

POLL_S: Final = 0.02
STOP_MS: Final = 600_000
MAX_PARENT_BYTES: Final = 70
"""Leaves room for the rest of a socket's path, which can have 107 bytes."""
READ_BYTES: Final = 1 << 16
SHOWN_LINES: Final = 5


class Scratch:
    """Programs run as the server's user. Methods raise StorageError with what a program wrote."""

    def __init__(self, settings: Database, processes: Processes, path: Path) -> None:
        self.path = path
        self._settings = settings
        self._processes = processes

    def write(self, name: str, content: str | bytes) -> Path:
        file = self.path / name
        raw = content.encode(errors="surrogateescape") if isinstance(content, str) else content
        write_atomically(file, raw, mode=0o600, owner=self._settings.owner)
        return file

    def output(self, name: str) -> list[str]:
        """The last lines of the program that was run under this name."""
        with (self.path / f"{name}.out").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - READ_BYTES))
            return [
                " ".join(line.decode(errors="replace").split()) for line in file if line.strip()
            ]

    async def run(
        self, argv: Sequence[str], failure: str, environment: Mapping[str, str] | None = None
    ) -> list[str]:
        """Returns the output. `failure` begins the error message."""
        status = await run_tool(self._processes, self._command("tool", argv), environment or {})
        if not status.succeeded:
            raise self._error("tool", f"{failure} ({status})")
        return self.output("tool")

    @asynccontextmanager
    async def server(
        self, argv: Sequence[str], ready: Callable[[], Awaitable[bool]], stop: signal.Signals
    ) -> AsyncIterator[None]:
        """The block runs once the server is `ready`. Afterwards the server has exited, and unless
        `stop` is SIGKILL, it has done so cleanly."""
        server = self._processes.run(self._command("server", argv), {}, stop=(stop, STOP_MS))
        try:
            while not await ready():
                if server.ended.done():
                    failure = f"the server does not start ({server.ended.result()})"
                    raise self._error("server", failure)
                await asyncio.sleep(POLL_S)
            yield
        finally:
            self._processes.stop(server)
            status = await asyncio.shield(server.ended)
        if stop != signal.SIGKILL and not status.succeeded:
            raise self._error("server", f"the server did not stop cleanly ({status})")

    def _command(self, name: str, argv: Sequence[str]) -> tuple[str, ...]:
        # The server's user may have no access to the working directory.
        program = os.path.abspath(argv[0]) if "/" in argv[0] else argv[0]
        shell = ("sh", "-c", 'cd "${0%/*}" && exec "$@" </dev/null >"$0" 2>&1')
        output = self.write(f"{name}.out", "")
        return self._settings.as_account((*shell, str(output), program, *argv[1:]))

    def _error(self, name: str, failure: str) -> StorageError:
        lines = self.output(name)
        # MariaDB and MySQL mark their errors in every language, and write much else after them.
        errors = [line.partition("[ERROR] ")[2] for line in lines if "[ERROR] " in line]
        return StorageError(f"{failure}: {'; '.join(errors[:SHOWN_LINES] or lines[-SHOWN_LINES:])}")


@contextmanager
def scratch_directory(settings: Database, processes: Processes) -> Iterator[Scratch]:
    """Only the server's user can enter it. It is deleted afterwards. Raises StorageError."""
    parent = Path(tempfile.gettempdir())
    if len(os.fsencode(parent)) > MAX_PARENT_BYTES or not server_can(settings, "-x", parent):
        parent = Path("/tmp")
    path = None
    try:
        path = Path(tempfile.mkdtemp(prefix="coord-", dir=parent))
        settings.chown(path)
        yield Scratch(settings, processes, path)
    except OSError as error:
        raise StorageError(f"cannot run a temporary server in {parent}: {error}") from None
    finally:
        if path:
            shutil.rmtree(path, ignore_errors=True)


def server_can(settings: Database, access: str, path: Path) -> bool:
    """`access` is a flag of test(1). Asks the kernel as the server's user, so that ACLs count."""
    return not subprocess.run(settings.as_account(("test", access, str(path)))).returncode
