"""Collects the facts for the decisions of rules.py, and keeps a primary's record up to date."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import Final

from coord.agent.databases.bootstrap import HAS_DATA, RESTORING, WILL_RESTORE
from coord.agent.databases.lineage import continuity, rules
from coord.agent.databases.lineage.group_record import GroupRecord, GroupState
from coord.agent.databases.lineage.rules import (
    Acks,
    LineageRecord,
    PromotionCandidate,
    PromotionDecision,
    PromotionStep,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import Database, SynchronousMode
from coord.agent.databases.storage.flags import Flag
from coord.agent.settings import Identity
from coord.core.replication import UNCOMPARED
from coord.errors import Conflict, CoordError
from coord.interfaces import Clock, MemberMs
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

PEER_TIMEOUT_S: Final = 3.0
OPTIONAL_PEER_S: Final = 0.3
"""How long to wait for unlisted peers, and for the last listed one if the decision does not need
it. They are usually down."""
ANSWER_MS: Final = 15_000
"""How long a peer's answer stays valid, unless the record proves that no primary opened since."""
RESTART_MS: Final = 5000
"""How long a group's first primary waits for the answer of a member that has data."""
DEMOTED_MS: Final = 15_000
"""How long a successor waits for the server of the old primary, whose agent runs."""
REFRESH_MS: Final = 900
"""The least time between two writes that change only the position."""


class LineageTracker:
    """Applies the lineage rules for one driver. Async methods raise CoordError."""

    def __init__(
        self,
        identity: Identity,
        group_record: GroupRecord,
        clock: Clock,
        settings: Database,
        acks: Acks,
        read_peer: Callable[[str], Awaitable[History | None]],
        confirms: Callable[[str], bool] = lambda _: False,
    ) -> None:
        """`read_peer(address)`: all that the server there has on disk, applied or not. Empty if it
        has no copy of this database; None or CoordError if that is not known yet.
        `confirms(address)`: whether that server was set to confirm commits, at that read."""
        self.verified = False
        """This copy is known not to be an old snapshot. Set when it is recorded as the primary's or
        reaches `_target`, and cleared by `reset`. A new agent begins without it."""
        self.addresses: dict[str, str] = {}
        """The other members' addresses, as of the last decision that had to ask them."""
        self.peers: dict[str, History | None] = {}
        """Their histories in that decision. None: it did not answer, or was not asked."""
        self._me = PromotionCandidate(
            group=identity.group,
            member=identity.id,
            history=History(),
            synchronous_mode=settings.synchronous_mode,
            acks=acks,
        )
        """The facts that never change. Each decision fills in the others on a copy."""
        self._group_record = group_record
        self._clock = clock
        self._directory = settings.data
        self.marker = continuity.Marker(settings.data)
        self._restores = bool(settings.bootstrap_command)
        self._restoring: list[str] = []
        """The members last seen with a bootstrap_command. They may be down after a failure."""
        self._read_peer = read_peer
        self._confirms = confirms
        self._target: History | None = None
        """What an open primary had when it was first observed. It stays fixed, because a standby
        may never reach a busy primary's newest position, unless a later primary lacks it."""
        self._compared = False
        """Under this agent, the copy was found able to follow a primary, or the rules of promotion
        were applied to it, with any result. Never cleared."""
        self._answers: dict[str, tuple[History, int, MemberMs]] = {}
        """Member -> its last history, the record's term then, and the time. No answer is stored
        while the recorded term still runs, because its primary may commit more. `observe` drops
        them."""
        self._wait_term = 0
        """The last term in which `_await_old_primary` had to wait; 0 if there was none."""
        self._wait_until_ms = 0.0
        """The end of that wait. All attempts at promotion in one term share it."""
        self._writing = asyncio.Lock()
        """Held from a change of `_record` to the end of its write, as several tasks refresh it."""
        self._slot, self._data = 0, ""
        """The slot and the database's identifier, as given to the last `open`."""
        self._record = LineageRecord()
        """What the nodes should have. Its term is 0 before the first `open`. From one `open` to the
        next, its `position` and `confirmed` only grow."""
        self._written: LineageRecord | None = None
        """What the nodes are known to have. None from the start of a write until it succeeds, so
        that `refresh` repeats one that failed or was cancelled."""
        self._written_ms = MemberMs(0)
        """When the last write succeeded."""

    async def why_not_create(self) -> str:
        """For an empty member of a group without a recorded database: why it must not create one.
        Only members with data report progress, and those that will restore a backup."""
        me = self._me
        members = await self._group_record.client.members(me.group)
        others = [m for m in members if m.member != me.member]
        names = [m.member for m in others if (m.progress or 0) >= HAS_DATA]
        restoring = [m.member for m in others if m.progress in (WILL_RESTORE, RESTORING)]
        self._restoring = restoring or self._restoring
        if not names and self._restoring and not self._restores:
            return (
                f"it is empty, and waits for {', '.join(self._restoring)} to restore a backup; for "
                f"a new database instead, remove bootstrap_command there and restart this agent"
            )
        if not names:
            return ""
        return (
            f"it is empty, and there is an existing database on {', '.join(names)}; start the "
            f"agent on that database's primary, or stop those agents to get a new database"
        )

    # ---- on a standby ----

    @property
    def unchecked(self) -> str:
        """Why a copy that has just started cannot be primary. Empty once it has been compared."""
        if self.verified or self._compared:
            return ""
        return UNCOMPARED

    @property
    def unproven(self) -> bool:
        """Whether its history is `rules.Unproven`."""
        if self.verified or not (self._directory / Flag.UNSYNCED).exists():
            return False
        return not continuity.unchanged(self._directory)

    def following(
        self,
        own: History,
        primary: History | None,
        *,
        can_rewind: bool = False,
        log_missing: bool = False,
        local_writer: str = "",
        group_state: GroupState,
    ) -> PromotionDecision:
        """See `rules.following`. `group_state` must have been read before `primary`."""
        decision = rules.following(
            own,
            primary,
            group_state.record,
            can_rewind=can_rewind,
            log_missing=log_missing,
            local_writer=local_writer,
        )
        if decision.action is PromotionStep.FOLLOW and primary:
            self.observe(own, primary)
        elif decision.action is not PromotionStep.WAIT:
            self.reset()
        return decision

    def observe(self, own: History, primary: History) -> None:
        """Marks this copy as verified once it has all that an open primary had at some call."""
        self._compared = True
        self._answers.clear()
        if self._target is None or not primary.contains(self._target):
            self._target = primary
        self._verify(own)

    def _verify(self, own: History) -> None:
        self.verified |= self._target is not None and own.contains(self._target)
        if self.verified:
            self.marker.mark()

    def reset(self) -> None:
        """Call before the data is replaced, or when some of it is lost."""
        self.verified, self._target = False, None
        self.marker.clear()

    async def why_not_promotable(self, own: History) -> str:
        """Why this standby should not be granted the role now; empty: it may."""
        group_state = await self._group_record.read()
        if group_state.owner_term and group_state.owner_term == group_state.record.term:
            return ""  # There is a primary to compare with: see `following`.
        decision = await self._decide(own, group_state, 0, ())
        return decision.reason if decision.action is PromotionStep.WAIT else ""

    # ---- on a primary ----

    async def promotion(
        self,
        own: History,
        term: int,
        group_state: GroupState | None = None,
        *,
        without: Iterable[str] = (),
    ) -> PromotionDecision:
        """See `rules.promotion`. `without`: members from which fetching has failed.

        `group_state` saves a read. It must have been read in this attempt at promotion: only the
        owner of a term can change the record.
        """
        group_state = group_state or await self._group_record.read()
        decision = await self._decide(own, group_state, term, tuple(without))
        if decision.action is PromotionStep.PROMOTE and decision.reason:
            log.warning("promoted by an operator, although %s", decision.reason.partition(";")[0])
        return decision

    async def _decide(
        self, own: History, group_state: GroupState, term: int, without: tuple[str, ...]
    ) -> PromotionDecision:
        record = group_state.record
        if not self.verified:  # It may have caught up since the primary last answered.
            self._verify(own)
        me = replace(
            self._me,
            history=own,
            verified=self.verified,
            unchanged=continuity.unchanged(self._directory),
            unproven=self.unproven,
        )
        if group_state.is_forced(term) and term != record.term:
            me = replace(me, forced=True)
        if rules.self_sufficient(me, record):
            decision = rules.promotion(me, record, {})
            if decision.action is PromotionStep.PROMOTE:
                self._compared = True
                return decision
        members = await self._group_record.client.members(me.group)
        self.addresses = {m.member: m.address for m in members if m.member != me.member}
        # Before the first primary, members without data have no server that could answer.
        default = None if group_state.data else History()
        peers: dict[str, History | None] = dict.fromkeys(self.addresses, default)
        required = me.synchronous_mode != SynchronousMode.OFF and not me.forced
        # One that has just refused the role is restarting its server.
        expected = {m.member for m in members if m.progress and term and not group_state.data}
        until_ms = self._clock.node_ms() + RESTART_MS

        async def poll_peer(member: str) -> None:
            while (history := await self._read_history(member, group_state)) is None:
                if member not in expected or self._clock.node_ms() >= until_ms:
                    return
                await asyncio.sleep(OPTIONAL_PEER_S)
            if record.lists(member) or (
                self._confirms(self.addresses[member])
                and rules.may_hold_commits(me, record, member, history)
            ):
                peers[member] = history

        candidates = [
            m for m, at in self.addresses.items() if at and (required or m not in without)
        ]
        listed = {asyncio.create_task(poll_peer(m)) for m in candidates if record.lists(m)}
        unlisted = [m for m in candidates if not record.lists(m) and rules.asks_unlisted(me)]
        tasks = listed | {asyncio.create_task(poll_peer(m)) for m in unlisted}
        try:
            while tasks:
                waits = rules.promotion(me, record, peers).action is PromotionStep.WAIT
                pending = len(tasks & listed)
                is_needed = pending > 1 or (pending and (waits or expected))
                timeout = None if is_needed else OPTIONAL_PEER_S
                done, tasks = await asyncio.wait(
                    tasks, timeout=timeout, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    break
                await asyncio.gather(*done)
        finally:
            for task in tasks:
                task.cancel()
        if term and me.verified:  # Otherwise another member may need no such answer.
            await self._await_old_primary(me, group_state, peers, term)
        self.peers, self._compared = peers, True
        return rules.promotion(me, record, peers)

    async def _await_old_primary(
        self,
        me: PromotionCandidate,
        group_state: GroupState,
        peers: dict[str, History | None],
        term: int,
    ) -> None:
        """A demoted primary restarts its server. If only its answer is missing, as in a switchover
        while a standby is down, a refusal would hand the role back to it."""
        record, name = group_state.record, group_state.record.primary

        def waits(answer: History | None) -> bool:
            decision = rules.promotion(me, record, {**peers, name: answer})
            return decision.action is PromotionStep.WAIT

        if peers.get(name, History()) is not None or not waits(None) or waits(me.history):
            return
        if self._wait_term != term:
            self._wait_term, self._wait_until_ms = term, self._clock.node_ms() + scaled(DEMOTED_MS)
        while peers[name] is None and self._clock.node_ms() < self._wait_until_ms:
            members = await self._group_record.client.members(me.group)
            if not any(m.member == name and m.state == "live" for m in members):
                return
            await asyncio.sleep(OPTIONAL_PEER_S)
            peers[name] = await self._read_history(name, group_state)

    async def _read_history(self, member: str, group_state: GroupState) -> History | None:
        """Falls back on an answer given since the last primary's term ended. A member that gives
        up the role restarts its server, so two candidates could otherwise keep missing each other.
        """
        history, term, now = None, group_state.record.term, self._clock.member_ms()
        try:
            async with asyncio.timeout(scaled(PEER_TIMEOUT_S)):
                history = await self._read_peer(self.addresses[member])
        except (CoordError, TimeoutError) as error:
            log.debug("%s did not report its position: %s", member, error)
        if history is None and member in self._answers:
            earlier, in_term, at_ms = self._answers[member]
            if in_term == term and (term or now - at_ms < ANSWER_MS):
                return earlier
        if history is not None and not 0 < term == group_state.owner_term:
            self._answers[member] = (history, term, now)
        return history

    async def open(
        self,
        slot: int,
        term: int,
        data: str,
        own: History,
        group_state: GroupState | None = None,
        *,
        promotable: tuple[str, ...],
        writer: str = "",
        replaces: str = "",
        slack: int = 0,
    ) -> None:
        """Records this copy as the primary's: before it accepts writes, or when this agent takes
        over a server that does.

        `promotable`: this member first. `replaces`: the group's former
        database identifier, if an operator has approved the change. `group_state`: see `promotion`.
        """
        async with self._writing:
            group_state = group_state or await self._group_record.read()
            before = group_state.record if group_state.data == data else LineageRecord()
            me = replace(self._me, history=own, forced=group_state.forced)
            self._record = replace(rules.opened(me, before, term, promotable, writer), slack=slack)
            self._slot, self._data = slot, data
            await self._write(replaces)
            self.verified = True
            self.marker.mark()
            self.marker.wait()  # A new database is moved into the directory next.

    async def refresh(
        self,
        position: History | None = None,
        confirmed: History | None = None,
        *,
        promotable: tuple[str, ...] | None = None,
        slack: int = 0,
        at_once: bool = False,
    ) -> None:
        """Updates the record. Cheap enough for every cycle: it writes only changes, and positions
        about once a second. `confirmed`: on disk, and no longer waiting for a standby."""
        async with self._writing:
            old = self._record
            if not old.term:
                raise Conflict("this member has not been recorded as primary")
            self._record = new = replace(
                old,
                position=old.position | (position or History()) | (confirmed or History()),
                confirmed=old.confirmed | (confirmed or History()),
                promotable=old.promotable if promotable is None else promotable,
                slack=old.slack if promotable is None else slack,
            )
            self.marker.mark()
            if promotable is None and self._group_record.failsafe.offline:
                return  # Waiting for a node would only delay the caller's checks.
            written = self._written
            due = at_once or self._clock.member_ms() - self._written_ms >= REFRESH_MS
            if (
                written is None
                or (new.promotable, new.slack) != (written.promotable, written.slack)
                or (due and new != written)
            ):
                await self._write()

    @property
    def is_recorded(self) -> bool:
        """Whether the nodes have all that `refresh` was given."""
        return self._written == self._record

    async def _write(self, replaces: str = "") -> None:
        self._written = None
        await self._group_record.record(self._slot, self._data, self._record, replaces=replaces)
        self._written, self._written_ms = self._record, self._clock.member_ms()
