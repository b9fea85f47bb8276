"""Runs pg_rewind, after setting aside the WAL that it discards."""

import re
import struct
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.config.binaries import data_version
from coord.agent.databases.postgres.provisioning.tools import ToolResult, Tools
from coord.agent.databases.postgres.server.local import Server
from coord.agent.databases.postgres.server.session_settings import program_options
from coord.agent.databases.replication.timeline import lsn
from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files
from coord.agent.databases.storage.data_directory import POSTGRES, DataDirectory
from coord.agent.databases.storage.flags import Flag
from coord.errors import Unavailable

SOURCE: Final = """
SELECT current.name, (pg_control_checkpoint()).timeline_id,
    coalesce(pg_read_file('pg_wal/' || current.name || '.history', 0, 10000000, true), ''),
    (SELECT min(right(wal.name, 16) COLLATE "C") FROM pg_ls_waldir() wal
        WHERE wal.name ~ '^[0-9A-F]{24}$')
FROM (SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) AS name) current"""
IMPOSSIBLE: Final = re.compile(
    r"target server needs to use either data checksums.*"
    r"|full_page_writes\"? must be enabled.*"
    r"|could not find common ancestor.*"
    r'|could not open file "[^"]*/pg_wal/[0-9A-F]{24}": No such file or directory'
    r"|could not (?:find previous|read) WAL record at \S+: (?:invalid|incorrect|unexpected).*"
    r"|WAL ends before (?:end of online backup|consistent recovery point)"
)
"""The errors that no retry can fix. All others are retried, also a failed restore_command."""
END_OF_WAL: Final = re.compile(r"invalid record length|could not find a valid record")
PAGE_ADDRESS: Final = struct.Struct("=8xQ")
RECORDED: Final = {
    "wal_level": "wal_level",
    "wal_log_hints": "wal_log_hints",
    "max_prepared_transactions": "max_prepared_xacts",
}
"""Settings that crash recovery takes from pg_controldata, with their names there."""


class CannotRewind(Exception):
    """A rewind is impossible, so the data must be cloned. The argument is the reason."""


def make_standby(directory: Path, settings: Database) -> None:
    """For a new copy: removes the state files that came from its source."""
    for path in (*directory.glob("coord.*"), *directory.glob("*.signal")):
        if POSTGRES.owns(path):
            files.remove(path)
    files.write(directory / Flag.STANDBY, "", settings)


def fork_point(history: str, timeline: int, other: str, other_timeline: int) -> int | None:
    """The LSN at which two timeline histories part; None if they are the same."""

    def ends(text: str, last: int) -> list[tuple[int, int]]:
        found = re.findall(r"^\s*(\d+)\s+(\w+/\w+)", text, re.MULTILINE)
        return [*((int(number), lsn(end)) for number, end in found), (last, 2**64)]

    begin = 0
    for ours, theirs in zip(ends(history, timeline), ends(other, other_timeline), strict=False):
        if ours != theirs:
            return min(ours[1], theirs[1]) if ours[0] == theirs[0] else begin
        begin = ours[1]
    return None


class Rewinder:
    def __init__(self, server: Server, directory: DataDirectory, tools: Tools) -> None:
        self._server = server
        self._data = server.data
        self._directory = directory
        self._tools = tools
        self.kept_wal = False
        """The last attempt has set all diverged WAL aside."""

    async def rewind(self, primary: str, *, expendable: bool) -> None:
        """Raises CannotRewind or CoordError."""
        self.kept_wal = False
        [(name, checkpointed, theirs, oldest)] = await self._server.query_other(primary, SOURCE)
        if checkpointed != int(name, 16):  # pg_rewind reads the timeline from the control file.
            # Before version 15, replication_role may not. The primary's agent has begun one.
            await self._server.query_other(primary, "CHECKPOINT")
        control = await self._control_data()
        timeline, ours = await self._timeline(control)
        if timeline == int(name, 16):
            if ours == theirs and self._server.is_standby and not self._server.marked(Flag.REWIND):
                return
            raise CannotRewind(f"both servers have written on timeline {timeline}")
        # Adopted data do not have the configuration yet that the server's command relies on.
        await self._directory.in_thread(lambda: self._server.follow(""))
        if not control["Database cluster state"].startswith("shut down"):
            await self._recover_from_crash(control)
            timeline, ours = await self._timeline(await self._control_data())
        fork = fork_point(ours, timeline, theirs, int(name, 16))
        if fork is None:
            raise Unavailable("crash recovery has changed the timeline")
        size = int(control["Bytes per WAL segment"])
        restore = await self._tools.run(self._postgres("-C", "restore_command"), quiet=True)
        restore_command = "".join(restore.check().splitlines()[-1:])
        await self._keep_wal(fork, size, timeline)
        if _segment_start(oldest, size) > fork and not restore_command:
            raise CannotRewind("the primary no longer has the WAL since the timelines diverged")
        await self._pg_rewind(primary, restore_command, expendable=expendable and self.kept_wal)

    def restore_standby_signal(self) -> None:
        if (self._data / Flag.WAS_STANDBY).exists():
            (self._data / Flag.WAS_STANDBY).replace(self._data / Flag.STANDBY)

    async def _pg_rewind(self, primary: str, restore_command: str, *, expendable: bool) -> None:
        directory, settings = self._directory, self._server.settings
        version = await directory.in_thread(lambda: data_version(self._data) or 0)
        options = program_options(version)
        source = self._server.conninfo(primary, password="", dbname="postgres", options=options)
        argv = [self._tools.path("pg_rewind"), "--no-ensure-shutdown", "--no-sync"]
        target = await directory.check_out(expendable=expendable)
        if restore_command:
            quoted = restore_command.replace("\\", "\\\\").replace("'", "''")
            text = f"restore_command = '{quoted}'\n"
            await directory.in_thread(
                lambda: files.write(target / "postgresql.conf", text, settings)
            )
            argv.append("--restore-target-wal")
        result = await self._tools.run([*argv, "-D", str(target), "--source-server", source])
        if result.failed:
            await directory.recover()
            _raise_failure(result)
        await directory.in_thread(lambda: make_standby(target, settings))
        await directory.check_in()

    async def _control_data(self) -> dict[str, str]:
        argv = (self._tools.path("pg_controldata"), str(self._data))
        output = (await self._tools.run(argv, quiet=True)).check()
        return dict(re.findall(r"^(.+?): *(.*)$", output, re.MULTILINE))

    async def _timeline(self, control: dict[str, str]) -> tuple[int, str]:
        """The data's timeline and its history."""
        keys = ("Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline")
        timeline = max(int(control[key]) for key in keys)
        path = self._data / f"pg_wal/{timeline:08X}.history"
        if timeline > 1 and not await self._directory.in_thread(path.exists):
            raise CannotRewind(f"{path} is missing")
        return timeline, await self._directory.in_thread(path.read_text) if timeline > 1 else ""

    def _postgres(self, *first: str) -> tuple[str, ...]:
        """The server's command, which knows where the configuration is, in another mode."""
        command = self._server.command()
        program = command.index(self._tools.path("postgres"))
        return (command[program], *first, *command[program + 1 :])

    async def _recover_from_crash(self, control: dict[str, str]) -> None:
        """pg_rewind would do this too, but not for a standby or with the configuration elsewhere,
        and its checkpoints may recycle the WAL that the rewind needs."""

        def prepare() -> None:
            files.write(self._data / Flag.REWIND, "", self._server.settings)
            if (self._data / Flag.STANDBY).exists():
                (self._data / Flag.STANDBY).replace(self._data / Flag.WAS_STANDBY)

        options = [f"--{name}={control[f'{key} setting']}" for name, key in RECORDED.items()]
        options += ["--wal_keep_size=1000TB", "--log_destination=stderr", "--lc_messages=C"]
        await self._directory.in_thread(prepare)
        result = await self._tools.run([*self._postgres("--single"), *options, "template1"])
        await self._directory.in_thread(self.restore_standby_signal)
        _raise_failure(result)

    async def _keep_wal(self, fork: int, size: int, timeline: int) -> None:
        wal, start = self._data / "pg_wal", f"{fork >> 32:X}/{fork & 0xFFFFFFFF:X}"
        segments = await self._directory.in_thread(lambda: _segments_since(wal, fork, size))
        if not segments:
            self.kept_wal = True
            return
        dump = (self._tools.path("pg_waldump"), "-p", str(wal), "-t", str(timeline))
        found = await self._tools.run((*dump, "-s", start, "-rTransaction", "-n1"), quiet=True)
        expendable = "rmgr:" not in found.output and bool(END_OF_WAL.search(found.output))
        reason = (
            f"a rewind discarded the WAL from {start} on, up to timeline {timeline}; read it there "
            f"with: pg_waldump -p . -t {timeline} -s {start}"
        )
        await self._directory.keep_log(segments, reason, expendable=expendable)
        self.kept_wal = min(_segment_start(path.stem, size) for path in segments) <= fork


def _raise_failure(result: ToolResult) -> None:
    if result.failed and "could not restore file" in result.output:
        raise Unavailable(
            "pg_rewind needs WAL that restore_command does not deliver: repair the archive, or run "
            "`coord-agent reinit`"
        )
    if result.failed and (proof := IMPOSSIBLE.search(result.output)):
        raise CannotRewind(f"{result.program} reports: {proof[0]}")
    result.check()


def _segment_start(name: str, size: int) -> int:
    return (int(name[-16:-8], 16) << 32) + int(name[-8:], 16) * size


def _segments_since(wal: Path, position: int, size: int) -> list[Path]:
    """Omits preallocated WAL segments, whose first page has a different address."""
    found = []
    for path in files.entries(wal):
        if re.fullmatch(r"[0-9A-F]{24}(\.partial)?", path.name):
            start = _segment_start(path.stem, size)
            if start + size > position:
                with path.open("rb") as file:
                    header = file.read(PAGE_ADDRESS.size).ljust(PAGE_ADDRESS.size)
                if PAGE_ADDRESS.unpack(header) == (start,):
                    found.append(path)
    return found
