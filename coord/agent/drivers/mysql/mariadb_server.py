"""One MariaDB server on this host: how it is made, started, and filled from the primary's."""

import shlex
import shutil
from pathlib import Path

from coord.agent.drivers.database import Copies
from coord.agent.drivers.mysql.semisync_server import EMPTY, SOCKET, Server


class MariadbServer(Server):
    """See `semisync_server.Server`."""

    async def _install(self, folder: Path) -> None:
        install = ("mariadb-install-db", "--no-defaults", f"--datadir={folder}", "--skip-test-db")
        await self._run("--auth-root-authentication-method=normal", first=install)

    def command(self) -> tuple[str, ...]:
        settings = self.settings
        options = (
            *self._usual_options(),
            "log-slave-updates=ON",
            "gtid-strict-mode=ON",
            "skip-slave-start=ON",
            # Until it is promoted.
            "read-only=ON",
            f"rpl-semi-sync-master-timeout={self._alone_ms}",
            # Stopping replication from a dead primary takes so long (in s).
            "rpl-semi-sync-slave-kill-conn-timeout=1",
            # What a standby has acknowledged is on its disk (measured: 6 ms more for a commit).
            f"sync-relay-log={10_000 if settings.copies == Copies.OFF else 1}",
            # Read after a restart: see relay_logs.py.
            "max-relay-log-size=64M",
            # Nobody sees a commit that might still be lost.
            "rpl-semi-sync-master-wait-point=AFTER_SYNC",
            *settings.options,
        )
        program = shutil.which("mariadbd", path=str(settings.programs)) or "/usr/sbin/mariadbd"
        return settings.as_account((program, "--no-defaults", *(f"--{one}" for one in options)))

    async def copy(self, primary: str) -> None:
        """Loads all of the primary's tables into this (empty) server, and from where to go on."""
        host, _, port = primary.rpartition(":")
        programs, role = self.settings.programs, self.settings.role
        dump = (
            *(str(programs / "mariadb-dump"), "--no-defaults", f"--host={host}", f"--port={port}"),
            *(f"--user={role}", "--all-databases", "--single-transaction", "--master-data=1"),
            *("--gtid", "--routines", "--events", "--flush-privileges"),
        )
        load = (
            *(str(programs / "mariadb"), "--no-defaults", f"--socket={self.data / SOCKET}"),
            *(f"--user={role}", "--init-command=SET sql_log_bin=0"),
        )
        # sh has no pipefail everywhere: a dump that broke off lacks its last line.
        file = shlex.quote(str(self.data / "coord.dump"))
        script = f"{shlex.join(dump)} > {file} && {shlex.join(load)} < {file}; how=$?; rm -f {file}"
        await self.ask("RESET MASTER")
        await self._run("-c", f"{script}; exit $how", first=("sh",))
        self.mark(EMPTY, on=False)
        await self.forget_last()
