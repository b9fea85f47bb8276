"""Answering "am I primary?" from any thread, at once, truthfully."""

import os

from coord.client.session import LeaseTracker
from coord.ports import Clock


class Claim:
    """Reads what the lease keeper last allowed, and the clock, anew for every answer.

    Takes no lock of the event loop's and needs none of its steps: where the loop is stuck, the
    deadline passes and the answer becomes no.
    """

    def __init__(self, tracker: LeaseTracker, clock: Clock) -> None:
        self._tracker = tracker
        self._clock = clock
        self._process = os.getpid()

    @property
    def lease_ms(self) -> int:
        """The session's whole lease; 0 before there is one."""
        return self._tracker.lease_ms

    def left_ms(self) -> int:
        """Until the lease ends if no further heartbeat is acknowledged; 0 when it has."""
        return max(0, self._tracker.authority.until_ms - self._clock.member_ms())

    def terms(self) -> dict[int, int]:
        """Slot -> term, for all that this process owns at this instant."""
        if os.getpid() != self._process:
            return {}  # A forked child has the parent's memory, but not its authority.
        while True:
            authority = self._tracker.authority
            now = self._clock.member_ms()
            # Unchanged since before the clock was read: then it was true at that reading.
            if authority is self._tracker.authority:
                return dict(authority.terms) if now < authority.until_ms else {}

    def term(self, slot: int) -> int | None:
        if os.getpid() != self._process:
            return None
        while True:
            authority = self._tracker.authority
            term = authority.term(slot, self._clock.member_ms())
            if authority is self._tracker.authority:
                return term
