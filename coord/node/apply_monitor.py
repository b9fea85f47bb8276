"""Finds out whether this node has stopped applying the log, and whether another would do better.

It does no I/O. Time is counted in checks, so that a pause of the whole process does not count: the
node may be about to continue, and its peers may have been paused as well.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from coord.errors import Unavailable

CHECK_MS: Final = 100
LATE_CHECKS: Final = 2
"""More than the longest window in which heartbeats are batched."""
BEHIND_CHECKS: Final = 10
ISOLATED_CHECKS: Final = 20
"""Two of the intervals at which nodes send reports."""


def fallen_behind(node: str) -> Unavailable:
    return Unavailable(
        f"node {node} makes no progress while others do (a hung disk, or no connection to the "
        f"leader): try another node"
    )


class PeerProgress(NamedTuple):
    """From a peer's latest report."""

    applied: int
    age_ms: float
    votes: bool


class ApplyMonitor:
    def __init__(self, check_ms: int = CHECK_MS) -> None:
        self.check_ms = check_ms
        self.behind = False
        """Another node has applied entries that this one has been lacking for a second, and this
        one applies none. The node that is furthest ahead is never behind, so a client that leaves
        such nodes comes to rest."""
        self.isolated = False
        """This node applies nothing and hears from no majority. It cannot tell whether the others
        have one."""
        self.applied = 0
        self._idle_checks = 0
        self._behind_checks = 0

    @property
    def idle(self) -> bool:
        """Nothing was applied recently. A heartbeat that is waiting at this node is late."""
        return self._idle_checks >= LATE_CHECKS

    def check(
        self, applied: int, peers: Sequence[PeerProgress], *, peers_needed: int, sync_ms: float
    ) -> None:
        """Call this every `check_ms`. `peers_needed`: the other voters that a majority takes.
        `sync_ms`: the last disk sync. A node that is slow but steady must keep its clients, which
        may reach no other."""
        if applied != self.applied:
            self.applied, self._idle_checks, self._behind_checks = applied, 0, 0
        else:
            self._idle_checks += 1
        recent = [peer for peer in peers if peer.age_ms < ISOLATED_CHECKS * self.check_ms]
        ahead = [peer for peer in recent if peer.applied > applied]
        self._behind_checks = self._behind_checks + 1 if ahead else 0
        behind_ms = (self._behind_checks - 1) * self.check_ms
        # The last report of a leader that has failed may be ahead too, so it takes a later one.
        self.behind = behind_ms >= BEHIND_CHECKS * self.check_ms + 2 * sync_ms and any(
            peer.age_ms < behind_ms for peer in ahead
        )
        self.isolated = (
            self._idle_checks >= ISOLATED_CHECKS
            and sum(peer.votes for peer in recent) < peers_needed
        )
