"""One MySQL server on this host: how it is made, started, and copied from the primary."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from coord.agent.drivers.database import Copies
from coord.agent.drivers.mysql.mysql_settings import Mysql
from coord.agent.drivers.mysql.semisync_server import CREATED, NAME, SOCKET, Server, quoted
from coord.agent.processes import Processes, Running
from coord.errors import Unavailable
from coord.ports import Chance

BEHIND: Final = "coord.behind"
"""Is there when another member was primary since this one was, if it ever was."""
CLOSED: Final = "coord.closed"
"""Is there when this primary takes no writes until it has a standby."""
COPYING: Final = ".copying"
"""Ending of the folder where a copy is made, beside the server that asks for it."""
POLL_S: Final = 0.1
CREATION: Final = ("innodb", "lower")
"""Beginnings of the options that already count when a database is made."""


class MysqlServer(Server):
    """See `semisync_server.Server`."""

    def __init__(self, settings: Mysql, member: str, processes: Processes, chance: Chance) -> None:
        super().__init__(settings, member, processes, chance)
        self._program = (str(settings.server), "--no-defaults")

    def _options_of_creation(self) -> tuple[str, ...]:
        return tuple(f"--{one}" for one in self.settings.options if one.startswith(CREATION))

    async def _install(self, folder: Path) -> None:
        make = ("--initialize-insecure", f"--datadir={folder}", *self._options_of_creation())
        await self._run(*make, first=self._program)

    def command(self) -> tuple[str, ...]:
        settings = self.settings
        semi = "OFF" if settings.copies == Copies.OFF else "ON"
        options = (
            *self._usual_options(),
            "gtid-mode=ON",
            "enforce-gtid-consistency=ON",
            "skip-replica-start=ON",
            # Until it is promoted.
            "super-read-only=ON",
            # Its port would be another one to keep apart.
            "mysqlx=OFF",
            "plugin-load-add=mysql_clone.so",
            "plugin-load-add=semisync_source.so",
            "plugin-load-add=semisync_replica.so",
            f"rpl-semi-sync-replica-enabled={semi}",
            f"rpl-semi-sync-source-timeout={self._alone_ms}",
            # What a standby has acknowledged is on its disk (measured: 4 ms more for a commit).
            f"sync-relay-log={10_000 if settings.copies == Copies.OFF else 1}",
            # Nobody sees a commit that might still be lost.
            "rpl-semi-sync-source-wait-point=AFTER_SYNC",
            *settings.options,
        )
        return settings.as_account((*self._program, *(f"--{one}" for one in options)))

    @asynccontextmanager
    async def copier(self) -> AsyncIterator[str]:
        """Only a server can ask another one for its data. This one has none of its own, does
        nothing else, and is reached through this socket."""
        folder = (await self._new_folder(COPYING)) / "copier"
        await self._install(folder)
        socket = str(folder / SOCKET)
        options = (
            *(f"--datadir={folder}", f"--socket={socket}", "--skip-networking", "--mysqlx=OFF"),
            *("--skip-log-bin", "--plugin-load-add=mysql_clone.so"),
            *(f"--init-file={self._write_account(folder)}", *self._options_of_creation()),
        )
        server = self._processes.run(self.settings.as_account((*self._program, *options)), {})
        try:
            await self._answers(socket, server)
            yield socket
        finally:
            self._processes.stop(server)
            await server.ended
            await asyncio.to_thread(shutil.rmtree, folder.parent, ignore_errors=True)

    async def _answers(self, place: str, server: Running) -> None:
        while True:
            try:
                await self.ask("SELECT 1", place=place)
            except Unavailable:
                if server.ended.done():
                    raise
                await asyncio.sleep(POLL_S)
            else:
                return

    async def copy(self, copier: str, primary: str, name: str) -> None:
        """Makes a whole copy of the primary's database, of this name, beside the data until
        `finish_creation`."""
        copy = self._beside(COPYING) / "copy"
        await asyncio.to_thread(shutil.rmtree, copy, ignore_errors=True)
        host, _, port = primary.rpartition(":")
        host, role = host.strip("[]"), quoted(self.settings.role)
        await self.ask(
            f"SET GLOBAL clone_valid_donor_list = {quoted(f'{host}:{port}')}",
            f"CLONE INSTANCE FROM {role}@{quoted(host)}:{int(port)} "
            f"IDENTIFIED BY {quoted(self.settings.password)} DATA DIRECTORY = {quoted(str(copy))}",
            place=copier,
            patience_s=None,
        )
        (copy / BEHIND).touch()
        (copy / NAME).write_text(name)
        os.replace(copy, await self._new_folder(CREATED))
