"""A member's data directory: replaces the database in it without losing the old one.

To create or clone: `stage`, fill the directory, `install`. To rewind: `check_out`, run the tool,
`check_in`. After a crash at any step, `recover` leaves the old database or the new one; only a
half-done rewind leaves none. See the storage package for how, and docs/how-to/databases/recovery.md
for operators.
"""

import asyncio
import fcntl
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files
from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.layout import MYSQL, POSTGRES, Layout, is_empty, work_directories
from coord.agent.databases.storage.leftovers import adopt_leftovers
from coord.agent.databases.storage.lock_files import may_be_server
from coord.agent.databases.storage.lost_source import watch_source
from coord.agent.databases.storage.replacement import NEW, SEALED, Replacement
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import Processes
from coord.errors import StorageError, Unavailable
from coord.net.addresses import validate_address
from coord.system.thread_pool import ThreadPool

__all__ = [
    "MYSQL",
    "POSTGRES",
    "DataDirectory",
    "DataDirectoryLock",
    "is_empty",
    "run_tool",
]

T = TypeVar("T")


class DataDirectory:
    """The caller holds the `DataDirectoryLock`. Methods raise StorageError with a remedy.

    `expendable` always means: each commit of the replaced data that a client may have seen succeed
    is on the primary, or in a log that was set aside.
    """

    def __init__(self, settings: Database, layout: Layout) -> None:
        self._settings = settings
        self._layout = layout
        # One thread: the work of a cancelled call ends before that of the next one begins.
        self._thread = ThreadPool(1, "data-directory")
        self._too_small: dict[Path, int] = {}
        """The free space of each disk that a failed copy filled. The next copy waits for more."""

    async def recover(self) -> None:
        """Call before looking at the data, while no server runs."""
        await self._do(Replacement.recover)
        await self._do(adopt_leftovers)

    def is_empty(self) -> bool:
        return is_empty(self._settings.data, self._layout)

    async def stage(self, size: int = 0, *, expendable: bool = False) -> Path:
        """Returns an empty directory for a database of about `size` bytes."""
        new = await self._do(lambda disk: disk.stage(expendable=expendable))
        await self.require_space({new: size})
        for path, free in self._too_small.items():
            await self.require_space({path: free})
        return new

    async def stage_external(
        self, path: Path, link: str = "", only: Sequence[str] = ("*",)
    ) -> Path:
        """After `stage`: returns an empty directory whose entries will replace those of `path`
        that match the globs `only`. `link`: see `Volume`."""
        return await self._do(lambda disk: disk.stage_volume(path, link, only))

    async def require_space(self, sizes: dict[Path, int]) -> None:
        """Deletes expendable data if these directories cannot take so many bytes otherwise."""
        await self._do(lambda disk: disk.require_space(sizes))

    async def scratch(self) -> Path:
        """Returns an empty temporary directory. `stage`, `install` and `recover` delete it."""
        return await self._do(Replacement.scratch)

    async def run_clone_command(
        self, processes: Processes, target: Path, primary: str, environment: Mapping[str, str]
    ) -> None:
        """Raises Unavailable if it fails."""
        try:  # The command may put the host into a shell's or another syntax.
            host, port = validate_address(primary)
        except ValueError as error:
            raise Unavailable(f"cannot use the primary's address {primary!r}: {error}") from None
        values = {"target": str(target), "host": host, "port": str(port)}
        values["user"] = self._settings.remote_role
        watching = asyncio.create_task(watch_source(host, f"COORD_CLONE_TARGET={target}"))
        try:
            await self._run_command(processes, "clone_command", values, environment)
        finally:
            watching.cancel()

    async def run_bootstrap_command(self, processes: Processes, target: Path) -> None:
        """Raises Unavailable if it fails."""
        await self._run_command(processes, "bootstrap_command", {"target": str(target)}, {})

    async def _run_command(
        self,
        processes: Processes,
        key: str,
        values: Mapping[str, str],
        environment: Mapping[str, str],
    ) -> None:
        argv: tuple[str, ...] = getattr(self._settings, key)
        variables = dict(environment)
        for name, value in values.items():
            argv = tuple(argument.replace(f"{{{name}}}", value) for argument in argv)
            variables[f"COORD_CLONE_{name.upper()}"] = value
        result = await run_tool(processes, self._settings.as_account(argv), variables)
        if not result.succeeded:
            raise Unavailable(f"{key} {argv[0]}: {result}; see the agent's log")

    async def seal(self) -> None:
        """The staged database is complete: `recover` keeps it."""
        await self._do(Replacement.seal)

    def staged(self) -> Path | None:
        """The sealed database, if there is one."""
        for work in work_directories(self._settings.data.resolve(), self._layout):
            if (work / SEALED).exists():
                return work / NEW
        return None

    async def discard_staged(self) -> None:
        """Call after a copy has failed."""

        def discard(disk: Replacement) -> None:
            full = disk.full_disks()
            disk.discard_staged()
            self._too_small |= {path: files.free_bytes(path) for path in full}

        await self._do(discard)

    async def install(self, reason: str, *, expendable: bool = False) -> None:
        """Sets the database aside and puts the staged one in its place."""
        await self._do(lambda disk: disk.install(reason, expendable=expendable))
        self._too_small = {}

    async def check_out(self, *, expendable: bool = False) -> Path:
        """Moves the database to where a tool sees nothing else and no server starts it. Without
        `check_in`, `recover` moves it back if it is unchanged, and sets it aside otherwise."""
        return await self._do(lambda disk: disk.check_out(expendable=expendable))

    async def check_in(self) -> None:
        await self._do(Replacement.check_in)

    async def keep_log(self, paths: Sequence[Path], reason: str, *, expendable: bool) -> None:
        """Sets copies of these files aside."""
        await self._do(lambda disk: disk.keep_log(paths, reason, expendable=expendable))

    def cancel_reinit(self) -> None:
        (self._settings.data / Flag.REINIT).unlink(missing_ok=True)

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Runs disk work off the event loop, in order with this object's own."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except (OSError, ValueError) as error:
            data = self._settings.data
            raise StorageError(
                f"cannot work on {data}: {error}. Check the disk, its free space and permissions"
            ) from None

    async def _do(self, work: Callable[[Replacement], T]) -> T:
        return await self.in_thread(lambda: work(Replacement(self._settings, self._layout)))


class DataDirectoryLock:
    """Gives one agent exclusive use of a data directory. Two would rewind, clone and delete files
    under each other's servers. Acquire it before copying or changing anything there."""

    def __init__(self, data: Path, pid_file: str) -> None:
        """`pid_file` is the file in `data` to which a running server writes its pid."""
        self._data = data
        self._pid_file = data / pid_file
        self._locks: list[int] = []
        """The locked descriptors of the directory, the lock file, or both. Empty until all of them
        are locked, and never closed afterwards."""

    def acquire(self) -> None:
        """Locks a directory in which no server runs. Raises StorageError if one does, or if another
        agent holds the lock."""
        if pid := self._server_pid():
            raise StorageError(
                f"a server that this agent has not started (process {pid}) runs on {self._data}: "
                f"stop it, and make sure that only the agent starts it"
            )
        try:
            self._lock()
        except BlockingIOError:
            raise StorageError(
                f"another agent manages {self._data}: stop it, or change the `data` setting"
            ) from None
        except OSError as error:
            raise StorageError(
                f"cannot lock the data directory {self._data}: {error.strerror}. Make it "
                f"writable for the agent"
            ) from None

    def resume(self) -> None:
        """Locks the directory of a server that the previous agent started. A failure is harmless,
        because any other agent would detect the running server."""
        with suppress(OSError):
            self._lock()

    def server_runs(self) -> bool:
        """False if that is unknown; `acquire` then reports why."""
        with suppress(StorageError):
            return bool(self._server_pid())
        return False

    def _lock(self) -> None:
        """The lock is held until this process exits."""
        if self._locks:
            return
        path = Path(f"{os.path.realpath(self._data)}.lock")
        if not self._data.is_symlink():  # A link's target disk may not be mounted.
            path.parent.mkdir(parents=True, exist_ok=True)
        locks = []
        try:
            # The directory may not exist yet, and the file cannot be made in an unwritable parent.
            if self._data.exists():
                locks.append(os.open(self._data, os.O_RDONLY))
            if not locks or path.exists() or os.access(path.parent, os.W_OK):
                locks.append(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
            for lock in locks:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            for lock in locks:
                os.close(lock)
            raise
        self._locks = locks

    def _server_pid(self) -> int:
        """The running server's pid, or 0."""
        try:
            pid, owner = int(self._pid_file.read_text().split()[0]), self._pid_file.stat().st_uid
        except (FileNotFoundError, NotADirectoryError, ValueError, IndexError):
            return 0
        except OSError as error:
            raise StorageError(
                f"cannot find out whether a server is running: {self._pid_file}: "
                f"{error.strerror}. Make it readable for the agent"
            ) from None
        pid = abs(pid)  # PostgreSQL negates it in single-user mode.
        return pid if may_be_server(pid, owner, self._data) else 0


async def run_tool(processes: Processes, argv: Sequence[str], env: Mapping[str, str]) -> ExitStatus:
    """Like `GuardianClient.call`, but a cancelled tool has stopped writing when this returns."""
    running = processes.run(argv, env)
    try:
        return await asyncio.shield(running.ended)
    except asyncio.CancelledError:
        processes.stop(running)
        await asyncio.shield(running.ended)
        raise
