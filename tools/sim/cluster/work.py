"""Application code that takes time to stop, in a member that has a stop margin and may exit.

It checks what the SDK promises for such code:

1. None of it runs once the lease has ended, except for one margin after a pause.
2. Code that stops within its margin does not cost its process.
3. Code that was told to stop runs again if the lease is renewed in time.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from coord.client.callbacks import overdue
from coord.client.member.session import MemberSession
from coord.client.records import Grant
from coord.interfaces import MemberMs
from tools.sim.env.clock import MachineClock
from tools.sim.env.kernel import current
from tools.sim.env.rng import SimRandomSource

SLOW_SHARE = 0.3
"""This share of the stops takes up to SLOW_LEASES. The others take up to a quarter margin."""
SLOW_LEASES = 1.5
LOOKS_PER_MARGIN = 20


class SlowWork:
    """For one member."""

    def __init__(
        self,
        member: MemberSession,
        clock: MachineClock,
        rng: SimRandomSource,
        *,
        fail: Callable[[str], None],
        may_be_slow: Callable[[], bool],
    ) -> None:
        self._member = member
        self._clock, self._rng, self._fail, self._may_be_slow = clock, rng, fail, may_be_slow
        self._running: dict[int, int] = {}
        """Slot -> term, from on_promote until the end of on_demote."""
        self._terms: dict[int, int] = {}
        """The last term of each slot."""
        self._slow_stops = 0
        """How many are under way."""
        self._looked_ms: MemberMs | None = None
        """When the code last looked at the clock. None while the member has no term."""
        self._paused_ms: MemberMs | None = None
        """When the last pause ended."""
        self._idle_since_ms: MemberMs | None = None
        """Since when the member has had a term and time for it, but has run no code under it."""

    def promoted(self, grant: Grant) -> bool:
        """Returns False if the grant is resumed."""
        if grant.slot in self._running:
            self._fail(f"on_promote ran for term {grant.term} before on_demote had returned")
        is_new = self._terms.get(grant.slot) != grant.term
        self._running[grant.slot] = self._terms[grant.slot] = grant.term
        if self._looked_ms is None:
            self._looked_ms = self._clock.peek_member_ms()
            current().call_soon(self._look)
        return is_new

    async def work(self, grant: Grant) -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await self._stop()
            raise

    async def demoted(self, grant: Grant) -> None:
        if self._member.term(grant.slot) is not None and not self._member.request.lock:
            self._fail(f"the member is still primary in on_demote of term {grant.term}")
        await self._stop()
        del self._running[grant.slot]

    def exited(self, reason: str) -> None:
        """Check 2."""
        now = self._note_pause()
        was_paused = self._paused_ms is not None and now - self._paused_ms < self._member.lease_ms
        if not self._slow_stops and not was_paused:
            self._fail(f"the process was ended although its code stops in time: {reason}")

    @property
    def _margin_ms(self) -> int:
        return self._member.lease_ms // 4

    async def _stop(self) -> None:
        """Ignores further cancellations, as a thread does."""
        is_slow = self._may_be_slow() and self._rng.happens(SLOW_SHARE)
        most_ms = SLOW_LEASES * self._member.lease_ms if is_slow else self._margin_ms / 4
        over = asyncio.Event()
        current().call_later(self._rng.fraction() * most_ms / 1000, over.set)
        self._slow_stops += is_slow
        while not over.is_set() and current().alive:
            with suppress(asyncio.CancelledError):
                await over.wait()
        # on_demote may be left with too little of the margin.
        current().call_later(self._margin_ms / 1000, self._forget_stop, is_slow)

    def _forget_stop(self, is_slow: bool) -> None:
        self._slow_stops -= is_slow

    def _note_pause(self) -> MemberMs:
        now, last_ms = self._clock.peek_member_ms(), self._looked_ms
        if last_ms is not None and now - last_ms > 3 * self._margin_ms / LOOKS_PER_MARGIN:
            self._paused_ms = now
        return now

    def _look(self) -> None:
        now, margin_ms = self._note_pause(), self._margin_ms
        runner = self._member.runner
        assert runner is not None
        authority = runner.tracker.authority
        if not (self._running or authority.terms):
            self._looked_ms = self._idle_since_ms = None
            return
        self._looked_ms = now
        # The watchdog notices a jump of the clock only at its next check.
        excused_ms = margin_ms + 1.1 * overdue.IDLE_MS
        is_excused = self._paused_ms is not None and now - self._paused_ms <= excused_ms
        if self._running and now >= authority.until_ms and not is_excused:
            self._fail(f"its code still runs {now - authority.until_ms} ms after its lease")
        is_idle = not authority.terms.keys() <= self._running.keys()
        if not is_idle or authority.until_ms - now <= 2 * margin_ms:
            self._idle_since_ms = None
        elif self._idle_since_ms is None:
            self._idle_since_ms = now
        elif now - self._idle_since_ms > margin_ms and not is_excused:
            self._fail("its code was not resumed after a renewal")
        current().call_later(margin_ms / LOOKS_PER_MARGIN / 1000, self._look)
