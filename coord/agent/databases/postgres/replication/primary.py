"""Runs a primary for one term: synchronous standbys, the lineage record, slots and status."""

import asyncio
import logging
import signal
from collections.abc import Set
from contextlib import suppress
from functools import partial
from typing import Final

from coord.agent.databases.lineage.group_record import GroupState, nearby, nosync, outline
from coord.agent.databases.postgres.archive.foreign import foreign_timeline
from coord.agent.databases.postgres.config.binaries import data_version
from coord.agent.databases.postgres.config.parameters import SLOT_SYNC_VERSION
from coord.agent.databases.postgres.monitor import Context, Monitor
from coord.agent.databases.postgres.replication import eligibility, external, slots, verify
from coord.agent.databases.postgres.replication.commit_waits import (
    END_OF_RECORD,
    PostgresCancellations,
    read_waits,
)
from coord.agent.databases.postgres.replication.held_rows import HeldRows
from coord.agent.databases.postgres.replication.subscriptions import Subscriptions
from coord.agent.databases.postgres.server import roles
from coord.agent.databases.postgres.server.local import NO_STANDBY, slot_of
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import ServerState, read_state
from coord.agent.databases.postgres.synchronous.quorum import QuorumStandbys
from coord.agent.databases.postgres.synchronous.standby_delays import StandbyDelays
from coord.agent.databases.postgres.synchronous.sync_choice import SyncChoice
from coord.agent.databases.postgres.synchronous.sync_standbys import (
    SetPromotable,
    SyncStandbys,
    WaitFor,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.stalls import STANDBY_STALLED, StallTimer
from coord.agent.databases.settings import (
    AWAITED_STANDBY_MISSING,
    NO_SYNCHRONOUS_STANDBY,
    SynchronousMode,
    SynchronousRegions,
)
from coord.agent.databases.signs import Pace, Sign
from coord.agent.databases.storage.flags import Flag
from coord.agent.drivers.base import RoleContext
from coord.core.replication import Replication, ReplicationState, SyncMode
from coord.core.warnings import Code, ReplicationCode, StatusWarning
from coord.errors import ConfigError, CoordError, Unavailable
from coord.interfaces import NodeMs
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

SLOTS_CYCLE_S: Final = 1.0
SUBSCRIPTIONS_CYCLE_S: Final = 1.0
HELD_ROWS_CYCLE_S: Final = 5.0
ARCHIVE_CYCLE_S: Final = 10.0
FAST_CYCLE_S: Final = 0.05
FAST_MS: Final = 10_000
"""For this long after the start, cycles are short while commits wait for a missing standby."""
RELEASE_S: Final = 2.0
"""The limit for one attempt to do without a silent standby in a shutdown."""
WAL_PAGE: Final = 8192
STANDBYS: Final = """
SELECT application_name, (flush_lsn - '0/0')::bigint, sync_state
FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid
WHERE slot_name = application_name AND state = 'streaming' AND flush_lsn IS NOT NULL"""
"""Leaves out `nosync` standbys, whose name differs from their slot's."""
LISTED_SENDERS: Final = """
SELECT application_name FROM pg_stat_replication
WHERE sync_priority > 0 AND state IN ('catchup', 'streaming', 'stopping')"""
"""The WAL senders that found their name in the list when they last read it."""
PAUSED: Final = "(paused)"
"""No member can have this name, so a list with it holds back all commits."""
WAKE_COMMITS: Final = """
SELECT pg_logical_emit_message(true, 'coord', '') FROM pg_stat_activity
WHERE wait_event = 'SyncRep' LIMIT 1"""
"""PostgreSQL releases waiting commits only when a standby reports progress. Without new WAL, those
that waited for a lost standby would wait until the next periodic report."""


class PrimaryMonitor(Monitor):
    def __init__(self, context: Context, role_context: RoleContext) -> None:
        super().__init__(context.signs)
        self.term = role_context.term
        self._slot = role_context.slot
        self._context = context
        self._server = context.server
        self._synchronous_mode = context.server.settings.synchronous_mode
        count = context.server.settings.synchronous_count
        self._choice = SyncChoice(count) if count else None
        self._sync = SyncStandbys(context.identity.id, self._synchronous_mode, self._choice)
        """The promotable standbys, and those that commits wait for. With `synchronous_quorum`,
        `claim` replaces it by a QuorumStandbys if the nodes can record lineage."""
        self._pace = Pace(context.signs, Sign.WORK)
        """That of `_cycle`. All times in `_sync` and `_choice` are on its clock."""
        self._slots_pace = Pace(context.signs)
        self.session = SqlSession(context.server)
        self._sessions.append(self.session)
        self._settings = verify.SettingsReader(context.server, self.session)
        self._delays = StandbyDelays(self.session)
        self._accepts_writes = False
        """Set by the first `start`, and never cleared. Before that, settings are applied without
        pausing commits, and without noting which standbys the old settings left out."""
        self._has_standby_defaults = False
        """The files were last written before the promotion, which needs those defaults."""
        self._held_rows = HeldRows(context.server, self.session)
        self._subscriptions = Subscriptions(context.server, self.session, context.clock)
        self._stalls = StallTimer()
        self._stalled = False
        """At the last cycle, a commit had waited too long for a standby, according to `_stalls`."""
        self._fast_until_ms = NodeMs(0)
        """FAST_MS after the last `start`."""
        self._members: list[str] = []
        """The other members, as the nodes last listed them. Empty until they first have."""
        self._nearby: set[str] = set()
        """Those that `synchronous_regions` keeps from confirming commits."""
        self._nosync: set[str] = set()
        """With `on`: those that report `nosync`. Their WAL senders do not show it if their own mode
        is "off", or until a delayed one has replayed its WAL and connects again."""
        self._live: set[str] = set()
        """Those that had a session then."""
        self._probed: set[str] = set()
        """The members without a session for which `_probe_lost` has written WAL."""
        self._senders: dict[int, str] = {}
        """The slot of each WAL sender that has one, by process id, as last read."""
        self._is_demoted = False
        """The server is about to stop, and another member will take over."""
        self._warnings: dict[Code, str] = {}
        """The last text for each code; empty if that warning does not apply."""
        self._roles_due = True
        """The agents' database roles have not been updated by this monitor yet. Once is enough,
        because changed settings come with a new agent."""
        self._cancellations: asyncio.Task[None] | None = None
        """The task that looks for cancelled commits; None with `off`. It is cancelled before a
        shutdown, whose ended commits it would mistake for those."""

    @property
    def failover_quorum(self) -> int:
        return self._sync.slack + 1

    @property
    def is_replaceable(self) -> bool:
        """The warnings name what a failover endangers, such as commits that wait for no standby."""
        if self._synchronous_mode == SynchronousMode.STRICT and len(self._members) < 2:
            return False
        harmless = ReplicationCode.VACUUM_HELD_BACK
        endangers = any(text for code, text in self._warnings.items() if code is not harmless)
        return self._sync.protects_commits and not endangers

    async def claim(
        self,
        group_state: GroupState,
        data: str,
        own: History,
        *,
        runs: bool = False,
        complete: Set[str] = frozenset(),
    ) -> None:
        """Records this copy as the primary's. `runs`: it already accepts writes. `complete`: the
        members that have all that it has."""
        context, settings = self._context, self._server.settings
        if settings.synchronous_quorum:
            count = settings.synchronous_quorum
            self._sync = QuorumStandbys(context.identity.id, self._synchronous_mode, count=count)
        if settings.synchronous_regions is SynchronousRegions.OTHER:
            await self._read_members()
        replaces = group_state.data if group_state.data != data else ""
        sync, before = self._sync, () if replaces else group_state.promotable
        before = (*before[:1], *(one for one in before[1:] if one not in self._nearby))
        promotable = sync.inherit(self._cycle_ms(), before, group_state.record.slack, complete)
        await context.lineage.open(
            self._slot,
            self.term,
            data,
            own,
            group_state,
            promotable=promotable,
            replaces=replaces,
            slack=sync.slack,
        )
        sync.begin(promotable, runs=runs)
        self._log_promotable()

    def _cycle_ms(self) -> NodeMs:
        return self._pace.without_rests(self._context.clock.node_ms())

    def _member_of(self, slot: str) -> str:
        """For a name that is no member's, that name."""
        known = (*self._members, *self._sync.promotable, *self._sync.awaited)
        return next((one for one in known if slot_of(one) == slot), slot)

    @property
    def _awaited(self) -> WaitFor:
        return WaitFor(self._sync.awaited, self._sync.awaited_slack)

    async def write_settings(self, awaited: WaitFor | None = None) -> None:
        awaited = awaited or self._awaited
        server = self._server
        options = {}
        if server.marked(Flag.RECOVERY):  # Archive recovery does not start without a command.
            configured = server.configuration.configured().get("restore_command")
            options["restore_command"] = configured or "false"
        if (data_version(server.data) or 0) >= SLOT_SYNC_VERSION:
            # The consumer of a failover slot must not get ahead of a possible successor.
            successors = sorted({*awaited.members, *self._sync.promotable[1:]} - {PAUSED})
            names = ",".join(map(slot_of, successors))
            options["synchronized_standby_slots"] = names

        def write() -> None:
            server.runtime_options = options
            server.configure_primary(awaited.members, awaited.slack)

        await self._context.write(write)

    async def apply_settings(self, awaited: WaitFor | None = None) -> None:
        """Raises ConfigError if the server ignores them, and Unavailable if someone has changed
        them again meanwhile."""
        awaited = awaited or self._awaited
        await self._pause_commits(awaited)
        await self._apply(awaited)

    async def _pause_commits(self, awaited: WaitFor) -> None:
        """Takes every WAL sender off the list first, if `must_pause`. Goes by what the server has,
        which the previous agent or a step that failed may have changed."""
        if not self._accepts_writes:
            return
        current = await self._read_settings()
        new = set(map(slot_of, awaited.members)), awaited.slack
        if not current.awaited or (current.awaited, current.slack) == new:
            return
        listed = current.awaited - {slot_of(PAUSED), NO_STANDBY}
        senders = {*map(self._member_of, listed), *await self._read_senders()}
        if not self._sync.must_pause(senders, len(listed) - current.slack, awaited):
            return
        await self._apply(WaitFor((PAUSED,)))
        for delay in verify.RELOAD_DELAYS_S:
            await asyncio.sleep(delay)
            if not (late := await self._read_senders()):
                return
        raise Unavailable(f"the WAL sender for {late[0]} does not reload its configuration")

    async def _read_senders(self) -> list[str]:
        return [self._member_of(name) for (name,) in await self.session.query(LISTED_SENDERS)]

    async def _apply(self, awaited: WaitFor) -> None:
        await self.write_settings(awaited)
        fingerprint = self._server.configuration.fingerprint()
        # Writes nothing, unless a change came between the write and the fingerprint.
        await self._write_and_reload(awaited)
        mismatch = await self._settings.await_reload(
            awaited.members, fingerprint, awaited.slack, promotes=not self._accepts_writes
        )
        self.problem = mismatch and (
            f"the server ignores the agent's settings: {mismatch}. Remove that setting, or fix "
            f"the errors in: SELECT * FROM pg_file_settings"
        )
        if mismatch:
            raise ConfigError(self.problem)

    async def _write_and_reload(self, awaited: WaitFor | None = None) -> None:
        await self.write_settings(awaited)
        if self._accepts_writes:  # The reload ends an override that nobody may have seen yet.
            await self._read_settings()
        await self._server.reload()

    async def _read_settings(self) -> verify.EffectiveSettings:
        """Also notes the standbys that commits do not wait for."""
        sync, settings = self._sync, await self._settings.read()
        if settings.awaited != {slot_of(PAUSED)}:
            sync.observe(set(map(self._member_of, settings.awaited)), settings.slack)
        return settings

    async def start(self, *, promoted: bool = False) -> None:
        """Starts monitoring. Call it once the server accepts writes."""
        self._accepts_writes, self._is_demoted = True, False
        self._has_standby_defaults |= promoted
        await self._check_commit_defaults()
        self._report(state := await read_state(self.session))
        self._report_commits([name for name, *_ in await self.session.query(STANDBYS)])
        self._fast_until_ms = self._context.clock.node_ms() + scaled(FAST_MS)
        self._repeat("manage synchronous standbys", self._cycle, self._pace)
        self._repeat("maintain replication slots", self._maintain_slots, None)
        self._repeat("release the rows that lost standbys hold", self._release_rows)
        self._repeat("maintain the agents' roles", self._maintain_roles)
        self._tasks.append(asyncio.create_task(self._check_archive(state.timeline)))
        if self._synchronous_mode != SynchronousMode.OFF:
            cancellations = PostgresCancellations(self._context)
            self._cancellations = asyncio.create_task(cancellations.run(self._signs))
            self._tasks.append(self._cancellations)
            self._repeat("make subscriptions wait", self._maintain_subscriptions, Sign.WORK)
        if self._choice:
            measure = partial(self._measure, self._choice)
            self._repeat("measure the standbys' delays", measure, Sign.WORK)
        if promoted:  # pg_rewind reads the new timeline from pg_control.
            self._tasks.append(asyncio.create_task(self.checkpoint()))

    def expect_shutdown(self) -> None:
        """That ends the waiting commits too, but reports no success."""
        self._is_demoted = True
        if self._cancellations:
            self._cancellations.cancel()

    async def note_senders(self) -> None:
        """For `needed_senders`. No query is possible during a shutdown."""
        with suppress(CoordError):
            self._set_senders(await slots.read_slots(self.session))

    def _set_senders(self, found: dict[str, slots.ReplicationSlot]) -> None:
        self._senders = {slot.pid: name for name, slot in found.items() if slot.pid}

    @property
    def member_senders(self) -> set[int]:
        """The process ids of the members' WAL senders, as last read."""
        return {pid for pid, slot in self._senders.items() if slots.MEMBER_SLOT.fullmatch(slot)}

    async def needed_senders(self, silent: Set[int]) -> set[int]:
        """Those of these WAL senders that a shutdown must wait for, because their standby may
        become the successor. Every other member gets the rest of the WAL from that."""
        members = {pid: self._member_of(self._senders.get(pid, "")) for pid in silent}
        needed = set(members.values()) & set(self._sync.promotable)
        if needed and self._is_demoted:
            with suppress(CoordError, TimeoutError):
                async with asyncio.timeout(scaled(RELEASE_S)):
                    needed -= await self._release(needed)
        return {pid for pid, member in members.items() if member in needed}

    async def _release(self, silent: set[str]) -> set[str]:
        """Returns those of these promotable standbys that need not get the last WAL. They are taken
        off the list first, except with a quorum, whose successor fetches what it lacks."""
        context, sync = self._context, self._sync
        members = await context.group_record.client.members(context.identity.group)
        released = silent - {one.member for one in members if one.switchover_target}
        others = [
            one.address
            for one in members
            if one.member in sync.promotable[1:]
            and one.member not in silent
            and one.state == "live"
            and not (one.nofailover or one.drained or one.health == "failed")
        ]
        if not released or not await eligibility.any_has_checkpoint(context, others):
            return set()
        self.stop()  # A cycle must not change the list meanwhile.
        while not sync.slack and released & set(sync.promotable):
            sync.tried(step := sync.without(released))
            await self._set_promotable(step)
        return released

    async def _check_archive(self, timeline: int) -> None:
        with suppress(CoordError, OSError):
            while text := await asyncio.to_thread(
                foreign_timeline, self._server.settings, timeline
            ):
                self._warn(ReplicationCode.WAL_ARCHIVE_FOREIGN, text)
                await asyncio.sleep(ARCHIVE_CYCLE_S)
        self._warn(ReplicationCode.WAL_ARCHIVE_FOREIGN, "")

    async def checkpoint(self) -> None:
        session = SqlSession(self._server)
        with suppress(CoordError):
            await session.query("CHECKPOINT")
        session.close()

    async def _cycle(self) -> float | None:
        sync = self._sync
        names = {slot_of(one): one for one in (*self._members, *sync.promotable, *sync.awaited)}
        excluded = self._nearby | self._nosync
        names = {slot: one for slot, one in names.items() if one not in excluded}
        sync.bypassed(excluded.intersection(sync.awaited))
        if isinstance(sync, QuorumStandbys):
            sync.senders = set(senders := await self._read_senders())
            sync.bypassed([one for one in sync.senders if senders.count(one) > 1])
        found = [row for row in await self.session.query(STANDBYS) if row[0] in names]
        streaming = {names[name]: flushed for name, flushed, _ in found}
        # Read after the standbys: one that is admitted must have everything up to here.
        state = await read_state(self.session)
        if state.in_recovery:
            self.problem = "the primary's server is in recovery"
            self._context.restart(self.problem)
            return None
        self._report(state)
        # "potential": another connection with a listed name acknowledges in its place.
        sync.bypassed([names[name] for name, _, mode in found if mode == "potential"])
        connected = [name for name, _, _ in found]
        waits = await read_waits(self.session)
        self._stalled = self._stalls.update(self._context.clock.node_ms(), waits)
        self._report_commits(connected)  # The next steps may have to wait for the coordinator.
        await self._verify()
        awaited = self._awaited
        try:
            await self._update_without_leaving(state.applied_lsn, streaming)
        except ConfigError as error:
            self._warn(ReplicationCode.SYNC_SETTINGS_OVERRIDDEN, error.message)
            settings = await self._settings.read()
            if self._synchronous_mode == SynchronousMode.STRICT and not settings.awaited:
                self._context.restart("commits wait for no standby")
                self._server.signal(signal.SIGQUIT)
            raise
        self._warn(ReplicationCode.SYNC_SETTINGS_OVERRIDDEN, "")
        if waits or self._awaited != awaited:
            await self._server.query(WAKE_COMMITS)
        blocked = self._report_commits(connected)
        await self._check_commit_defaults()
        await self._record(state, streaming)
        is_settled = sync.is_settled(state.applied_lsn, streaming)
        if waits or not (is_settled and self._context.lineage.is_recorded):
            self._signs.note(Sign.WORK)
        missing = blocked or not streaming.keys() >= set(sync.awaited)
        fast = missing and self._context.clock.node_ms() < self._fast_until_ms
        return FAST_CYCLE_S if fast else None

    async def _check_commit_defaults(self) -> None:
        remaining = await verify.check_commit_defaults(self._server)
        self._warn(ReplicationCode.WEAK_COMMIT_DEFAULT, remaining)

    def _report_commits(self, connected: list[str]) -> bool:
        """Returns whether commits wait without a limit. They wait for every awaited standby, and
        a lost one stays on that list if it is the last under `strict`, or if no node answers."""
        present = [slot_of(one) in connected for one in self._sync.awaited]
        reason = ""
        replaces_lost = self._choice or isinstance(self._sync, QuorumStandbys)
        available = bool(connected) if replaces_lost else any(present)
        if self._synchronous_mode == SynchronousMode.STRICT and not available:
            reason = NO_SYNCHRONOUS_STANDBY
        elif (
            self._context.group_record.failsafe.offline
            and present.count(False) > self._sync.awaited_slack
        ):
            reason = AWAITED_STANDBY_MISSING
        elif self._stalled:
            reason = STANDBY_STALLED
        self._context.set_not_serving(reason)
        return bool(reason)

    async def _verify(self) -> None:
        sync, settings = self._sync, await self._read_settings()
        mismatch = settings.primary_mismatch(
            self._synchronous_mode, sync.awaited, sync.awaited_slack
        )
        if problem := mismatch or verify.pending_override(self._server):
            if sync.applied:
                log.warning("%s; restoring the agent's setting", problem)
            sync.applied = False
        if problem or self._has_standby_defaults:
            # At once, because the next step may have to wait for the coordinator.
            with suppress(CoordError, OSError):
                await self._pause_commits(self._awaited)
                await self._write_and_reload()
                self._has_standby_defaults = False

    async def _update_without_leaving(self, position: int, streaming: dict[str, int]) -> None:
        """A standby that is about to restart counts as lost while it still confirms commits."""
        leaving = self._context.group_record.leaving
        member = leaving.member
        needed = leaving.needs_standby and streaming.keys() <= {member}
        await self._update_lists(position, streaming, () if needed else (member,))
        if needed or member not in self._sync.awaited:
            leaving.released = member

    async def _update_lists(
        self, position: int, streaming: dict[str, int], leaving: tuple[str, ...]
    ) -> None:
        sync, now, failsafe = self._sync, self._cycle_ms(), self._context.group_record.failsafe
        while step := sync.next(now, position, streaming, frozen=failsafe.offline, leaving=leaving):
            self._signs.note(Sign.WORK)
            if isinstance(step, SetPromotable) and failsafe.offline:
                return  # The list is frozen, and commits keep waiting for all of it.
            drops = isinstance(step, SetPromotable) and sync.drops_complete_standby(step)
            if drops and not await self._context.volumes.may_drop_standby():
                return
            sync.tried(step)
            match step:
                case SetPromotable():
                    await self._set_promotable(step)
                    if (
                        self._synchronous_mode == SynchronousMode.OFF
                        and self._server.runtime_options
                    ):
                        sync.applied = False  # synchronized_standby_slots follows this list.
                case WaitFor(members):
                    await self.apply_settings(step)
                    sync.done(step)
                    quorum = f"any {len(members) - step.slack} of " if step.slack else ""
                    log.info("synchronous standbys: %s%s", quorum, ", ".join(members) or "none")
                    now = self._cycle_ms()

    async def _set_promotable(self, step: SetPromotable) -> None:
        await self._context.lineage.refresh(promotable=step.members, slack=step.slack)
        self._sync.done(step)
        self._log_promotable()

    async def _record(self, state: ServerState, streaming: dict[str, int]) -> None:
        flushed = sorted(streaming.get(one, 0) for one in self._sync.awaited)
        confirmed = min([state.applied_lsn, *flushed[self._sync.awaited_slack :]])
        # A flush that ends with a page may end inside a record, which recovery would discard.
        complete = state.history_at(confirmed) if confirmed % WAL_PAGE else None
        await self._context.lineage.refresh(state.applied, complete)

    async def _measure(self, choice: SyncChoice) -> None:
        delays = await self._delays.measure()
        sample = {one: delays[slot_of(one)] for one in self._members if slot_of(one) in delays}
        if len(sample) > 1:
            choice.add_sample(self._cycle_ms(), sample)

    async def _read_members(self) -> None:
        me = self._context.identity
        members = await self._context.group_record.client.members(me.group)
        self._signs.observe("members", outline(members))
        self._members = [one.member for one in members if one.member != me.id]
        self._live = {one.member for one in members if one.state == "live"}
        if self._server.settings.synchronous_regions is SynchronousRegions.OTHER:
            self._nearby = nearby(members, me.id)
        if self._choice:
            self._choice.set_members(members)
        if self._synchronous_mode == SynchronousMode.ON:
            self._nosync = nosync(members, self._nosync)

    async def _maintain_slots(self) -> float:
        """Asks the nodes also at rest, because nothing else shows that a member is lost or new."""
        if self._context.group_record.failsafe.offline:
            return SLOTS_CYCLE_S
        await self._read_members()
        await self._probe_lost()
        if not self._slots_pace.is_due():
            return SLOTS_CYCLE_S
        found = await slots.maintain_member_slots(self.session, self._members, standby=False)
        self._set_senders(found)
        version = data_version(self._server.data) or 0
        self._warn(
            ReplicationCode.LOGICAL_SLOTS_AT_RISK, slots.logical_slot_warning(found, version)
        )
        self._warn(ReplicationCode.PHYSICAL_SLOTS_AT_RISK, external.physical_slot_warning(found))
        return SLOTS_CYCLE_S

    async def _maintain_subscriptions(self) -> float:
        self._warn(ReplicationCode.SUBSCRIPTIONS_AT_RISK, await self._subscriptions.maintain())
        return FAST_CYCLE_S if self._subscriptions.is_due else SUBSCRIPTIONS_CYCLE_S

    async def _probe_lost(self) -> None:
        """Writes WAL once when an awaited member has lost its session, but not its connection. A
        standby counts as stalled only while it lacks some, and the next commit would have to wait
        for that. One whose agent alone is down confirms it. A stopped standby must cause none,
        because pg_upgrade refuses a logical slot with unread changes."""
        awaited = set(self._sync.awaited)
        self._probed &= {*self._members, *awaited} - self._live
        if lost := awaited - self._live - self._probed:
            await self.note_senders()
            lost &= set(map(self._member_of, self._senders.values()))
        if lost:
            await self._server.query(END_OF_RECORD)
            self._probed |= lost

    async def _release_rows(self) -> float:
        holds = await self._held_rows.release(self._context.clock.node_ms())
        names = ", ".join(sorted(self._member_of(one.slot) for one in holds))
        rows = "rows" if any(one.xmin for one in holds) else "catalog rows"
        self._warn(
            ReplicationCode.VACUUM_HELD_BACK,
            names and f"VACUUM keeps old {rows} for {names}: bring it back, or remove the member",
        )
        return HELD_ROWS_CYCLE_S

    async def _maintain_roles(self) -> None:
        if self._roles_due:
            await roles.maintain(self._server)
            self._roles_due = False

    def _report(self, state: ServerState) -> None:
        self.progress = state.applied_lsn
        waits = self._sync.awaited or self._synchronous_mode == SynchronousMode.STRICT
        self.replication = Replication(
            state=ReplicationState.PRIMARY,
            sync=SyncMode.SYNC if waits and not self.problem else SyncMode.ASYNC,
            timeline=state.timeline,
            detail="; ".join(filter(None, self._warnings.values())),
        )

    @property
    def warnings(self) -> list[StatusWarning]:
        return [code(text) for code, text in self._warnings.items() if text]

    def _warn(self, code: Code, warning: str) -> None:
        if warning and warning != self._warnings.get(code):
            log.warning("%s", warning)
        self._warnings[code] = warning

    def _log_promotable(self) -> None:
        log.info(
            "promotable standbys: %s",
            ", ".join(self._sync.promotable[1:]) or "none",
        )
