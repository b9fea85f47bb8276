"""Answers "is this member primary?" from any thread, without blocking."""

import os

from coord.client.lease.records import Authority
from coord.client.lease.tracker import LeaseTracker
from coord.interfaces import Clock, MemberMs
from coord.system.host_clock import PauseMeter


class Ownership:
    """Reads the tracker's current `Authority` and the clock on every call.

    It takes no lock and does not depend on the event loop. If nothing renews the lease, the
    deadline passes and the member stops being primary.
    """

    def __init__(self, tracker: LeaseTracker, clock: Clock) -> None:
        self._tracker = tracker
        self._clock = clock
        self._pid = os.getpid()
        self._checked: Authority | None = None
        self.suspended: dict[int, float] = {}
        """The slots whose term is held, but whose code was told to stop (`member/suspension.py`).
        The member is a slot's primary only while more than these ms of the lease are left."""

    @property
    def lease_ms(self) -> int:
        """The session's lease duration; 0 before there is a session."""
        return self._tracker.lease_ms

    @property
    def inherited(self) -> bool:
        """True in a forked child."""
        return os.getpid() != self._pid

    def ends_ms(self) -> MemberMs:
        """When the lease ends if no further heartbeat is acknowledged."""
        return self._tracker.latest_authority().until_ms

    def left_ms(self) -> int:
        """Time until the lease ends if no further heartbeat is acknowledged; 0 once it has
        ended."""
        return max(0, self.ends_ms() - self._clock.member_ms())

    def may_start(self, slot: int, term: int) -> bool:
        """As `held_term`, with a new reading of the host clock. A grant that arrived during a
        pause of the machine is handled as soon as it resumes, before the next reading is due. If
        the device is slow, `LeaseTracker.roles` has delayed the grant instead."""
        pauses: PauseMeter | None = getattr(self._clock, "pauses", None)
        # Thousands of slots that are granted together share one reading.
        if pauses is not None and self._tracker.authority is not self._checked:
            self._checked = self._tracker.authority
            pauses.clock.refresh()
        return self.held_term(slot) == term

    def terms(self) -> dict[int, int]:
        """Slot -> term, for every slot of which this process is primary right now."""
        terms = self.held_terms()
        if suspended := self.suspended.copy():
            left_ms = self.left_ms()
            return {slot: term for slot, term in terms.items() if left_ms > suspended.get(slot, 0)}
        return terms

    def term(self, slot: int) -> int | None:
        needed_ms = self.suspended.get(slot)
        return self.held_term(slot) if needed_ms is None or self.left_ms() > needed_ms else None

    def held_terms(self) -> dict[int, int]:
        """As `terms`, with the suspended slots."""
        if os.getpid() != self._pid:
            return {}  # A forked child inherits the parent's memory, but is never primary.
        while True:
            authority = self._tracker.latest_authority()
            now = self._clock.member_ms()
            # If it is unchanged, it was current when the clock was read.
            if authority is self._tracker.latest_authority():
                return dict(authority.terms) if now < authority.until_ms else {}

    def held_term(self, slot: int) -> int | None:
        if os.getpid() != self._pid:
            return None
        while True:
            authority = self._tracker.latest_authority()
            term = authority.term(slot, self._clock.member_ms())
            if authority is self._tracker.latest_authority():
                return term
