"""Tells which sessions have given no sign of life since an outage of the nodes.

After an outage, the nodes wait a whole lease before they end a session, although its member may
have died long ago. Such a session is *unheard*: its last renewal is older than its lease, and than
the end of this node's last time without a majority.

Each node decides that by itself, from the times in its log and from what it has vouched for. So it
does not matter who leads, and a node that was only absent itself finds recent renewals. The result
affects what is shown and where load balancers are sent, but no lease.
"""

from math import inf

from coord.core.ids import WallMs
from coord.core.state import Session
from coord.node.replica import Replica


class Outages:
    """Times are in ms of a monotonic clock that also runs while the process is frozen."""

    def __init__(self, replica: Replica, shortest_ms: float) -> None:
        """`shortest_ms`: a longer interval between two calls of `note_majority` is an outage."""
        self._replica = replica
        self._shortest_ms = shortest_ms
        self._majority_ms: float = -inf
        """When a majority last answered."""
        self._ended_ms: float = inf
        """When the last outage ended. The time before this node's start counts as one."""

    def note_majority(self, now_ms: float) -> None:
        if now_ms - self._majority_ms > self._shortest_ms:
            self._ended_ms = now_ms
        self._majority_ms = now_ms

    def is_overdue(self, session: Session) -> bool:
        """The cheap part of `is_unheard`: whether no renewal within its lease is known. In failsafe
        mode, a member needs none."""
        replica = self._replica
        if replica.state.groups[session.group].failsafe is not None:
            return False
        at_ms = self._renewed_ms(session)
        return not at_ms or self._age_ms(at_ms) > session.ttl_ms

    def is_unheard(self, session: Session, now_ms: float, *, raft_term: int, behind: bool) -> bool:
        """`behind`: others have applied entries that this node lacks, which may renew it."""
        if not self.is_overdue(session):
            return False
        if not (at_ms := self._renewed_ms(session)):
            # Nothing dates the snapshot with its last renewal. Outages end with an election.
            return not behind and raft_term != self._replica.snapshots.raft_term
        age_ms, newest_ms = self._age_ms(at_ms), self._replica.renewals.newest_ms
        if behind and age_ms - self._age_ms(newest_ms or at_ms) <= session.ttl_ms:
            return False
        has_just_ended = now_ms - self._majority_ms > self._shortest_ms
        return has_just_ended or now_ms - self._ended_ms < age_ms

    def _renewed_ms(self, session: Session) -> WallMs:
        """A snapshot has no times, so the renewals in it count as being as old as itself."""
        return self._replica.renewals.latest.get(session.handle, self._replica.snapshots.written_ms)

    def _age_ms(self, at_ms: WallMs) -> int:
        clock = self._replica.cluster_clock
        age_ms = clock.timeline.apparent_age_ms(at_ms, clock.now_ms())
        return abs(clock.now_ms() - at_ms) if age_ms is None else age_ms
