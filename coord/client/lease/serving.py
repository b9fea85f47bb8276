"""Decides which terms a heartbeat reports as taken. No lease rule depends on that.

States of a held term:

    starting --started--> unconfirmed --a heartbeat with it is committed--> (forgotten)
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import TypeAlias

SlotTerms: TypeAlias = tuple[tuple[int, int], ...]


class ServingState:
    """Whether the member can serve, and under which terms the nodes have yet to learn that it does.

    A change takes effect with the tracker's next event. Any thread may read the public attributes
    and call `are_all_starting`.
    """

    def __init__(self, taken_max: float) -> None:
        """One heartbeat reports at most `taken_max` terms."""
        self._taken_max = taken_max
        self.awaits_start = False
        """Whether the member serves under a new term only from `started` on, or else at once."""
        self.not_serving = ""
        """For `Beat.not_serving`: why the member's program cannot work now, or empty if it can.
        While it cannot, no term is reported as taken."""
        self.failed = False
        """The member reports its health as failed, which also holds back all terms."""
        self._starting: dict[int, int] = {}
        """Slot -> held term that awaits `started`."""
        self._unconfirmed: dict[int, int] = {}
        """Slot -> held term that has started, until a heartbeat with it is committed."""
        self._has_unsent = False
        """Some of `_unconfirmed` should not wait for the next regular heartbeat."""

    def set_awaits_start(self, awaits_start: bool) -> None:
        self.awaits_start = awaits_start

    def report_failed(self, failed: bool) -> None:
        self.failed = failed

    def report_not_serving(self, why: str) -> None:
        self.not_serving = why

    def are_all_starting(self, held: Mapping[int, int]) -> bool:
        """Whether the member holds terms, and all of them await `started`."""
        return 0 < len(self._starting) == len(held)

    def pending(self) -> SlotTerms:
        """The terms that are starting or unconfirmed."""
        return tuple((self._starting | self._unconfirmed).items())

    def needs_heartbeat(self) -> bool:
        return self._has_unsent and bool(self._unconfirmed) and self._can_serve()

    # Only the tracker calls the rest.

    def promoted(self, terms: Mapping[int, int]) -> None:
        if self.awaits_start:
            self._starting.update(terms)
        else:
            self._unconfirmed.update(terms)
            self._has_unsent = True

    def started(self, terms: Iterable[tuple[int, int]]) -> None:
        for slot, term in terms:
            if self._starting.get(slot) == term:
                self._unconfirmed[slot] = self._starting.pop(slot)
                self._has_unsent = True

    def demoted(self, slot: int) -> None:
        self._starting.pop(slot, None)
        self._unconfirmed.pop(slot, None)

    def next_taken(self) -> SlotTerms:
        """The terms for the heartbeat that is being sent."""
        if not self._unconfirmed:
            self._has_unsent = False
            return ()
        count = int(min(len(self._unconfirmed), self._taken_max)) if self._can_serve() else 0
        # Terms that are held back are reported as soon as the member can serve.
        self._has_unsent = count == 0
        return tuple(islice(self._unconfirmed.items(), count))

    def acked(self, taken: SlotTerms, *, vouched: bool) -> None:
        """Forgets committed terms. Vouched ones stay, because restarted nodes lose them."""
        for slot, term in taken:
            if self._unconfirmed.get(slot) == term:
                del self._unconfirmed[slot]
                if vouched:
                    self._unconfirmed[slot] = term  # It is repeated after the others.
        if len(taken) >= self._taken_max and not vouched:  # Further terms may not have fitted.
            self._has_unsent = True

    def _can_serve(self) -> bool:
        return not self.not_serving and not self.failed
