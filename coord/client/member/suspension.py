"""Stops the application's code a margin before the lease ends, and starts it again after a renewal.

In between, the slot is *suspended*. To the application that is a demotion, but the member keeps the
term. If the lease runs out, the tracker ends the term as usual, and nothing is left to stop.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice
from math import inf

from coord.client.callbacks.sequencer import Callbacks
from coord.client.lease.ownership import Ownership
from coord.client.lease.promotions import UNCONFIRMED_MAX
from coord.client.lease.tracker import LeaseTracker
from coord.client.runtime.timers import DeadlineTimer
from coord.interfaces import Clock, MemberMs

WHY = "no heartbeat was acknowledged, and the lease is ending"


@dataclass(eq=False, kw_only=True)
class Suspension:
    """One for each member. It runs in the event loop, and alone changes `Ownership.suspended`."""

    wanted_margin_ms: int | None
    """None: a quarter of the lease. With 0, no slot is ever suspended."""
    tracker: LeaseTracker
    ownership: Ownership
    callbacks: Callbacks
    clock: Clock
    stop_at_ms: Callable[[int], MemberMs]
    """See `StallMonitor.stop_at_ms`."""
    stop: Callable[[dict[int, int]], None]
    """Tells the code of these slots, each with its term, to stop."""
    resume: Callable[[int, int], None]
    """Starts that of one slot and term again."""
    fail: Callable[[int, str], None]
    """Gives up a slot, for a reason."""

    def __post_init__(self) -> None:
        self._timer: DeadlineTimer | None = None
        self._stopped_for_ms: MemberMs | None = None
        """The end of the last lease whose margin has begun."""
        self._resume_margin_ms = 0
        """The longest margin for which one of the suspended slots was stopped."""
        self._resuming: asyncio.Handle | None = None
        self._limits: dict[int, asyncio.TimerHandle] = {}
        """By suspended slot: when it is given up if its code has not stopped."""

    def margin_ms(self) -> int:
        lease_ms, wanted_ms = self.tracker.lease_ms, self.wanted_margin_ms
        return lease_ms // 4 if wanted_ms is None else min(wanted_ms, lease_ms // 2)

    def defers(self, slot: int) -> bool:
        """Suspends a newly accepted slot instead, if its callbacks would have to stop at once."""
        margin_ms = self.margin_ms()
        if not (margin_ms and self.callbacks.has_code and self.ownership.left_ms() <= margin_ms):
            return False
        self._add(slot, margin_ms)
        return True

    def suspend(self, slots: Iterable[int], margin_ms: int) -> None:
        """Skips a slot that is suspended already, or whose term is not held."""
        running = (slot for slot in slots if slot not in self.ownership.suspended)
        terms = {slot: term for slot in running if (term := self.ownership.held_term(slot))}
        if not terms:
            return
        for slot in terms:
            self._add(slot, margin_ms)
        self.stop(terms)
        # A lock's block is of use for as long as it runs, whereas a service has to resume.
        if not self.tracker.is_lock:
            wait_s = (self.ownership.left_ms() + self.tracker.release_timeout_ms) / 1000
            loop = asyncio.get_running_loop()
            for slot in filter(self.callbacks.is_busy, terms):
                self._limits[slot] = loop.call_later(wait_s, self._give_up, slot)

    def end(self, slot: int) -> None:
        """The slot is resumed, or its term has ended."""
        self.ownership.suspended.pop(slot, None)
        if (limit := self._limits.pop(slot, None)) is not None:
            limit.cancel()
        if not self.ownership.suspended:
            self._resume_margin_ms = 0

    def follow(self) -> None:
        """Call it when the lease, the terms or the running code may have changed."""
        authority = self.tracker.latest_authority()
        if not (authority.terms and self.callbacks.has_code and self.margin_ms()):
            self._cancel_timer()
        elif self._timer is None and authority.until_ms != self._stopped_for_ms:
            at_ms = self.stop_at_ms(self.margin_ms())
            self._timer = DeadlineTimer(self.clock, at_ms, self._suspend_all)
        if self.ownership.suspended and self._resuming is None and self._has_time():
            self._resuming = asyncio.get_running_loop().call_soon(self._resume_all)

    def close(self) -> None:
        self._cancel_timer()
        for handle in (self._resuming, *self._limits.values()):
            if handle is not None:
                handle.cancel()

    def _add(self, slot: int, margin_ms: int) -> None:
        """Callbacks announce a change of the role. Without them, and for a lock, the cleanup may
        use the term for half of the margin. The rest is for code that only asks for its term."""
        announces = self.callbacks.on_promote or self.callbacks.on_demote
        is_demoted = announces and not self.tracker.is_lock
        self.ownership.suspended[slot] = inf if is_demoted else margin_ms // 2
        self._resume_margin_ms = max(self._resume_margin_ms, margin_ms)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _suspend_all(self) -> None:
        self._timer, margin_ms = None, self.margin_ms()
        until_ms = self.tracker.latest_authority().until_ms
        if self.clock.member_ms() >= self.stop_at_ms(margin_ms):
            self._stopped_for_ms = until_ms
            self.suspend(
                filter(self.callbacks.needs_notice, self.ownership.held_terms()), margin_ms
            )
        self.follow()

    def _has_time(self) -> bool:
        """At the default margin, a third of the lease must be left, as for a new term."""
        return self.ownership.left_ms() > self._resume_margin_ms + self.tracker.lease_ms // 12

    def _resume_all(self) -> None:
        """In batches, so that the lease is renewed in between."""
        self._resuming = None
        stopped = (slot for slot in self.ownership.suspended if not self.callbacks.is_busy(slot))
        batch = list(islice(stopped, UNCONFIRMED_MAX))
        for slot in batch:
            term = self.ownership.held_term(slot)
            if term is not None and self.ownership.may_start(slot, term) and self._has_time():
                self.end(slot)
                self.resume(slot, term)
        if len(batch) == UNCONFIRMED_MAX:
            self.follow()

    def _give_up(self, slot: int) -> None:
        if self.callbacks.is_busy(slot):
            self.fail(slot, "the work did not stop")
