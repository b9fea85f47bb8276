"""MariaDB as a member: see semisync.py. Here is what only MariaDB does so.

Its GTIDs are positions: one number grows from primary to primary, and tells who is ahead. It
refuses by itself to continue from a primary that never had what it has. A copy is a dump, loaded
into an empty server.

A standby that restarts forgets what it had received and not applied, though some of that may have
been acknowledged, and the primary may be gone. So it is applied before all else (see
relay_logs.py), and until then the server does not say what it has.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from coord.agent.drivers.database import Copies
from coord.agent.drivers.mysql.mariadb_server import MariadbServer
from coord.agent.drivers.mysql.mariadb_settings import Mariadb
from coord.agent.drivers.mysql.relay_logs import received
from coord.agent.drivers.mysql.semisync import CATCH_UP_S, KEEP_S, SemisyncRole
from coord.agent.drivers.mysql.semisync_server import Row, quoted
from coord.agent.processes import Processes
from coord.agent.roles import HookRole, Station
from coord.agent.settings import Identity
from coord.errors import CoordError, StorageError, Unavailable
from coord.ports import Clock
from coord.system import SystemChance

log = logging.getLogger("coord.agent")

APPLIED: Final = "SELECT @@gtid_current_pos AS at"
CLOSED: Final = "SELECT @@read_only AS closed"
POLL_S: Final = 0.1
DIVERGED: Final = (1236, 1950)
"""MariaDB's words for "the primary does not have where this one is": on reading, on applying."""


def last_of(positions: str) -> int:
    """ "0-1-15,1-1-7" -> 15: the number of the newest transaction."""
    return max((int(one.rpartition("-")[2]) for one in positions.split(",") if one), default=0)


class MariadbRole(SemisyncRole[MariadbServer]):
    """See `roles.Role`. Must be made in a running event loop."""

    read_only = "read_only"
    waits = "rpl_semi_sync_master_enabled"

    def __init__(
        self,
        identity: Identity,
        settings: Mariadb,
        hooks: HookRole,
        processes: Processes,
        clock: Clock,
    ) -> None:
        server = MariadbServer(settings, identity.id, processes, SystemChance())
        super().__init__(identity, server, hooks, clock)
        self._changing = asyncio.Lock()
        """Held while it is changed from where this server replicates."""

    def order(self, position: str) -> tuple[int, int]:
        return 0, last_of(position)

    def ahead(self, one: str, other: str) -> bool:
        return last_of(one) > last_of(other)

    async def _begin_copy(self, data: str) -> None:
        primary = await self._open_primary()
        log.info("copying the data of %s", primary)
        await self._server.clone(primary, data, reason="it cannot follow the primary")

    async def _take_over(self, station: Station) -> None:
        server = self._server
        strict = server.settings.copies == Copies.STRICT
        if await self._slave() is not None:
            # A dead primary's host may say nothing: both take a moment to find out.
            around, _ = await asyncio.gather(self._look_round(), self._settle(strict=strict))
            await self._gather(*around, strict=strict)
            async with self._changing:
                await server.ask("STOP SLAVE", "RESET SLAVE ALL")
        if not await self._position(server.place):
            # From its first moment on, a database has a transaction: see `first_answers`.
            await server.ask("FLUSH PRIVILEGES")

    async def _settle(self, *, strict: bool) -> None:
        """Applies all that was received."""
        try:
            if not await self._apply_rest(CATCH_UP_S):
                raise Unavailable("it is still applying what it had received before a restart")
        except StorageError:
            if strict:
                raise
            log.warning("going on without it: this may lose the last moments before a restart")
        await self._server.ask("STOP SLAVE IO_THREAD")
        status = await self._slave()
        await self._reach(status["Gtid_IO_Pos"] if status else "")

    async def _apply_rest(self, patience_s: float) -> bool:
        """Where nothing is being applied, as after a restart, applies what the relay logs hold.
        False: it goes on, ask again. Raises StorageError if it cannot be done."""
        async with self._changing:
            status = await self._slave()
            if status is None or (_applies(status) and status["Using_Gtid"] != "No"):
                return True
            try:
                done = await self._apply_files(status, patience_s)
            except StorageError as error:
                if self.trouble != error.message:
                    self.trouble = error.message
                    log.warning("%s", error.message)
                raise
            if done:
                await self._server.ask(
                    "STOP SLAVE",
                    "CHANGE MASTER TO MASTER_USE_GTID = slave_pos",
                    # From now on, the server says again what it has.
                    "START SLAVE SQL_THREAD",
                )
            return done

    async def _apply_files(self, status: Row, patience_s: float) -> bool:
        server, goes_on = self._server, _applies(status)
        if not goes_on:
            await server.ask("STOP SLAVE")
        file, at = status["Relay_Log_File"], int(status["Relay_Log_Pos"])
        applied = (await server.ask(APPLIED))[0]["at"] or ""
        rest = await asyncio.to_thread(received, server.relay_log_index(), file, at, applied)
        if rest is None:
            return True
        if not goes_on:
            if not self.trouble:
                log.info("applying what was received and not applied, up to %s", rest.last)
            await server.ask(
                f"CHANGE MASTER TO MASTER_USE_GTID = no, "
                f"RELAY_LOG_FILE = {quoted(rest.file)}, RELAY_LOG_POS = {rest.at}",
                "START SLAVE SQL_THREAD",
            )
        return await self._applied(rest.last, patience_s)

    async def _applied(self, positions: str, patience_s: float) -> bool:
        """Waits until so much has been applied by file. Raises StorageError if it cannot be."""
        with suppress(TimeoutError):
            async with asyncio.timeout(patience_s):
                while True:
                    wait = f"SELECT MASTER_GTID_WAIT({quoted(positions)}, {POLL_S}) AS failed"
                    if not (await self._server.ask(wait))[0]["failed"]:
                        return True
                    status = await self._slave()
                    if status and not _applies(status):
                        raise StorageError(
                            f"it cannot apply what it had received: {status['Last_SQL_Error']}",
                            directory=self._server.data,
                        )
        return False

    async def _fetch(self, place: str, position: str) -> None:
        await self._replicate(place)
        await self._reach(position)

    async def _position(self, place: str) -> str | None:
        with suppress(CoordError, TimeoutError):
            async with asyncio.timeout(CATCH_UP_S):
                while True:
                    applied = (await self._server.ask(APPLIED, place=place))[0]["at"] or ""
                    status = await self._server.ask("SHOW SLAVE STATUS", place=place)
                    if not status:
                        return str(applied)
                    if has := status[0]["Gtid_IO_Pos"]:
                        return max(str(applied), str(has), key=last_of)
                    if place == self._server.place:
                        break
                    # It restarted, and its agent is about to see to that.
                    await asyncio.sleep(POLL_S)
        return None

    async def _reach(self, positions: str) -> None:
        """Waits until so much has been applied."""
        if positions:
            wait = f"SELECT MASTER_GTID_WAIT({quoted(positions)}, {CATCH_UP_S}) AS failed"
            if (await self._server.ask(wait))[0]["failed"]:
                raise Unavailable(f"this server did not get to {positions} in {CATCH_UP_S} s")

    async def _follow(self, primary: str) -> None:
        while True:
            try:
                with suppress(StorageError):  # Then it gets that anew from the primary.
                    while not await self._apply_rest(KEEP_S):
                        pass
                return await self._replicate(await self._open_primary())
            except Unavailable as error:
                log.warning("not following yet: %s", error.message)
                await asyncio.sleep(KEEP_S)

    async def _open_primary(self) -> str:
        """Waits until another member's server takes writes. Before, it may have to fetch something
        from this very server, which would look as if this one had too much."""
        while True:
            with suppress(CoordError):
                primary = await self._sync_state.client.primary(self._group)
                if primary is not None and primary.member != self._me:
                    asked = await self._server.ask(CLOSED, place=primary.address)
                    if not asked[0]["closed"]:
                        return primary.address
            await asyncio.sleep(POLL_S)

    async def _replicate(self, primary: str) -> None:
        async with self._changing:
            await self._replicate_from(primary)

    async def _replicate_from(self, primary: str) -> None:
        server = self._server
        status = await self._slave()
        if (
            status
            and server.uses_source(status, primary)
            and _applies(status)
            and status["Slave_IO_Running"] != "No"
        ):
            # What it has received and not applied yet is kept, as long as one of both runs.
            await server.ask("STOP SLAVE IO_THREAD", "START SLAVE IO_THREAD")
            self.trouble = ""
            return
        semi = "OFF" if server.settings.copies == Copies.OFF else "ON"
        await server.ask(
            "STOP SLAVE",
            # Not from its start on: after a crash, MariaDB before 10.6.19 and 10.11.9 would take it
            # for a standby, and cut off its last commits, acknowledged or not (MDEV-33465).
            f"SET GLOBAL rpl_semi_sync_slave_enabled = {semi}",
            # Where it was primary itself, its own log says how far it is.
            "SET GLOBAL gtid_slave_pos = @@gtid_current_pos",
            f"CHANGE MASTER TO {server.source_options(primary)}, "
            "MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, MASTER_HEARTBEAT_PERIOD = 2",
            "START SLAVE",
        )
        self.trouble = ""

    async def _slave(self) -> Row | None:
        status = await self._server.ask("SHOW SLAVE STATUS")
        return status[0] if status else None

    async def _mind_replication(self) -> None:
        status = await self._slave()
        if status and {status["Last_IO_Errno"], status["Last_SQL_Errno"]} & set(DIVERGED):
            self._give_up_data(
                "it has something that the primary never had", status["Last_IO_Error"]
            )
        elif status and not status["Gtid_IO_Pos"]:
            await self._apply_rest(KEEP_S)


def _applies(status: Row) -> bool:
    return bool(status["Slave_SQL_Running"] == "Yes")
