"""What must hold once a majority has vouched for a heartbeat, even if the member never hears.

- The session does not expire within a lease of the heartbeat's arrival.
- The session had not ended before that arrival, and one of its renewals is committed.
- The heartbeat's `taken` is applied in the end.
"""

from collections.abc import Callable, Sequence

from coord.core.events import Ended, Event, Renewed
from coord.core.ids import GroupName, Handle, SlotIndex, Term
from coord.core.state import Cause, Session, State
from tools.sim.env.clock import MS, World

ROUNDING_MS = 2
"""The asking node and the voter both count in whole ms."""

Taken = Sequence[tuple[SlotIndex, Term]]


class VouchingChecker:
    def __init__(self, world: World, fail: Callable[[str], None], *, excess_drift: bool) -> None:
        self.acks = 0
        self.taken: set[tuple[GroupName, SlotIndex, Term]] = set()
        """What came with vouched heartbeats."""
        self._world = world
        self._fail = fail
        self._excess_drift = excess_drift
        self._heartbeats: dict[tuple[Handle, int], tuple[int, Session, Taken]] = {}
        """By sequence number, with the time of the first arrival at any node."""
        self._lease_ends_us: dict[Handle, int] = {}
        self._endings: dict[Handle, tuple[int, Cause]] = {}
        self._renewed: set[Handle] = set()

    def restored(self) -> None:
        """After a restore or a rollback, a handle can belong to another session."""
        for records in (self.taken, self._heartbeats, self._lease_ends_us, self._endings):
            records.clear()

    def received(self, session: Session, sequence: int, taken: Taken) -> None:
        record = (self._world.now_us, session, taken)
        self._heartbeats.setdefault((session.handle, sequence), record)

    def vouched(self, handle: Handle, sequence: int) -> None:
        self.acks += 1
        arrived_us, session, taken = self._heartbeats[handle, sequence]
        self.taken.update((session.group, slot, term) for slot, term in taken)
        end_us = arrived_us + (session.ttl_ms - ROUNDING_MS) * MS
        self._lease_ends_us[handle] = max(end_us, self._lease_ends_us.get(handle, 0))
        if handle not in self._renewed:
            self._fail(f"session {handle} was vouched for before its first renewal")
        if handle in self._endings:
            ended_us, cause = self._endings[handle]
            # A lock also ends with its holder's release, which needs no protection.
            if ended_us < arrived_us and (cause is Cause.ASSERTED or not session.lock):
                self._fail(f"session {handle} was vouched for after its end: {cause.name.lower()}")
            self._check_expiry(handle)

    def applied(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, Renewed):
                self._renewed.update(event.handles)
            elif isinstance(event, Ended):
                self._endings[event.session.handle] = (self._world.now_us, event.cause)
                self._check_expiry(event.session.handle)

    def _check_expiry(self, handle: Handle) -> None:
        ended_us, cause = self._endings[handle]
        left_ms = (self._lease_ends_us.get(handle, 0) - ended_us) / MS
        if cause is Cause.EXPIRED and left_ms > 0 and not self._excess_drift:
            self._fail(f"session {handle} expired with {left_ms:.1f} ms of a vouched lease left")

    def find_unapplied(self, state: State) -> list[str]:
        return [
            f"term {slot.term} of {name}/{index} was vouched for as taken, but is still starting"
            for name, group in state.groups.items()
            for index, slot in enumerate(group.slots)
            if slot.owner and slot.starting and (name, index, slot.term) in self.taken
        ]
