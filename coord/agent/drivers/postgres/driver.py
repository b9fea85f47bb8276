"""PostgreSQL as a member: one primary, and standbys that stream from it.

The agent starts every server, and no server starts itself. One that ran as a standby comes back as
one, and is promoted while it runs. One that ran as primary may go on where it was only as long as
nobody else was primary since; else it is rewound to the new primary's history, or cloned from it.
Once its agent's lease is over, a server is dead (see guardian.py): there is no moment in which two
accept writes.

A server outlives its agent. The next one finds what it must know where the last one left it: with
the coordinator (who may follow), and in the server's settings (whom it follows).

The first primary of a new group makes the database. What it is called (PostgreSQL's system
identifier) is kept by the coordinator from then on, so that no other one gets in by mistake.

Which standbys may follow when no commit must be lost: see sync_standbys.py.
"""

import asyncio
import logging
import signal
from contextlib import suppress
from typing import Final

from coord.agent.actions import Turn
from coord.agent.drivers.database import FULL, Copies, Sole, mind_the_disk
from coord.agent.drivers.postgres.clone import Cloner
from coord.agent.drivers.postgres.server import CLONE, FIRST, PID_FILE, REWIND, Server, slot_of
from coord.agent.drivers.postgres.settings import Postgres
from coord.agent.drivers.postgres.sync_standbys import Ledger, NameHeirs, WaitFor
from coord.agent.drivers.postgres.timeline import Control, diverged, lsn
from coord.agent.drivers.sync_state import Left, SyncState
from coord.agent.processes import Processes
from coord.agent.roles import HookRole, Station
from coord.agent.settings import Identity
from coord.errors import CoordError, StorageError, Unavailable
from coord.ports import Clock

log = logging.getLogger("coord.agent")

KEEP_S: Final = 0.5
"""Between looks at the server."""
LOOK_S: Final = 10.0
"""For one look: a server that takes longer hangs, which its check notices."""
TELL_S: Final = 60.0
POLL_S: Final = 0.2
FOLLOW_MS: Final = 3000
"""A standby that has not found its way to the primary after this time finds out why."""
MEMBERS_MS: Final = 2000
"""Between looks at who the group's members are."""

COPY: Final = "SELECT pg_is_in_recovery()"
WHERE: Final = """
SELECT pg_is_in_recovery(), (CASE WHEN pg_is_in_recovery()
    THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    ELSE pg_current_wal_flush_lsn() END)::text"""
TIMELINE: Final = """
SELECT max(left(name, 8)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'"""
HISTORY: Final = """
WITH now AS (SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) AS line)
SELECT line, coalesce(pg_read_file('pg_wal/' || line || '.history', 0, 1000000, true), ''),
    (SELECT min(right(name, 16)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$')
    <= right(pg_walfile_name(%s::pg_lsn), 16)
FROM now"""
STREAMING: Final = """
SELECT application_name, flush_lsn::text FROM pg_stat_replication
WHERE state = 'streaming' AND flush_lsn IS NOT NULL"""
STIR: Final = """
SELECT pg_logical_emit_message(true, 'coord', '') FROM pg_stat_activity
WHERE wait_event = 'SyncRep' LIMIT 1"""
"""Commits that wait are looked at only when a standby says that it has something new. Those that a
lost one has held up would go on waiting, for 5 s as a rule, if nobody else wrote anything."""
SLOTS: Final = """
SELECT slot_name, active, restart_lsn IS NOT NULL FROM pg_replication_slots
WHERE slot_name ~ '^coord_'"""


class PostgresRole:
    """See `roles.Role`. Must be made in a running event loop."""

    turns = frozenset(Turn)
    prepares = True

    def __init__(
        self,
        identity: Identity,
        settings: Postgres,
        hooks: HookRole,
        processes: Processes,
        clock: Clock,
    ) -> None:
        """`hooks` are told of the role, too, after the server: of an address that moves along."""
        self.trouble = ""
        self._group = identity.group
        self._me = identity.id
        self._clock = clock
        self._hooks = hooks
        self._server = Server(settings, identity.id, processes)
        self._cloner = Cloner(self._server, identity.id, processes)
        self._sole = Sole(settings.data, PID_FILE)
        self._sync_state = SyncState(identity, clock)
        self._claiming = asyncio.Lock()
        self._ledger = Ledger(identity.id, settings.copies)
        self._data = ""
        self._slot, self._term = 0, 0
        """What this member has named its heirs under; 0: it is a standby."""
        self._resumed: Station | None = None
        """Where the server stood when this agent began, until that has been looked into."""
        self._progress: int | None = None
        self._primary = ""
        """Where the server that this one follows is."""
        self._astray_ms: int | None = None
        """Since when it does not stream from there."""
        self._others: dict[str, str] = {}
        """Replication slot -> member."""
        self._listed_ms: int | None = None
        self._keeping: asyncio.Task[None] | None = None
        self._checkpointing: asyncio.Task[None] | None = None

    # ---- before the server starts ----

    async def prepare(self, station: Station) -> None:
        self._sole.begin()
        self._begin_to_keep()
        self._astray_ms, self._resumed = None, None
        await self._server.hang_up()
        left = await self._sync_state.look()
        if left.data:
            await self._cloner.finish_creation(left.data)
        control = self._server.control()
        if control and left.data and control.data != left.data:
            self.trouble = (
                f"{self._server.data} is another database's: its system identifier is "
                f"{control.data}, the one of group {self._group} is {left.data}. Move it away, and "
                f"this member will be cloned from the primary"
            )
            raise StorageError(self.trouble, directory=self._server.data)
        if station.term:
            await self._prepare_primary(station, control, left)
        else:
            self._term = 0
            await self._prepare_copy(control, left)

    async def _prepare_primary(self, station: Station, control: Control | None, left: Left) -> None:
        if control is None:
            if left.data:
                self.trouble = "it has no data, and its group has"
                raise Unavailable(
                    f"{self._server.data} is empty, but group {self._group} has a database: only a "
                    f"member with a copy can be primary. If all copies are lost, delete the group "
                    f"and create it again"
                )
            log.info("making a new database in %s", self._server.data)
            control = await self._cloner.create()
            await self._claim(station, control.data)
            await self._cloner.finish_creation(control.data)
        elif self._server.is_copy:
            self._server.follow("")  # It is promoted when it runs.
            return
        else:
            await self._claim(station, control.data)
        self._server.lead(self._ledger.awaited)

    async def _prepare_copy(self, control: Control | None, left: Left) -> None:
        server = self._server
        anew = control is None or server.marked(CLONE)
        if anew and left.data:
            self.trouble = "it has no data yet"
        primary = ""
        if anew or not server.is_copy or server.marked(REWIND):
            primary = await self._other_primary()
            log.info("%s the data of %s", "cloning" if anew else "rewinding to", primary)
            await (self._cloner.clone(primary) if anew else self._cloner.rewind(primary))
            server.mark(FIRST, on=False)
        server.follow(primary)
        self._primary = primary
        self.trouble = ""

    async def _other_primary(self) -> str:
        """Waits until another member's server takes writes, and returns where it is. If this member
        becomes primary first, it is called off."""
        told = ""
        while True:
            try:
                primary = await self._sync_state.client.primary(self._group)
                if primary is not None and primary.member != self._me:
                    self.trouble = self.trouble or f"it has not the data of {primary.member} yet"
                    found = await self._server.ask_other(primary.address, COPY)
                    if not found[0][0]:
                        return primary.address
            except CoordError as error:
                if error.message != told:
                    told = error.message
                    log.warning("waiting for a primary to copy from: %s", told)
            await asyncio.sleep(POLL_S)

    def resume(self, station: Station) -> None:
        self._resumed = station
        self._begin_to_keep()

    def _begin_to_keep(self) -> None:
        if self._keeping is None:
            self._keeping = asyncio.create_task(self._keep())

    async def _claim(self, station: Station, data: str, *, runs: bool = False) -> None:
        """Before this server takes writes under a new term: whoever was primary before is no heir
        of what comes now. `runs`: it takes them already, since before this agent."""
        async with self._claiming:
            if self._term == station.term:
                return
            left = await self._sync_state.look()
            heirs = self._ledger.inherit(self._clock.member_ms(), left.heirs)
            await self._sync_state.name(station.slot, station.term, data, heirs)
            self._ledger.begin(heirs, runs=runs)
            self._data, self._slot, self._term = data, station.slot, station.term

    def command(self, station: Station) -> tuple[str, ...]:
        return self._server.command()

    def will(self, station: Station) -> tuple[str, ...]:
        return self._hooks.will(station)

    async def progress(self) -> int | None:
        return self._progress

    # ---- while it runs ----

    async def tell(self, turn: Turn, station: Station) -> None:
        try:
            async with asyncio.timeout(TELL_S):
                if turn == Turn.PROMOTE:
                    await self._promote(station)
                elif turn == Turn.DEMOTE and self._must_end_as_it_is():
                    self._server.signal(signal.SIGQUIT)
                elif turn == Turn.DEMOTE:
                    # While customers are still served: the server's end is a checkpoint, too, and
                    # takes only as long as there is something left to write.
                    await self._checkpoint()
                elif station.primary:  # Else nobody knows better than to follow as before.
                    others = station.primary != station.member
                    self._primary = station.primary_address if others else ""
                    self._server.follow(self._primary)
                    await self._server.reload()
        except TimeoutError:
            raise Unavailable(f"the server did not do it within {TELL_S:g} s") from None
        if turn in self._hooks.turns:
            await self._hooks.tell(turn, station)

    def _must_end_as_it_is(self) -> bool:
        """Without room there is no checkpoint, and so no orderly end. Where commits wait for the
        heirs, those have all that counts."""
        return self.trouble.startswith(FULL) and self._server.settings.copies != Copies.OFF

    async def _promote(self, station: Station) -> None:
        server, control = self._server, self._server.control()
        assert control is not None
        copy = (await server.ask(COPY))[0][0]
        # One that is no copy although nothing was claimed was promoted by the last agent.
        await self._claim(station, control.data, runs=not copy)
        if copy:
            server.lead(self._ledger.awaited)
            await server.reload()
            if not (await server.ask(f"SELECT pg_promote(true, {TELL_S:.0f})"))[0][0]:
                raise Unavailable("the server was not promoted; it said why in this log")
            # Others can be rewound to this server only once its new timeline is on its disk.
            self._checkpointing = asyncio.create_task(self._checkpoint())
        self.trouble = ""
        for mark in (REWIND, CLONE):
            server.mark(mark, on=False)  # Whatever these data are, they are the group's now.
        if server.marked(FIRST) and server.settings.first_sql:
            await server.ask(server.settings.first_sql.read_text())
            server.mark(FIRST, on=False)

    async def _checkpoint(self) -> None:
        with suppress(CoordError):
            place = f"{self._server.settings.host}:{self._server.settings.port}"
            await self._server.ask_other(place, "CHECKPOINT")

    async def _keep(self) -> None:
        """Looks after the server for as long as the agent runs."""
        while True:
            await asyncio.sleep(KEEP_S)
            self.trouble = mind_the_disk(self._server.data, self.trouble)
            if not self._server.marked(PID_FILE):
                continue
            try:
                async with asyncio.timeout(LOOK_S):
                    await self._look_after()
            except (CoordError, TimeoutError) as error:
                log.debug("the server was not looked after: %s", error)
            except Exception:
                log.exception("a defect in looking after the server")

    async def _look_after(self) -> None:
        server, now = self._server, self._clock.member_ms()
        copy, position = (await server.ask(WHERE))[0]
        if position is None:
            return
        self._progress = lsn(position)
        if self._listed_ms is None or now - self._listed_ms > MEMBERS_MS:
            await self._mind_slots(copy)
            self._listed_ms = now
        if self._resumed is not None:
            await self._take_up(self._resumed, copy)
            self._resumed = None
        if copy:
            await self._mind_the_way(now, position)
        elif self._term:
            await self._mind_copies()

    async def _take_up(self, station: Station, copy: bool) -> None:
        """Learns what the last agent knew of this server."""
        self._sole.resume()
        if copy:
            self._primary = self._primary or await self._server.followed()
        elif station.term and (control := self._server.control()) is not None:
            await self._claim(station, control.data, runs=True)

    async def _mind_slots(self, copy: bool) -> None:
        """Every server has a slot for every other member, so that they can follow it at once when
        it is promoted. Only on the primary do slots keep back what was not fetched yet."""
        members = await self._sync_state.client.members(self._group)
        self._others = {
            slot_of(one.member): one.member for one in members if one.member != self._me
        }
        missing = set(self._others)
        for name, active, holds in await self._server.ask(SLOTS):
            if not active and (name not in self._others or (copy and holds)):
                await self._server.ask("SELECT pg_drop_replication_slot(%s)", name)
            else:
                missing.discard(name)
        for name in sorted(missing):
            await self._server.ask("SELECT pg_create_physical_replication_slot(%s)", name)

    async def _mind_copies(self) -> None:
        """Whom commits wait for, and who may follow."""
        ledger, server, term = self._ledger, self._server, self._term
        found = await server.ask(STREAMING)
        if any(name not in self._others for name, _ in found):
            self._listed_ms = None  # A new member: the next look finds out who it is.
        streaming = {self._others[name]: lsn(at) for name, at in found if name in self._others}
        # Read last: what is admitted must have all up to here.
        position = lsn((await server.ask(WHERE))[0][1])
        while self._term == term:  # Else the server is a standby by now, and follows another.
            step = ledger.next(self._clock.member_ms(), position, streaming)
            if step is None:
                await server.ask(STIR)
                return
            ledger.tried(step)
            match step:
                case NameHeirs(heirs):
                    await self._sync_state.name(self._slot, term, self._data, heirs)
                    log.info("who may follow: %s", ", ".join(heirs[1:]) or "nobody")
                case WaitFor(members):
                    server.lead(members)
                    await server.reload()
                    log.info("commits wait for: %s", ", ".join(members) or "nobody")
            ledger.done(step)

    async def _mind_the_way(self, now: int, position: str) -> None:
        """A standby that cannot follow the primary is stopped, and copied again when it starts."""
        found = await self._server.ask("SELECT status FROM pg_stat_wal_receiver")
        if not self._primary or found == [("streaming",)]:
            self._astray_ms = None
            return
        if self._astray_ms is None:
            self._astray_ms = now
        if now - self._astray_ms < FOLLOW_MS:
            return
        self._astray_ms = now
        timeline = int((await self._server.ask(TIMELINE))[0][0], 16)
        answer = await self._server.ask_other(self._primary, HISTORY, position)
        of_primary, branches, kept = answer[0]
        if diverged(timeline, lsn(position), int(of_primary, 16), branches):
            what, why = REWIND, "it has gone beyond the point where the primary took over"
        elif not kept:
            what, why = CLONE, "the primary has no longer what it needs to catch up"
        else:
            return
        log.warning("this standby cannot follow %s: %s", self._primary, why)
        self.trouble = why
        self._server.mark(what)
        self._server.signal(signal.SIGINT)
