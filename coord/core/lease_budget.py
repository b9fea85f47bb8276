"""How much of a lease nodes and members may spend on waiting.

    | heartbeat interval |             budget             | election | drift |
                         | pacing, stop margin | backoff  |

The leader may fail silently just as a heartbeat is due, so the lease must then outlast an election.
Only the rest, the *budget*, may be spent: first by nodes that postpone the election
(`engine.raft.backoff`), and then by a primary that renews later (`client.lease.pace`).
"""

from dataclasses import dataclass

from coord.core.leases import holder_deadline_ms

BACKOFF_TIMEOUTS = 3
"""The largest backoff, in shortest election timeouts. With the defaults the longest timeout is then
1 s, after which a silent link is closed anyway."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseBudget:
    election_min_ms: int
    election_ms: int
    """From a leader's silent failure until the next has renewed the leases, without backoff."""
    heartbeat_ms: int = 0
    """0: a third of the lease."""
    drift_ppm: int = 0

    def total_ms(self, lease_ms: int) -> int:
        valid_ms = holder_deadline_ms(0, lease_ms, self.drift_ppm)
        return max(0, valid_ms - (self.heartbeat_ms or lease_ms // 3) - self.election_ms)

    def backoff_ms(self, lease_ms: int) -> int:
        """The nodes' part, if this is the shortest lease. They leave half for what only a primary
        knows: how late its answers are, and how early it stops its work. But they take one timeout
        if the budget has it, so that a short lease does not keep slow nodes from electing."""
        total_ms, timeout_ms = self.total_ms(lease_ms), self.election_min_ms
        return min(max(total_ms // 2, timeout_ms), total_ms, BACKOFF_TIMEOUTS * timeout_ms)

    @property
    def reserve_ms(self) -> int:
        """What a primary leaves for an election. It includes the largest backoff, because the
        session with the shortest lease may end at any time."""
        return self.election_ms + BACKOFF_TIMEOUTS * self.election_min_ms
