"""The work that a member has demoted and that still runs."""

from collections.abc import Collection
from dataclasses import dataclass
from heapq import heappop, heappush

from coord.interfaces import MemberMs


@dataclass(frozen=True, slots=True)
class Stopping:
    term: int
    owned: bool
    """The coordinator still counts the slot as owned, so Released is due when the work stops."""
    stepping_down: bool


class StoppingWork:
    """Slots that were demoted and whose work has not stopped yet.

    No method scans all slots, because a member may have to stop thousands at once.
    """

    def __init__(self) -> None:
        self._by_slot: dict[int, Stopping] = {}
        self._demotions: list[tuple[MemberMs, int, int]] = []
        """A heap of (time, slot, term). Entries of finished work are removed lazily."""

    @property
    def slots(self) -> Collection[int]:
        return self._by_slot.keys()

    def add(self, slot: int, stopping: Stopping, *, since_ms: MemberMs) -> None:
        self._by_slot[slot] = stopping
        heappush(self._demotions, (since_ms, slot, stopping.term))

    def contains(self, slot: int, term: int) -> bool:
        stopping = self._by_slot.get(slot)
        return stopping is not None and stopping.term == term

    def owned_term(self, slot: int) -> int | None:
        """The term whose work is stopping, unless the coordinator had ended it already."""
        stopping = self._by_slot.get(slot)
        return stopping.term if stopping is not None and stopping.owned else None

    def pop(self, slot: int, term: int) -> Stopping | None:
        """Returns None if no work was stopping under this term."""
        return self._by_slot.pop(slot) if self.contains(slot, term) else None

    def is_overdue(self, now: MemberMs, timeout_ms: int) -> bool:
        """Whether any work has been stopping for `timeout_ms`."""
        while self._demotions:
            since_ms, slot, term = self._demotions[0]
            if self.contains(slot, term):
                return now >= since_ms + timeout_ms
            heappop(self._demotions)
        return False
