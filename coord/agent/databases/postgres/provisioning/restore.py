"""Turns the backup that `bootstrap_command` restores into a group's first database.

All of it happens in the staging directory, on a server that nobody can reach and that archives
nothing. The result is a database that was shut down cleanly on a new timeline, and that has no
recovery settings left. An attempt that fails or is interrupted leaves no database.
"""

import asyncio
import logging
import re
import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.config import parameters
from coord.agent.databases.postgres.config.binaries import version_problem
from coord.agent.databases.postgres.config.conf_syntax import (
    INCLUDES,
    format_lines,
    is_true,
    parse_line,
    read_text,
    to_int,
)
from coord.agent.databases.postgres.config.configuration import (
    AUTO_CONF,
    INHERITED,
    LOCATIONS,
    USER_CONF,
    Configuration,
)
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.provisioning.tools import Tools
from coord.agent.databases.postgres.server import roles
from coord.agent.databases.postgres.server.local import is_ready, load_control
from coord.agent.databases.replication.timeline import RESTORED, ControlFile
from coord.agent.databases.storage import files
from coord.agent.databases.storage.data_directory import POSTGRES, DataDirectory
from coord.agent.databases.storage.flags import Flag
from coord.agent.process.guardian_client import Processes
from coord.errors import StorageError, Unavailable
from coord.system import SystemRandomSource

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.1
STOP: Final = (signal.SIGQUIT, 10_000)
OWN: Final = "coord.restore."
"""The prefix of the files that only the temporary server uses."""
CONF, HBA, OUTPUT, STATEMENTS = (OWN + name for name in ("conf", "hba", "log", "sql"))
STALE: Final = ("coord.*", "*.signal", "postmaster.*", "pg_replslot/*", "pg_stat_tmp/*")
"""The files in a backup that belong to the server that it was taken from."""
RECOVERY: Final = re.compile(r"recovery_target.*|recovery_end_command|restore_command")
ISOLATED: Final = {
    # Without connections. The server does not start unless it has some socket.
    "listen_addresses": "",
    "unix_socket_directories": ".",
    "unix_socket_group": "",
    "ssl": "off",
    "hot_standby": "off",
    # Subscriptions and schedulers would act on a copy that may yet be discarded.
    "max_worker_processes": "0",
    "autovacuum": "off",
    # With archive_mode, the member's server archives the new timeline once it is the primary.
    "archive_command": "",
    "archive_cleanup_command": "",
    "synchronous_standby_names": "",
    "default_transaction_read_only": "off",
    "recovery_target_action": "promote",
    "recovery_min_apply_delay": "0",
    "restart_after_crash": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "lc_messages": "C",
}
OMITTED: Final = frozenset(
    {*LOCATIONS, *INCLUDES, *parameters.UPSTREAM, "archive_library", "promote_trigger_file"}
)


class Restorer:
    def __init__(
        self, settings: Postgres, directory: DataDirectory, tools: Tools, processes: Processes
    ) -> None:
        self._settings = settings
        self._directory = directory
        self._tools = tools
        self._processes = processes

    async def restore(self) -> ControlFile:
        """Stages and seals the database. Raises Unavailable or StorageError."""
        directory = self._directory
        new = await directory.stage()
        try:
            await directory.run_bootstrap_command(self._processes, new)
            staged = replace(self._settings, data=new)
            await directory.in_thread(lambda: _check_backup(staged))
            altered = await directory.in_thread(lambda: _prepare(staged, self._settings))
            await self._recover(staged)
            await self._reset_superuser(staged)
            control = await directory.in_thread(lambda: _finish(staged, altered))
        except (Unavailable, StorageError):
            await directory.discard_staged()
            raise
        await directory.seal()
        log.info("the database was restored, and continues on timeline %d", control.timeline)
        return control

    async def _recover(self, staged: Postgres) -> None:
        """Replays the WAL up to the target, without a time limit. Not in single-user mode, which
        makes no restartpoints and would keep all that WAL on disk."""
        processes, output = self._processes, _Output(staged.data / OUTPUT)
        shell = ("sh", "-c", 'exec "$@" </dev/null >>"$0" 2>&1', str(output.file))
        server = processes.run(staged.as_account((*shell, *_postgres(staged))), {}, stop=STOP)
        promoted = False
        try:
            while not server.ended.done():
                await asyncio.wait([server.ended], timeout=POLL_S)
                await self._directory.in_thread(output.forward)
                if not promoted and await self._directory.in_thread(lambda: is_ready(staged.data)):
                    promoted = True
                    processes.send_signal(server, signal.SIGINT)
        finally:
            if not server.ended.done():
                processes.stop(server)
                await asyncio.shield(server.ended)
        await self._directory.in_thread(output.forward)
        if not promoted or not server.ended.result().succeeded:
            raise Unavailable(
                f"recovery did not complete: {output.cause or server.ended.result()}. Check the "
                f"target and the archive; the agent's log has the server's messages"
            )

    async def _reset_superuser(self, staged: Postgres) -> None:
        """The backup has the roles and passwords of its time, or of another installation."""
        script = staged.data / STATEMENTS
        text = "".join(f"{statement}\n" for statement in roles.superuser_statements(staged))
        await self._directory.in_thread(lambda: files.write(script, text, staged))
        single = (*_postgres(staged, "--single"), "--exit_on_error=on", "postgres")
        result = await self._tools.run(
            ("sh", "-c", 'exec "$@" <"$0"', str(script), *single), quiet=True
        )
        replace(result, program=f"setting the password of {staged.role}").check()


class _Output:
    """Copies the temporary server's messages to the agent's log while it runs."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.cause = ""
        """The first fatal message."""
        self._offset = 0
        """How many bytes have been forwarded. It is always at the start of a line."""

    def forward(self) -> None:
        with suppress(FileNotFoundError), self.file.open("rb") as stream:
            stream.seek(self._offset)
            for raw in stream:
                if not raw.endswith(b"\n"):
                    break
                self._offset += len(raw)
                line = raw.decode(errors="replace").rstrip()
                log.info("%s", line)
                if not self.cause and (fatal := re.search(r"(?:FATAL|PANIC): +(.*)", line)):
                    self.cause = fatal[1]


def _postgres(staged: Postgres, *mode: str) -> tuple[str, ...]:
    program, data = staged.program("postgres"), staged.data
    return (str(program), *mode, "-D", str(data), f"--config_file={data / CONF}")


def _check_backup(staged: Postgres) -> None:
    new = staged.data
    if not (new / POSTGRES.marker).exists():
        raise StorageError("bootstrap_command left no database in {target}")
    if problem := version_problem(new, staged.program("postgres")):
        raise StorageError(problem)
    for link in (new / "pg_wal", *files.entries(new / "pg_tblspc")):
        if link.is_symlink() and link.resolve().is_relative_to(new):
            raise StorageError(
                f"{link.relative_to(new)} links to a directory in {{target}}, which will be moved: "
                f"restore it to its final place"
            )


def _prepare(staged: Postgres, own: Postgres) -> str:
    """Removes the state of the server that was backed up, and configures the temporary server.
    Returns the text of postgresql.auto.conf without recovery settings."""
    new = staged.data
    new.chmod(0o700)
    for path in [path for pattern in STALE for path in new.glob(pattern)]:
        if not path.name.startswith(INHERITED):
            files.remove(path)
    for name in ("pg_wal", "pg_wal/archive_status"):  # Some tools leave empty directories out.
        files.make_directory(new / name, staged)

    backup, member = Configuration(staged), Configuration(own)
    if not (backup.find() or member.find()):
        raise StorageError(
            f"the backup has no {USER_CONF}: have bootstrap_command add it with pg_hba.conf, or "
            f"set [postgres] config_file"
        )
    # Files that the member has of its own stay, but only the command says where recovery ends.
    restored = Configuration(replace(staged, config_file=None)).configured()
    values = parameters.DEFAULTS | restored | member.configured()
    _warn_of_archive(values | backup.altered(), member.configured())
    recovery = {name: value for name, value in restored.items() if RECOVERY.fullmatch(name)}
    # Even a backup that has all of its WAL must not continue on the timeline that it came from.
    command = recovery.get("restore_command") or values.get("restore_command") or "false"
    values = {
        name: value
        for name, value in values.items()
        if name not in OMITTED and not RECOVERY.fullmatch(name)
    }
    # PostgreSQL takes an empty target after another one for a second target.
    values |= {name: value for name, value in recovery.items() if value}
    prepared = "max_prepared_transactions"
    values[prepared] = str(
        max(to_int(values.get(prepared, "0")), backup.required_limits().get(prepared, 0))
    )
    values |= parameters.corrections(values, synchronous=False) | ISOLATED
    values |= {"restore_command": command, "hba_file": str(new / HBA), "ident_file": "/dev/null"}
    files.write(new / CONF, format_lines(values.items()), staged)
    files.write(new / HBA, "local all all reject\n", staged)
    files.write(new / Flag.RECOVERY, "", staged)

    for name in (USER_CONF, INHERITED + USER_CONF):
        if (new / name).exists():
            files.write(new / name, _without_recovery(new / name, keep_command=True), staged)
    altered = _without_recovery(new / AUTO_CONF) if (new / AUTO_CONF).exists() else ""
    files.remove(new / AUTO_CONF)  # It would override CONF.
    return altered


def _warn_of_archive(effective: dict[str, str], own: dict[str, str]) -> None:
    command = effective.get("archive_command", "")
    archives = effective.get("archive_mode") == "always" or is_true(
        effective.get("archive_mode", "")
    )
    if archives and command and command != own.get("archive_command"):
        log.warning(
            "the restored database will use the backup's archive_command; unless it replaces the "
            "original, give it an archive of its own"
        )


def _without_recovery(file: Path, *, keep_command: bool = False) -> str:
    """`keep_command`: restore_command is the user's permanent setting, unless it names the staging
    directory."""

    def stays(line: str) -> bool:
        name, value = parse_line(line) or ("", "")
        if name == "restore_command" and keep_command:
            return str(file.parent) not in value
        return not RECOVERY.fullmatch(name) and name not in parameters.UPSTREAM

    return "\n".join(filter(stays, read_text(file).split("\n")))


def _finish(staged: Postgres, altered: str) -> ControlFile:
    new, control = staged.data, load_control(staged.data)
    if control is None or not control.clean or (new / Flag.RECOVERY).exists():
        raise Unavailable("the restored database was not shut down cleanly")
    for path in (*new.glob(f"{OWN}*"), new / "postmaster.opts"):
        files.remove(path)
    files.write(new / AUTO_CONF, altered, staged)
    history = new / f"pg_wal/{control.timeline:08X}.history"
    note = f"{RESTORED}{control.timeline} ({SystemRandomSource().token(8).hex()})"
    files.write(history, f"{read_text(history).rstrip()}{note}\n", staged)
    return control
