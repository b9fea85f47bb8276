"""Runs SQL, backups and restores on a service's primary. database.sh is the host's side."""

import codecs
import io
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib.resources import files
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from typing import IO
from zipfile import ZipFile

from coord import sqldump
from coord.deployment.directory.edits import refuse_existing
from coord.deployment.layout import ServicePaths
from coord.deployment.model import Unit, database_settings
from coord.deployment.remote.mysql_script import prepare
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.errors import ConfigError
from coord.net.addresses import split_address
from coord.sqldump import spool


def as_user(agent: Unit) -> list[str]:
    """Begins a command that runs as the service's user, and finds paths as its agent does."""
    user = (f"--reuid={agent.user}", f"--regid={agent.user}", "--init-groups", "--reset-env")
    return ["env", "--chdir=/etc/coord/agents", "setpriv", *user]


def _dump_program() -> IO[bytes]:
    content = io.BytesIO()
    with ZipFile(content, "w") as archive:
        archive.writestr("coord/__init__.py", "")
        for file in files(sqldump).iterdir():
            if file.name.endswith(".py"):
                archive.writestr(f"coord/sqldump/{file.name}", file.read_bytes())
    content.seek(0)
    return content


@contextmanager
def _if_stopped(state: str) -> Iterator[None]:
    """Adds a sentence to the message of a failure or an interruption."""
    try:
        yield
    except HostError as error:
        raise HostError(f"{error.message}\n  {state}") from None
    except KeyboardInterrupt as interruption:
        interruption.add_note(state)
        raise


class RemoteDatabase:
    """Raises CoordError."""

    def __init__(self, connection: SshConnection, agent: Unit, name: str = "") -> None:
        application = ServicePaths(agent.instance).application
        self.name = name or application
        self.is_applications = self.name == application
        self.kind = agent.database
        if not re.fullmatch(r"\w[\w-]*", self.name):
            raise ConfigError(f"{self.name!r} must consist of letters, digits, _ and -")
        self._connection = connection
        self._agent = agent

    @property
    def is_connected(self) -> bool:
        return self._connection.is_open

    def execute(self, sql: str) -> None:
        self._run("sql", io.BytesIO(sql.encode()), io.BytesIO())

    def is_primary(self) -> bool:
        try:
            self._run("probe", io.BytesIO(), io.BytesIO())
        except HostError:
            return False
        return True

    def run_script(self, script: IO[bytes], results: IO[bytes], *, as_tables: bool) -> str:
        """Stops at the first error. Returns the server's notices."""
        script.seek(0)
        start = script.read(4000)
        if start.startswith(b"PGDMP"):
            raise ConfigError("this dump is not SQL: load it with `coordctl service restore`")
        if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise ConfigError("this script is in UTF-16, which no client reads: save it as UTF-8")
        if self.kind != "postgres" and re.search(rb"(?m)^SET @@SESSION.SQL_LOG_BIN= ?0", start):
            raise ConfigError(
                "this dump would not reach the standbys: take it with --set-gtid-purged=OFF"
            )
        form = "tables" if as_tables else "rows"
        if self.kind == "postgres":
            return self._run_session(script, results, form)
        self._run("session", io.BytesIO(b"SELECT @@sql_mode"), sql_mode := io.BytesIO(), "rows")
        with ExitStack() as stack:
            try:
                prepared = stack.enter_context(TemporaryFile())
                options = prepare(script, prepared, self.kind, sql_mode.getvalue())
            except OSError as error:
                raise ConfigError(
                    f"cannot copy the script: {error.strerror}; set TMPDIR to a folder with room"
                ) from None
            return self._run_session(prepared, results, form, *options)

    def _run_session(self, script: IO[bytes], results: IO[bytes], *arguments: str) -> str:
        with _if_stopped("Any statements that were committed stay in effect."):
            try:
                return self._run("session", script, results, *arguments)
            except OSError as error:
                notes = "".join(f"\n  {note}" for note in getattr(error, "__notes__", ()))
                raise HostError(f"cannot write the results: {error.strerror}{notes}") from None

    def open_prompt(self) -> int:
        """Returns the client's exit status."""
        return self._connection.run_in_terminal(self._command("session", "prompt"))

    def save(self, path: Path) -> None:
        """The file appears only when it is complete."""
        refuse_existing(path)
        is_postgres = self.kind == "postgres"
        try:
            with (
                _if_stopped(f"{path} was not written."),
                NamedTemporaryFile(
                    dir=path.parent, prefix=".", suffix=".dump", delete=False
                ) as draft,
            ):
                try:
                    self._run(
                        "backup",
                        io.BytesIO() if is_postgres else _dump_program(),
                        draft,
                        (files(sqldump) / "spool.py").read_text(),
                        spool.BLOCKED_IN_POSTGRES if is_postgres else spool.BLOCKED_IN_MYSQL,
                        *spool.PG_DUMP_OPTIONS,
                    )
                    draft.flush()
                    os.fsync(draft)
                    os.rename(draft.name, path)
                finally:
                    Path(draft.name).unlink(missing_ok=True)
        except OSError as error:
            raise ConfigError(f"cannot write {path}: {error.strerror}") from None

    def check(self, path: Path) -> None:
        """Other damage in a backup of PostgreSQL undoes the restore."""
        if self.name in ("mysql", "sys"):
            raise ConfigError(f"{self.name} belongs to the server, and cannot be restored")
        with path.open("rb") as file:
            start = file.read(4000)
            file.seek(max(0, path.stat().st_size - 200))
            # Other dumps may write to further databases, or bypass replication.
            is_whole = b"\n-- Dump completed" in file.read() and (
                start.startswith(sqldump.FIRST_LINE.encode())
                or not re.search(rb"\nUSE |SQL_LOG_BIN", start)
            )
        if not (start.startswith(b"PGDMP") if self.kind == "postgres" else is_whole):
            raise ConfigError(
                f"{path} is not a whole file from `coordctl service backup` for {self.kind}"
            )

    def restore(self, path: Path) -> str:
        """Returns warnings."""
        if self.kind != "postgres":
            state = (
                "If the restore has begun, the database may be incomplete, and its user locked, "
                "until a restore succeeds."
            )
            with _if_stopped(state), path.open("rb") as file:
                warnings = self._run("restore", file, io.BytesIO())
            with _if_stopped("The content is restored, but its user may be locked: restore again."):
                self.execute(f"ALTER USER IF EXISTS `{self.name}` ACCOUNT UNLOCK")
            return warnings
        state = "The database has all of its former content, or all of the backup's."
        with _if_stopped(state), path.open("rb") as file:
            warnings = self._run("restore", file, io.BytesIO())
            return warnings + self._run("replace_database", io.BytesIO(), io.BytesIO())

    def _run(self, action: str, source: IO[bytes], target: IO[bytes], *more: str) -> str:
        what = "restore" if action == "replace_database" else action
        command = self._command(action, *more)
        return self._connection.stream(what, command, source, target, self._agent.data)

    def _command(self, action: str, *more: str) -> list[str]:
        agent = self._agent
        table = database_settings(agent)
        parts = ["postgres_restore.sh"] * (action in ("restore", "replace_database"))
        folder = files("coord.deployment.remote")
        script = "".join((folder / part).read_text() for part in (*parts, "database.sh"))
        command = [*as_user(agent), "bash", "-c", script, "database.sh", action]
        command += [self.kind, agent.data, str(split_address(agent.address)[1])]
        command += [table.get("programs", ""), table.get("role", "coord"), table["password_file"]]
        return [*command, self.name, *more]
