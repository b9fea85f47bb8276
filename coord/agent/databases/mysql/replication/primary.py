"""Runs a primary: verifies its settings, and records its position and promotable standbys.

The server never falls back to asynchronous replication by itself. With `on` the agent does that,
in an order that is safe if it is interrupted:

    last standby lost    record that none is promotable, THEN stop waiting
    first standby back   start waiting, THEN record it with the position that it must reach
"""

import asyncio
import logging
import signal
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.mysql.checks.probe import PEER_S
from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.events.scheduler import CYCLE_S as EVENTS_CYCLE_S
from coord.agent.databases.mysql.replication.commit_waits import MariadbCancellations
from coord.agent.databases.mysql.replication.context import Context, repeat
from coord.agent.databases.mysql.server.control import POLL_S, READ_TIMEOUT_S
from coord.agent.databases.mysql.server.state import ServerState
from coord.agent.databases.mysql.synchronous import ack_count
from coord.agent.databases.mysql.synchronous.large_transactions import LargeTransactions
from coord.agent.databases.mysql.synchronous.lost_acks import LostAcks
from coord.agent.databases.mysql.synchronous.promotable import Promotable, eligible
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.stalls import STANDBY_STALLED, StallTimer
from coord.agent.databases.settings import (
    AWAITED_STANDBY_MISSING,
    NO_SYNCHRONOUS_STANDBY,
    SynchronousMode,
)
from coord.agent.databases.signs import Pace, Sign
from coord.agent.databases.storage.flags import Flag
from coord.agent.drivers.base import RetryLater, RoleContext
from coord.core.replication import Replication, ReplicationState, SyncMode
from coord.core.state import UNKNOWN_HEIRS
from coord.errors import CoordError, Unavailable
from coord.interfaces import NodeMs
from coord.system.polling import pause
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

CYCLE_S: Final = 0.4
PROBE_S: Final = 0.2
"""How long a cycle waits for the standbys. A later answer counts in the next cycle."""
FIRST_STANDBY_MS: Final = 3000
"""For this long after a promotion, the first standby's connection is reported at once."""
DEMOTE_LOCK_S: Final = 10
DEMOTE_CATCH_UP_MS: Final = 2500


class PrimaryMonitor:
    """Monitors the primary for one term and one server process. Methods raise CoordError."""

    def __init__(self, context: Context, role_context: RoleContext) -> None:
        self._context = context
        self._control = context.control
        self._server = context.server
        self._synchronous_mode = context.settings.synchronous_mode
        self._role_context = role_context
        self._promotable: Promotable | None = None
        """Decides which standbys to list. None until this monitor has recorded the server as the
        primary, in `open` or, after a change of agent, in `_resume`."""
        self._acks: ack_count.AckCount | None = None
        """Set with `_promotable`, but only on MySQL with `synchronous_count`. None: one is
        enough."""
        self._recorded: tuple[str, ...] | None = None
        """The standbys in the coordinator's record. None while that is unknown: at first, and from
        the start of a change until it succeeds. With `on`, commits wait unless the list is known to
        be empty."""
        self._peers: dict[str, str] = {}
        """The other members' addresses, renewed while the nodes answer: after each cycle in which
        one was silent, and otherwise at `_peers_pace`."""
        self._peers_pace = Pace(context.signs)
        self._was_settled = False
        """Whether the last cycle left nothing to do."""
        self._answered_ms = NodeMs(0)
        """When `_watch_standbys` last found all of them unchanged."""
        self._probes: dict[str, asyncio.Task[ServerState | None]] = {}
        """Reads of standbys whose results are not used yet. There is at most one for each member,
        and a slow one continues into the next cycle."""
        self._unproven: dict[str, bool] = {}
        """`ServerState.unproven` in each standby's last answer."""
        self._stalls = StallTimer()
        self.large_transactions = LargeTransactions(context.control)
        self._lost_acks = LostAcks(context.address)
        self._confirmed = History()
        """What is known to be committed, or to be on a promotable standby. It only grows, and each
        cycle records it as what a successor must have."""
        self._confirming: asyncio.Task[str] | None = None
        """The latest `_confirm`. At most one runs at a time."""

    def replication(self) -> Replication:
        closed = self._server.marked(Flag.CLOSED)
        return Replication(
            state=ReplicationState.PRIMARY,
            sync=SyncMode.SYNC if self._waits() else SyncMode.ASYNC,
            detail="read-only until a standby is cloned" if closed else "",
        )

    @property
    def failover_quorum(self) -> int:
        listed = self._recorded or ()
        if self._waits() and any(map(self._unproven.get, listed)):
            return len(listed) + 1  # A successor needs this member too.
        return 1 if self._synchronous_mode == SynchronousMode.OFF else len(listed)

    @property
    def is_replaceable(self) -> bool:
        """With `on`, a standby may have confirmed commits before it was listed."""
        return self._synchronous_mode == SynchronousMode.STRICT and len(self._recorded or ()) > 1

    async def open(self) -> None:
        """Record this server as the primary, and make it writable."""
        control, server = self._control, self._server
        self._context.events.expect_promotion(await control.read())
        await control.detach()
        await control.enforce({control.wait_variable: 0})
        if server.marked(Flag.FIRST_SQL):
            await self._run_first_sql()
        group_state = await self._context.group_record.read()
        term = self._role_context.term
        if group_state.is_forced(term) and term != group_state.record.term:
            await self._avoid_lost_gtids(group_state.record.position)
        await control.begin_term(term)
        await self._record(group_state, resumed=False)
        server.mark(Flag.BEHIND, on=False)
        server.mark(Flag.ADOPTED, on=False)
        self._context.may_offer_role = True
        await self._verify()

    async def _avoid_lost_gtids(self, recorded: History) -> None:
        """A forced copy may be a snapshot. If it wrote other transactions under the GTIDs that it
        has lost, a member that has the original ones would seem to match it."""
        own = await self._control.read()
        if self._context.tracker.verified and own.applied.contains(recorded.written_by(own.writer)):
            return
        if not await self._control.avoid_lost_gtids(self._role_context.term, recorded):
            reason = "it may have been restored, and needs a new server UUID"
            self._context.restart(reason)
            raise RetryLater(reason)

    async def _run_first_sql(self) -> None:
        if (file := self._context.settings.first_sql) is not None:
            statements = [one for one in file.read_text().split(";\n") if one.strip()]
            if self._control.read_only != "read_only":
                statements.insert(0, f"SET GLOBAL {self._control.read_only} = OFF")
            await self._control.execute(*statements)
        self._server.mark(Flag.FIRST_SQL, on=False)

    async def _record(self, group_state: GroupState, *, resumed: bool) -> None:
        context, role_context = self._context, self._role_context
        self._peers = await context.peers()
        strict = self._synchronous_mode == SynchronousMode.STRICT
        names = self._first_list(group_state, resumed=resumed) & self._peers.keys()
        if not strict:
            self._server.mark(Flag.UNLISTED)
        promotable = Promotable(self._synchronous_mode, context.address, names, context.now())
        own = await self._control.read()
        await context.tracker.open(
            role_context.slot,
            role_context.term,
            self._server.name(),
            await self._logged(own) if resumed else own.applied,
            None if resumed else group_state,
            promotable=(context.member, *promotable.listed),
            writer=own.writer,
        )
        if strict:
            self._server.mark(Flag.UNLISTED, on=False)
        self._promotable = promotable
        if (count := context.settings.synchronous_count) and isinstance(context.settings, Mysql):
            self._server.mark(Flag.ACK_COUNT)
            silent = {name for name, answer in context.tracker.peers.items() if answer is None}
            self._acks = ack_count.AckCount(count, context.address, names - silent, context.now())
        self._set_recorded(promotable.listed)

    def _first_list(self, group_state: GroupState, *, resumed: bool) -> set[str]:
        """The standbys to start with. A server reconnects to its source by itself, even after the
        role has moved away and back, so `strict` includes all that may still do so."""
        context, record, answers = self._context, group_state.record, self._context.tracker.peers
        strict = self._synchronous_mode == SynchronousMode.STRICT
        others = self._peers.keys() - {record.primary}
        unlisted = others if strict and self._server.marked(Flag.UNLISTED) else set()
        if record.primary == context.member:
            return {*group_state.promotable, *unlisted}
        if resumed or (strict and group_state.promotable in ((), UNKNOWN_HEIRS)):
            return set(self._peers)  # The first build stored no list, and a restore loses it.
        names = {
            name
            for name, address in self._peers.items()
            if answers.get(name)
            and (state := context.peer_states.get(address))
            and eligible(self._synchronous_mode, state)
        }
        earlier = {*group_state.promotable[1:], *unlisted} if strict else set()
        return names | {name for name in earlier if answers.get(name) is None}

    def _set_recorded(self, listed: tuple[str, ...]) -> None:
        self._recorded = listed
        log.info("promotable standbys: %s", ", ".join(listed) or "none")

    def _waits(self) -> bool:
        return self._synchronous_mode == SynchronousMode.STRICT or (
            self._synchronous_mode == SynchronousMode.ON and self._recorded != ()
        )

    async def run(self) -> None:
        try:
            events = partial(self._context.events.on_primary, self._role_context.term)
            signs = self._context.signs
            jobs = [
                repeat(self._cycle, lambda: CYCLE_S, Pace(signs, Sign.WORK), self._skip_rest),
                repeat(events, lambda: EVENTS_CYCLE_S, Pace(signs)),
                self._watch_standbys(),
            ]
            waits = self._synchronous_mode != SynchronousMode.OFF
            if waits and not isinstance(self._context.settings, Mysql):
                jobs.append(MariadbCancellations(self._context).run(signs))
            if self._synchronous_mode == SynchronousMode.STRICT and self._recorded:
                jobs.append(self._report_first_standby())
            await asyncio.gather(*jobs)
        finally:
            self.large_transactions.close()
            for task in filter(None, (*self._probes.values(), self._confirming)):
                task.cancel()

    async def _watch_standbys(self) -> NoReturn:
        """Ends the cycle's rest when a standby is lost, well before it has been absent for long."""
        context = self._context
        while True:
            await pause(scaled(PEER_S))
            if context.signs.is_quiet(Sign.WORK):
                addresses = filter(None, self._peers.values())
                await asyncio.gather(*map(context.probe.standby, addresses))
                if context.signs.is_quiet(Sign.WORK):
                    self._answered_ms = context.now()

    def _skip_rest(self) -> None:
        """The commit that ends a rest is often found waiting. It counts as one cycle old, as it
        would at most without the rest."""
        if not self._was_settled:
            return
        idle_ms = NodeMs(self._context.now() - round(1000 * scaled(CYCLE_S)))
        if self._promotable:
            self._promotable.skip_rest(idle_ms, self._answered_ms)
        if self._acks:
            self._acks.skip_rest(idle_ms)

    def _is_settled(self, own: ServerState, standbys: dict[str, ServerState | None]) -> bool:
        """Whether nothing can become due by time alone: all is confirmed, and all standbys are
        connected and have it."""
        if own.waiting or self.large_transactions.warning:
            return False
        return self._confirmed.contains(own.applied) and all(
            one is not None
            and one.replica
            and (one.replica.connected and one.replica.source == self._context.address)
            and (one.history and one.history.contains(own.applied))
            for one in standbys.values()
        )

    async def _report_first_standby(self) -> None:
        """Routers hold the callers until then, and a cycle also waits for the lost primary."""
        deadline = self._context.now() + scaled(FIRST_STANDBY_MS)
        with suppress(CoordError):
            while self._context.now() < deadline:
                if (own := await self._control.read()).clients:
                    self._report_commits(own)
                    return
                await asyncio.sleep(scaled(POLL_S))

    async def _cycle(self) -> None:
        context, control = self._context, self._control
        if self._promotable is None:
            context.signs.note()
            await self._resume()
            return
        standbys = await self._probe()
        self._unproven |= {name: one.unproven for name, one in standbys.items() if one}
        own = await self._verify()
        leaving = context.group_record.leaving
        member = leaving.member
        # Another listed standby confirms commits while one restarts. Without one, the wait ends.
        if self._synchronous_mode == SynchronousMode.ON and {*self._promotable.listed} <= {member}:
            standbys.pop(member, None)
        acks = self._acks.value if self._acks else 1
        large = self.large_transactions
        addresses = {n: at for n, at in self._peers.items() if at and n in self._promotable.listed}
        large.update(context.now(), own, standbys, addresses)
        listed = self._promotable.update(context.now(), own, standbys, acks, large.storing)
        if self._acks:
            self._acks.update(context.now(), own, standbys, leaving=member)
            if self._acks.value != acks:
                await control.enforce({ack_count.VARIABLE: self._acks.value})
        self._was_settled = listed == self._recorded and self._is_settled(own, standbys)
        if not self._was_settled:
            context.signs.note(Sign.WORK)
        await self._repeat_lost_ack(own, standbys)
        # In failsafe mode without nodes the list is frozen, and commits keep waiting for it.
        if listed != self._recorded and not context.group_record.failsafe.offline:
            dropped = set(self._recorded or ()) - set(listed)
            if dropped and not await context.volumes.may_drop_standby():
                return
            await self._change_list(listed)
        if listed == self._recorded:
            leaving.released = member
        position = own.history or own.applied
        for name in listed:
            received = (standby := standbys[name]) and standby.history
            if received and position.contains(received):
                self._confirmed |= received
        await context.tracker.refresh(position, self._confirmed)
        if not context.tracker.is_recorded:
            context.signs.note(Sign.WORK)
        idle = self._confirming is None or self._confirming.done()
        if idle and not own.waiting and not self._confirmed.contains(own.applied):
            self._confirming = asyncio.create_task(self._confirm(own.applied))
        if self._synchronous_mode == SynchronousMode.STRICT:
            await self._allow_first_clone(own)
        is_due = self._peers_pace.is_due() or not all(standbys.values())
        if is_due and not context.group_record.failsafe.offline:
            self._peers = await context.peers()
            context.signs.observe("peers", self._peers)

    async def _confirm(self, applied: History) -> str:
        """Runs beside the cycle, because it takes as long as the disk does. Returns why `applied`
        may not be on disk, if so."""
        try:
            if await self._control.has_committed():
                self._confirmed |= applied
        except CoordError as error:
            return error.message
        return ""

    async def _logged(self, own: ServerState) -> History:
        """Return `own.applied` once it would survive a crash. No member could otherwise be
        promoted after it has been recorded. Waiting commits may block that check, and then it is
        skipped: only a new list can end their wait."""
        if not own.waiting:
            try:
                async with asyncio.timeout(scaled(READ_TIMEOUT_S)):
                    if self._confirming:
                        await asyncio.wait([self._confirming])
                    self._confirming = asyncio.create_task(self._confirm(own.applied))
                    problem = await asyncio.shield(self._confirming)
            except TimeoutError:
                problem = "a write to the binary log does not end"
            if problem:
                raise Unavailable(problem)
        return own.applied

    async def _repeat_lost_ack(
        self, own: ServerState, standbys: dict[str, ServerState | None]
    ) -> None:
        position = self._lost_acks.update(own, map(standbys.get, self._recorded or ()))
        # With a higher count, one standby could be counted twice. A stall lowers the count.
        if position is None or (self._acks and self._acks.value > 1):
            return
        log.info("acknowledging commits that a standby has stored, up to %s:%d", *position)
        try:
            await self._server.acknowledge(*position)
        except Unavailable as error:  # With `on`, the rest of the cycle ends the wait.
            log.warning("cannot acknowledge the commits: %s", error.message)

    async def _resume(self) -> None:
        """Take over from the previous agent, if it had completed the promotion."""
        self._report_commits(await self._control.read())  # The record may be out of reach.
        group_state, own = await self._context.group_record.read(), await self._control.read()
        term = self._role_context.term
        completed = own.writable or term in (group_state.record.term, own.term)
        if self._server.marked(Flag.ROLLED_BACK):  # It may have crashed in the recorded term.
            completed = own.writable or (completed and self._server.marked(Flag.CLOSED))
        if completed and not self._server.marked(Flag.FIRST_SQL):
            await self._record(group_state, resumed=True)

    async def _probe(self) -> dict[str, ServerState | None]:
        self._probes = probes = {
            name: self._probes.get(name) or asyncio.create_task(self._context.try_read(address))
            for name, address in self._peers.items()
        }
        if probes:
            await asyncio.wait(probes.values(), timeout=scaled(PROBE_S))
        return {n: probes.pop(n).result() if probes[n].done() else None for n in self._peers}

    async def _change_list(self, listed: tuple[str, ...]) -> None:
        """Unless the list only grows, earlier commits may be on none of its standbys, so the record
        requires a successor to have them. A primary that goes on alone has no successor."""
        before = self._recorded
        grows = before is not None and self._waits() and set(before) <= set(listed)
        self._recorded = None
        own = await self._verify()
        promotable = (self._context.member, *listed)
        alone = not listed and self._synchronous_mode != SynchronousMode.STRICT
        confirmed = None if grows or alone else await self._logged(own)
        await self._context.tracker.refresh(own.history, confirmed, promotable=promotable)
        self._set_recorded(listed)
        await self._verify()

    async def _verify(self) -> ServerState:
        """Correct whatever differs from a primary's settings. Return the state after that."""
        control, waits = self._control, self._waits()
        wanted = {**control.durability(), control.wait_variable: int(waits)}
        if self._synchronous_mode != SynchronousMode.STRICT:
            self._server.mark(Flag.CLOSED, on=False)
        if not self._server.marked(Flag.CLOSED):
            wanted["read_only"] = 0
        if self._server.marked(Flag.ACK_COUNT):
            wanted[ack_count.VARIABLE] = self._acks.value if self._acks else 1
        await control.enforce(wanted)
        if not self._acks:
            self._server.mark(Flag.ACK_COUNT, on=False)
        own = await control.read()
        self._report_commits(own)
        if own.replica:
            log.warning("the primary was set to replicate from %s; undoing", own.replica.source)
            await control.detach()
        elif waits and not own.semisync:
            log.warning("the server fell back to asynchronous replication; undoing")
            await control.execute(*(f"SET GLOBAL {control.wait_variable} = {on}" for on in (0, 1)))
        else:
            return own
        return await control.read()

    def _report_commits(self, own: ServerState) -> None:
        """Any one standby can acknowledge. With `on`, only a node can end the wait for the last."""
        waits = [own.acknowledged] if own.waiting and not self.large_transactions.storing else []
        reason = STANDBY_STALLED if self._stalls.update(self._context.now(), waits) else ""
        if not own.clients and self._synchronous_mode == SynchronousMode.STRICT:
            reason = NO_SYNCHRONOUS_STANDBY
        elif not own.clients and own.semisync and self._context.group_record.failsafe.offline:
            reason = AWAITED_STANDBY_MISSING
        self._context.set_not_serving(reason)

    async def _allow_first_clone(self, own: ServerState) -> None:
        """Break the deadlock between a waiting commit and the cloning of the only standby."""
        server = self._server
        if own.clients and server.marked(Flag.CLOSED):
            server.mark(Flag.CLOSED, on=False)
            await self._verify()
        elif not own.clients and own.writable:
            (sessions,) = await server.query_each("SHOW PROCESSLIST")
            if any(self._control.commits_block_clone(own, one) for one in sessions):
                log.info("rejecting writes until the first standby has been cloned")
                server.mark(Flag.CLOSED)
                if not await self._control.reject_writes(1):
                    # Every other way to end a waiting commit reports success to its client.
                    self._context.restart("waiting commits block the cloning of a standby")
                    server.signal(signal.SIGKILL)

    async def demote(self) -> None:
        """Reject writes, and give the standbys a moment to receive the last ones.

        The server is killed if a commit may still wait for a standby. A shutdown ends the sessions
        one by one, which releases the commits of the others.
        """
        kill = self._synchronous_mode != SynchronousMode.OFF
        try:
            if not await self._control.reject_writes(DEMOTE_LOCK_S):
                kill = True
                return
            try:
                await self._control.stop_writers()
                kill = False
            except CoordError as error:  # The standbys should still get the last transactions.
                log.warning("cannot stop the server's own writers: %s", error.message)
            await self._await_standby()
        finally:
            if kill:
                self._server.signal(signal.SIGKILL)

    async def _await_standby(self) -> None:
        context = self._context
        final = (await self._control.read()).applied
        self._probes = {}
        self._peers = {n: at for n, at in self._peers.items() if n in (self._recorded or ())}
        deadline = context.now() + DEMOTE_CATCH_UP_MS
        while self._peers and context.now() < deadline:
            standbys = (await self._probe()).values()
            if any(one and one.history and one.history.contains(final) for one in standbys):
                return
            await asyncio.sleep(POLL_S)
