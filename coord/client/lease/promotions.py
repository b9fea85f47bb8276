"""Orders and batches a member's promotions. It can only delay one; the lease rules allow it."""

from collections import OrderedDict
from collections.abc import Iterable

UNCONFIRMED_MAX = 1_000
"""Maximum promotions since the last acknowledged heartbeat, and terms in one heartbeat. This renews
the lease between batches of callbacks and keeps a heartbeat at 15 KB; nodes accept 256 KiB."""


class PromotionQueue:
    """The slots that may have a grant to accept or refuse, so that no event scans all slots."""

    def __init__(self, batch_max: float) -> None:
        self._batch_max = batch_max
        self._slots: OrderedDict[int, None] = OrderedDict()
        """An ordered set. A slot that has to wait leaves it, and is added again after the wait."""
        self._deferred: set[int] = set()
        """Slots that wait after a failed promotion."""
        self.count = 0
        """All promotions so far."""
        self._acked = 0
        """What `count` was when the newest acknowledged heartbeat was sent, or when the last
        session ended. It is at most `_batch_max` behind."""

    def __bool__(self) -> bool:
        return bool(self._slots)

    @property
    def is_batch_full(self) -> bool:
        """Whether further promotions wait for an acknowledgement."""
        return self.count - self._acked >= self._batch_max

    def replace(self, slots: Iterable[int]) -> None:
        self._slots = OrderedDict.fromkeys(slots)

    def add(self, slot: int) -> None:
        self._slots[slot] = None

    def pop(self) -> int | None:
        """The next slot that is not deferred. None if there is none, or the batch is full."""
        while self._slots and not self.is_batch_full:
            slot, _ = self._slots.popitem(last=False)
            if slot not in self._deferred:
                return slot
        return None

    def promoted(self) -> None:
        self.count += 1

    def acked(self, count: int) -> None:
        """A heartbeat that was sent after `count` promotions has been acknowledged."""
        self._acked = count

    def end_session(self) -> None:
        self._acked = self.count

    def is_deferred(self, slot: int) -> bool:
        return slot in self._deferred

    def defer(self, slot: int) -> None:
        self._deferred.add(slot)

    def end_deferrals(self) -> None:
        self._slots.update(dict.fromkeys(sorted(self._deferred)))
        self._deferred.clear()
