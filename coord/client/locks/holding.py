"""Holds a lock's slot until its block has ended, and takes it again after an outage.

To a member, the block is an `on_demote` that has not returned. So the slot is not released while
the block runs, and the rules for code that does not stop apply (`callbacks/overdue.py`). If the
session survives an outage, `tracker.py` postpones those. Otherwise a new member asks for the slot,
and the old one's `on_demote` returns when the new one has it. So some member's rules always apply.

The new member takes over only if nobody else can have worked under the slot in between: either the
node says so (`Roles.previous_term`), or every term since is accounted for.
"""

import asyncio
from asyncio.tasks import create_task, sleep
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass

from coord.client.aio import Member
from coord.client.locks.opening import request_lock
from coord.client.locks.tracker import LockTracker
from coord.client.records import Grant
from coord.core.ids import TERM_COUNTER_BITS
from coord.errors import CoordError
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

RETRY_S = 0.5
"""The mean time between two attempts, and between two checks during a minimum hold."""
GRANT_MS = 1_000
"""How long a member that does not wait is given for its grant."""
RETAKING = "retaking: "
"""Marks a retaking session."""


@dataclass(eq=False, kw_only=True)
class Holding:
    """Create it while the member has the grant. It runs in the member's event loop."""

    member: Member
    grant: Grant
    """With `member`, the latest that had the slot. The block knows only the first term."""
    create: bool
    min_hold_ms: int
    new_member: Callable[[], Member]
    """With an ID and a `LockTracker` of its own."""
    check_unused: Callable[[Grant], Awaitable[int]]
    """Asks the nodes whether the slot has been vacant since that grant expired. Returns 0 if not,
    or else a term, as late as possible, that the cluster had reached then. Raises CoordError."""
    on_demote: Callable[[Grant], object]

    def __post_init__(self) -> None:
        self._clock = self.member._clock
        self._min_hold_ends_ms = self._clock.member_ms() + self.min_hold_ms
        self._first_term = self.grant.term
        self._unused_term = 0
        """The term up to which nobody else has held the slot since the block began."""
        self._others: list[Member] = []
        """All but `member` that have to be closed: at most one for each slot up to the block's."""
        self._retaking: asyncio.Task[None] | None = None
        self._adopt(self.member, self.grant)

    def is_overdue(self) -> bool:
        """Whether the block has had its release timeout."""
        return self.tracker.is_overdue(self._clock.member_ms())

    async def close(self) -> None:
        """The block has ended. Unlike `Member.close`, it can be cancelled."""
        self._runner.callbacks.on_demote = None
        closing = self.member._begin_closing()
        self._relieved.set()
        if self._retaking is None:
            await closing
        else:
            self._retaking.cancel()
            await asyncio.gather(closing, self._close_others())

    def _adopt(self, member: Member, grant: Grant) -> None:
        self.member, self.grant, self._runner = member, grant, member._require_runner()
        self._unused_term = grant.term
        assert isinstance(self._runner.tracker, LockTracker)
        self.tracker: LockTracker = self._runner.tracker
        self._relieved = asyncio.Event()
        """The block has ended, or another member has taken over."""
        self._runner.callbacks.on_demote = self._demoted

    def _demoted(self, grant: Grant) -> Awaitable[None]:
        if self._retaking is None:
            self._retaking = create_task(self._retake_after_losses(), context=Context())
        self.on_demote(grant)
        return _wait_despite_cancellation(self._relieved)

    async def _retake_after_losses(self) -> None:
        while True:
            await self._runner.changes.until(lambda: self.tracker.session is None)
            if not self.tracker.may_keep_slot:
                return
            checking = create_task(self._check_min_hold(self.tracker))
            try:
                while self.tracker.session is None and self.tracker.may_keep_slot:
                    try:
                        await self._ask_for_slot()
                    except CoordError as error:
                        log.debug("the lock '%s' was not taken again: %s", self.grant.group, error)
                    await self._close_others()
                    await sleep(RETRY_S * 2 * self.member._rng.fraction())
            finally:
                checking.cancel()

    async def _ask_for_slot(self) -> None:
        """Another slot would not do, because the block may work on what its own stands for. The
        nodes grant the lowest free one, so further members occupy those below for a moment."""
        slot = self.grant.slot
        await self._is_unused()
        for attempt in range(slot + 1):
            member = self.new_member()
            self._others.append(member)
            request_lock(member, wait=not attempt, create=self.create, min_hold_ms=0)
            member._incarnation_prefix = RETAKING
            await member.start()
            await _until_granted(member, GRANT_MS if attempt else None)
            terms = member.terms()
            if self._unused_term + 1 in terms.values():
                self._unused_term += 1
            if slot in terms and self.tracker.may_keep_slot:
                if self._follows_directly(member, terms[slot]):
                    self._replace(member, Grant(self.grant.group, slot, terms[slot]))
                else:
                    log.error(
                        "another holder may have had the lock '%s' since its lease ended, so its "
                        "block must end within the release timeout",
                        self.grant.group,
                    )
                    await self._relieved.wait()  # The new member keeps further holders out.
            if min(terms, default=slot) >= slot:
                return

    def _follows_directly(self, member: Member, term: int) -> bool:
        if term >> TERM_COUNTER_BITS != self.grant.term >> TERM_COUNTER_BITS:
            return False  # A restore or rollback has lost a part of the history.
        previous = member._require_runner().previous_terms.get(term, 0)
        is_shown = term == self._unused_term or self._first_term <= previous <= self.grant.term
        return is_shown and term > self.grant.term

    async def _is_unused(self) -> bool:
        try:
            term = await self.check_unused(self.grant)
        except CoordError:
            return False
        self._unused_term = max(self._unused_term, term)
        return term > 0

    def _replace(self, member: Member, grant: Grant) -> None:
        self._others[-1] = self.member
        self.member._begin_closing()
        self._relieved.set()
        member._require_runner().on_slow_close = self._runner.on_slow_close
        self._adopt(member, grant)
        self._min_hold_ends_ms = self._clock.member_ms()
        log.warning("the lock '%s' was taken again, and is held until its block ends", grant.group)

    async def _close_others(self) -> None:
        if self._others:
            await asyncio.wait([member._begin_closing() for member in self._others])
            self._others.clear()

    async def _check_min_hold(self, tracker: LockTracker) -> None:
        """The use's own minimum hold keeps the slot from it, but from all others too, unless an
        operator ends that. The release timeout then ends with the hold."""
        asked_ms = self._clock.member_ms()
        while asked_ms < self._min_hold_ends_ms:
            if await self._is_unused():
                latest_ms = self._min_hold_ends_ms - tracker.release_timeout_ms
                tracker.note_unused(min(asked_ms, latest_ms))
            await sleep(RETRY_S)
            asked_ms = self._clock.member_ms()


async def _until_granted(member: Member, timeout_ms: int | None) -> None:
    await member._require_runner().changes.until(lambda: bool(member.terms()), timeout_ms)


async def _wait_despite_cancellation(event: asyncio.Event) -> None:
    while not event.is_set():
        with suppress(asyncio.CancelledError):  # That would not have stopped the block.
            await event.wait()
