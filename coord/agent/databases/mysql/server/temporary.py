"""A MariaDB or MySQL server with the member's options on a new database, which only its caller can
reach. It runs `first_sql`, and the trial start of `coord-agent check`."""

import asyncio
import os
import re
import signal
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Final

import pymysql
from pymysql.constants import CLIENT, ER

from coord.agent.databases.checks.scratch import Scratch
from coord.agent.databases.mysql.config.configuration import Configuration
from coord.agent.databases.mysql.config.layout import DIRECTORIES
from coord.agent.databases.mysql.config.options import canonical, option_lines
from coord.agent.databases.mysql.config.settings import Mysql, ServerSettings
from coord.agent.databases.mysql.server.connections import Connections, rejected
from coord.errors import StorageError, Unavailable

OMITTED: Final = re.compile(
    r"(log-bin|relay-log)(-index)?|log-(error|basename)|init-file"
    r"|(skip-)?(event-scheduler|networking)|(super-)?read-only|log-(slave|replica)-updates"
    r"|(wsrep|group-replication|feedback|handlersocket|mysqlx).*|.*-port|admin-address"
    r"|bind-address|daemonize|memlock|chroot|replicate-same-server-id"
)
"""Options that lead to the member's files, to the network or to other servers."""
READ_ONLY: Final = re.compile(
    r"(admin-)?ssl-.*|(early-)?plugin-.*|basedir|lc-messages-dir|language|character-sets-dir"
    r"|secure-file-priv|(file-key|hashicorp|cracklib|validate-password).*|.*-key-path"
    r"|ft-stopword-file|default-time-zone|init-(connect|slave|replica)|proxy-protocol-networks"
)
"""Options with a slash that name nothing which the server writes to."""
TLS: Final = re.compile(r"ssl|tls|require-secure-transport")
DELIMITER: Final = re.compile(
    rb"^[ \t]*DELIMITER[ \t]+(\S+)[ \t\r]*$", re.IGNORECASE | re.MULTILINE
)


class TemporaryServer:
    """Methods raise StorageError."""

    def __init__(
        self, settings: ServerSettings, configuration: Configuration, scratch: Scratch, data: Path
    ) -> None:
        self._settings = settings
        self._configuration = configuration
        self._scratch = scratch
        self._data = data.absolute()
        self._socket = str(scratch.path / "s")

    def options(self) -> list[str]:
        """The member's options, with every path that the server may write to replaced."""
        found = []
        for option in (*self._settings.file_options, *self._configuration.arguments()):
            name, (spelling, _, value) = canonical(option), option.partition("=")
            value = value.strip()
            if OMITTED.fullmatch(name) or name in DIRECTORIES:
                continue
            if name in ("ssl-ca", "ssl-cert", "ssl-key", "ssl-crl") and value:
                found.append(f"{spelling}={self._settings.data.absolute() / value}")
            elif "/" not in value or READ_ONLY.fullmatch(name):
                found.append(option)
            elif not name.startswith("innodb"):
                directory = name.endswith("dir") or os.path.isdir(value)
                found.append(f"{spelling}={self._scratch.path / ('' if directory else name)}")
        return found

    def running(self, options: list[str], *, keep: bool) -> AbstractAsyncContextManager[None]:
        """`keep`: the database is used afterwards, so the server has to shut down cleanly."""
        path = self._scratch.path
        # At its start, a server deletes the temporary files of any other in `tmpdir`.
        private = [f"datadir={self._data}", f"tmpdir={path}", f"socket={self._socket}"]
        private += [f"pid-file={path / 'pid'}", "skip-networking", "skip-log-bin"]
        private += ["relay-log=coord-temporary", "event-scheduler=OFF", "max-allowed-packet=1G"]
        private += [f"init-file={self._configuration.write_init_file(path)}"]
        if isinstance(self._settings, Mysql):
            private.append("mysqlx=OFF")
        elif not any(TLS.match(canonical(option)) for option in options):
            private.append("skip-ssl")  # From 11.4 on, MariaDB would generate an RSA key.
        file = self._scratch.write("server.cnf", option_lines((*options, *private)))
        argv = (str(self._settings.server), f"--defaults-file={file}")
        return self._scratch.server(argv, self._ready, signal.SIGTERM if keep else signal.SIGKILL)

    async def _ready(self) -> bool:
        try:
            await Connections(self._settings).query(self._socket)
        except Unavailable as error:
            if rejected(error):
                cause = error.message.removeprefix(f"{self._socket}: ")
                causes = "; ".join((*self.errors(), cause))
                raise StorageError(f"the agent cannot log in: {causes}") from None
            return False
        return True

    def errors(self) -> list[str]:
        """The server starts despite many errors, such as a plugin that it cannot load."""
        lines = self._scratch.output("server")
        return [line.partition("[ERROR] ")[2] for line in lines if "[ERROR] " in line]

    async def run_first_sql(self, script: Path) -> None:
        await asyncio.to_thread(self._execute, script)

    def _execute(self, script: Path) -> None:
        done = 0
        try:
            connection = pymysql.connect(
                unix_socket=self._socket,
                user=self._settings.role,
                password=self._settings.password.encode(),
                ssl_disabled=True,
                autocommit=True,
                init_command="SET autocommit = 1",  # MySQL reports it as on even if it is off.
                use_unicode=False,
                client_flag=CLIENT.MULTI_STATEMENTS,
            )
            with connection, connection.cursor() as cursor:
                for batch in batches(script.read_bytes()):
                    cursor.execute(batch)  # type: ignore[call-overload]
                    done += 1
                    while cursor.nextset():
                        done += 1
        except pymysql.Error as error:
            # That message quotes the statement, which may have a password.
            cause = "a syntax error" if error.args[:1] == (ER.PARSE_ERROR,) else error
            raise StorageError(f"first_sql fails in statement {done + 1}: {cause}") from None


def batches(script: bytes) -> Iterator[bytes]:
    """The server splits a batch at its semicolons, and knows those of a stored program's body.
    Only the client's command DELIMITER, which dumps contain, is unknown to it."""
    parts = [b";", *DELIMITER.split(script.removeprefix(b"\xef\xbb\xbf"))]
    for delimiter, text in zip(parts[::2], parts[1::2], strict=True):
        end = re.escape(delimiter) + rb"[ \t\r]*$"
        pieces = [text] if delimiter == b";" else re.split(end, text, flags=re.MULTILINE)
        yield from (piece for piece in pieces if piece.strip())
