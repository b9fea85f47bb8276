"""Notices commits and promotions that make no progress. No I/O."""

from collections.abc import Hashable, Iterable
from typing import Final

from coord.interfaces import NodeMs
from coord.system.timeouts import scaled

STALL_MS: Final = 3000
"""Longer than a primary under `on` takes to continue without such a standby."""
PROMOTION_STALL_MS: Final = 10_000
"""After this long without progress, a promotion is given up if another member can take over."""
STANDBY_STALLED: Final = (
    "commits wait for a standby that is connected but does not acknowledge them; check the "
    "standbys' servers, disks and network"
)


class StallTimer:
    """Measures the age of a primary's oldest wait, by comparing samples."""

    def __init__(self) -> None:
        self._since_ms: dict[Hashable, NodeMs] = {}
        """For each wait in the last sample: since when it has been in every sample."""

    def update(self, now: NodeMs, waits: Iterable[Hashable]) -> bool:
        """`waits` has a value for each present wait, which changes whenever that makes progress.
        Returns whether one has made none for STALL_MS."""
        self._since_ms = {wait: self._since_ms.get(wait, now) for wait in waits}
        return any(now - since >= scaled(STALL_MS) for since in self._since_ms.values())
