"""MySQL as a member: see semisync.py. Here is what only MySQL does so.

Its GTIDs are sets, not positions: of two servers, each may have something that the other lacks. So
every promotion leaves a mark, an empty transaction whose number is the term. Replication keeps the
order, so whoever has a term's mark has all that was acknowledged before; and what a server has
beyond the others, without the newest mark, was never acknowledged: nobody needs it. (Raft compares
logs in the same way, by the last term and then by length.)

MySQL does not mind a standby that has something the primary never had. The agent does: before a
server follows another, it compares the two.

A copy is made by the clone plugin, before the server starts.
"""

import asyncio
import logging
import re
import signal
from contextlib import suppress
from typing import Final, NamedTuple

from coord.agent.drivers.database import Copies
from coord.agent.drivers.mysql import gtids
from coord.agent.drivers.mysql.mysql_server import BEHIND, CLOSED, MysqlServer
from coord.agent.drivers.mysql.mysql_settings import Mysql
from coord.agent.drivers.mysql.semisync import CATCH_UP_S, KEEP_S, SemisyncRole
from coord.agent.drivers.mysql.semisync_server import FIRST, Row, quoted
from coord.agent.processes import Processes
from coord.agent.roles import HookRole, Station
from coord.agent.settings import Identity
from coord.errors import CoordError, StorageError, Unavailable
from coord.ports import Clock
from coord.system import SystemChance

log = logging.getLogger("coord.agent")

MARKS: Final = "00000000-0000-0000-0000-00000000c00d"
"""The source of the marks, in place of a server's UUID."""
PURGED: Final = "purged"
"""In MySQL's words for "the primary has no longer what this one needs": the number is the same for
other troubles, which pass."""
EXECUTED: Final = "SELECT REPLACE(@@gtid_executed, '\\n', '') AS at"
BEGUN: Final = "SELECT REPLACE(@@GLOBAL.gtid_owned, '\\n', '') AS at"
STANDBYS: Final = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_clients'"
POLL_S: Final = 0.1


class Other(NamedTuple):
    """A server that this one can follow."""

    place: str
    has: str


class MysqlRole(SemisyncRole[MysqlServer]):
    """See `roles.Role`. Must be made in a running event loop."""

    read_only = "super_read_only"
    waits = "rpl_semi_sync_source_enabled"

    def __init__(
        self,
        identity: Identity,
        settings: Mysql,
        hooks: HookRole,
        processes: Processes,
        clock: Clock,
    ) -> None:
        server = MysqlServer(settings, identity.id, processes, SystemChance())
        super().__init__(identity, server, hooks, clock)
        self._leads = False
        """It is primary, and clients may write as far as there are standbys."""
        self._stands_by = False
        """Another member is primary."""
        self._follows = False
        """This server was told to follow that one's."""
        self._mended = False
        self._changing = asyncio.Lock()
        """Held while it is changed whom this server follows, or whether clients may write."""

    def order(self, position: str) -> tuple[int, int]:
        return gtids.newest(position, MARKS), gtids.count(position)

    def ahead(self, one: str, other: str) -> bool:
        newer = gtids.newest(one, MARKS) >= gtids.newest(other, MARKS)
        return newer and gtids.lacks(other, one)

    # ---- before the server starts ----

    async def _begin_copy(self, data: str) -> None:
        while True:
            try:
                if primary := await self._promoted_primary():
                    log.info("copying the data of %s", primary.place)
                    return await self._server.clone(primary.place, data, reason="it cannot follow")
            except CoordError as error:
                log.warning("not copied yet: %s", error.message)
            await asyncio.sleep(KEEP_S)

    async def _promoted_primary(self) -> Other | None:
        """None: there is none yet. Before it has left its mark, it may still have to fetch
        something from this very server."""
        primary = await self._sync_state.client.primary(self._group)
        if primary is None or primary.member == self._me:
            return None
        # In this order: what is about to be committed there may have come here already.
        begun = await self._server.ask(BEGUN, place=primary.address)
        done = (await self._server.ask(EXECUTED, place=primary.address))[0]["at"]
        if gtids.newest(done, MARKS) != primary.term:
            return None
        return Other(primary.address, f"{done},{re.sub('#[0-9]+', '', begun[0]['at'])}")

    def resume(self, station: Station) -> None:
        super().resume(station)
        self._leads = bool(station.term)
        self._stands_by = not station.term and station.primary not in ("", station.member)

    # ---- primary ----

    async def _take_over(self, station: Station) -> None:
        server = self._server
        self._stands_by = False
        here = await self._position(server.place)
        if here is None:
            raise Unavailable("its server does not say what it has")
        # A new database has no mark. One that has this term's was only restarted.
        if gtids.newest(here, MARKS) not in (0, station.term):
            # A dead primary's host may say nothing: both take a moment to find out.
            around, _ = await asyncio.gather(self._look_round(), self._settle(here))
            # Who was primary last needs nobody's leave: maybe there are no other copies yet.
            strict = server.settings.copies == Copies.STRICT and server.marked(BEHIND)
            await self._gather(*around, strict=strict)
        async with self._changing:
            await server.ask("STOP REPLICA", "RESET REPLICA ALL")
        await server.ask(f"SET gtid_next = '{MARKS}:{station.term}'", "BEGIN", "COMMIT")
        server.mark(BEHIND, on=False)
        if server.marked(FIRST):
            await server.ask("SET GLOBAL super_read_only = OFF")  # Others than the agent must wait.

    async def _open(self) -> None:
        server, self._leads = self._server, True
        if server.settings.copies != Copies.STRICT:
            server.mark(CLOSED, on=False)
        if not server.marked(CLOSED):
            await super()._open()

    async def _mind_standbys(self) -> None:
        """A commit that waits for a standby holds up the making of copies. Where there is no other
        standby, it would wait for ever. So the primary takes no writes then until there is one."""
        server = self._server
        standbys = int((await server.ask(STANDBYS))[0]["Value"])
        if standbys and server.marked(CLOSED):
            server.mark(CLOSED, on=False)
            await super()._open()
        elif not standbys and not server.marked(CLOSED):
            working = await server.ask("SHOW PROCESSLIST")
            if any(one["Command"] == "clone" for one in working):
                await self._close()

    async def _close(self) -> None:
        log.info("taking no writes until the first standby has been copied")
        self._server.mark(CLOSED)
        try:
            await self._server.ask("SET lock_wait_timeout = 1", "SET GLOBAL super_read_only = ON")
        except Unavailable:
            # Some commits wait already. Nothing else ends them without telling that they are done.
            self._server.signal(signal.SIGKILL)

    async def _settle(self, received: str) -> None:
        if await self._replica():
            await self._server.ask("STOP REPLICA IO_THREAD", "START REPLICA SQL_THREAD")
        await self._reach(received)

    async def _fetch(self, place: str, position: str) -> None:
        mine = (await self._server.ask(EXECUTED))[0]["at"]
        async with self._changing:
            await self._replicate(Other(place, position), mine)
        await self._reach(position)

    async def _hand_over(self) -> None:
        async with self._changing:
            self._leads = False
        await super()._hand_over()

    # ---- standby ----

    async def _follow(self, primary: str) -> None:
        self._server.mark(BEHIND)
        self._server.mark(CLOSED, on=False)
        self._stands_by, self._leads, self._follows, self._mended = True, False, False, False
        with suppress(TimeoutError):  # Tried again by `_mind_source`.
            async with asyncio.timeout(CATCH_UP_S):
                while True:
                    await self._follow_promoted()
                    if self._follows:
                        return
                    await asyncio.sleep(POLL_S)

    async def _follow_promoted(self) -> None:
        """If the primary is ready for that."""
        with suppress(Unavailable):
            mine = (await self._server.ask(EXECUTED))[0]["at"]
            primary = await self._promoted_primary()
            async with self._changing:
                if primary is not None and self._stands_by:
                    await self._replicate(primary, mine)
                    self._follows, self.trouble = True, ""

    async def _replicate(self, other: Other, mine: str) -> None:
        """`mine`: what this server has."""
        if gtids.lacks(other.has, mine):
            detail = f"{mine}, and {other.place} has {other.has}"
            self._give_up_data("it has something that the primary never had", detail)
            raise StorageError(self.trouble, directory=self._server.data)
        status = await self._replica()
        if status and self._server.uses_source(status, other.place):
            # What was received from there, and is not applied yet, may be the only copy.
            await self._server.ask("START REPLICA")
        else:
            await self._replicate_anew(other.place)

    async def _replicate_anew(self, place: str) -> None:
        """What was received, and is not applied yet, is forgotten."""
        await self._server.ask(
            "STOP REPLICA",
            f"CHANGE REPLICATION SOURCE TO {self._server.source_options(place)}, "
            "GET_SOURCE_PUBLIC_KEY = 1, "
            "SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 0, "
            "SOURCE_HEARTBEAT_PERIOD = 2",
            "START REPLICA",
        )

    async def _position(self, place: str) -> str | None:
        with suppress(CoordError, TimeoutError):
            async with asyncio.timeout(CATCH_UP_S):
                status = await self._replica(place)
                # Asked last: what was received may have been applied meanwhile.
                done = await self._server.ask(EXECUTED, place=place)
                received = status["Retrieved_Gtid_Set"] if status else ""
                return ",".join(filter(None, (done[0]["at"], received)))
        return None

    async def _reach(self, position: str) -> None:
        """Waits until so much has been applied."""
        if position:
            wait = f"SELECT WAIT_FOR_EXECUTED_GTID_SET({quoted(position)}, {CATCH_UP_S}) AS late"
            if (await self._server.ask(wait))[0]["late"]:
                raise Unavailable(f"this server did not get to {position} in {CATCH_UP_S} s")

    async def _replica(self, place: str = "") -> Row | None:
        status = await self._server.ask("SHOW REPLICA STATUS", place=place)
        return status[0] if status else None

    async def _mind_replication(self) -> None:
        if self._server.settings.copies == Copies.STRICT:
            async with self._changing:
                if self._leads:
                    await self._mind_standbys()
        if self._stands_by:
            await self._mind_source()

    async def _mind_source(self) -> None:
        status = await self._replica()
        if not status or not self._follows:
            await self._follow_promoted()
        elif PURGED in status["Last_IO_Error"]:
            self._give_up_data("the primary has no longer what it lacks", status["Last_IO_Error"])
        elif status["Last_SQL_Errno"] and status["Replica_IO_Running"] == "Yes":
            await self._mend(status)

    async def _mend(self, status: Row) -> None:
        """What was received cannot be applied. The primary is there to be asked again."""
        if self._mended:
            self._give_up_data("it cannot apply what the primary did", status["Last_SQL_Error"])
            return
        log.warning("fetching again what cannot be applied: %s", status["Last_SQL_Error"])
        self._mended = True
        async with self._changing:
            if self._stands_by:
                await self._replicate_anew(_source(status))


def _source(status: Row) -> str:
    host, port = status["Source_Host"], status["Source_Port"]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
