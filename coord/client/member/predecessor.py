"""Decides whether a session that holds this member's id belongs to a dead process or a live one.

A node refuses both in the same way. A dead process's session ends with its lease, but that can take
longer than one lease: a node that restarts counts every lease from the start. So only a renewal
shows that the process is alive. It appears as a drop in `silent_for` under one leader.
"""

from dataclasses import dataclass

from coord.api.v1 import discovery_pb2
from coord.api.v1.discovery_pb2_grpc import DiscoveryServiceStub
from coord.client.transport.pool import ChannelPool
from coord.errors import AlreadyExists, CoordError

RETRY_MIN_MS, RETRY_MAX_MS = 100, 1_000
"""The limits of the gap between attempts to join, which is a twelfth of the lease."""
UNKNOWN_LEASE_MS = 1_000
"""Assumed while no node has named the lease."""
READ_TIMEOUT_S = 1.0
UNOBSERVED_LEASES = 3
"""If the session cannot be read, it counts as renewed after this many leases of refusals."""


@dataclass(frozen=True, slots=True)
class Observation:
    """The other session as a leader sees it."""

    raft_term: int
    silent_ms: int
    lease_ms: int


async def observe(pool: ChannelPool, group: str, member: str) -> Observation | None:
    """Returns None if the member has no session, or if the node does not answer."""
    endpoint, _ = pool.endpoints.pick(pool.clock.member_ms())
    request = discovery_pb2.ListMembersRequest(group=group)
    try:
        response = await pool.call(
            endpoint, DiscoveryServiceStub, "ListMembers", request, READ_TIMEOUT_S
        )
    except CoordError:
        pool.endpoints.mark_failed(endpoint, pool.clock.member_ms())
        return None
    for listed in response.members:
        if listed.id == member and listed.HasField("silent_for"):
            silent_ms, lease_ms = listed.silent_for.ToMilliseconds(), listed.lease.ToMilliseconds()
            return Observation(response.header.raft_term, silent_ms, lease_ms)
    return None


class Predecessor:
    """Does no I/O. Times are in ms on the member's clock."""

    def __init__(self, now: int, refusal: AlreadyExists, timeout_ms: int) -> None:
        """A process that keeps renewing is given one lease to exit, or `timeout_ms` if that is
        shorter."""
        self._lease_ms = int(refusal.facts.get("lease_ms", 0)) or UNKNOWN_LEASE_MS
        self._timeout_ms = timeout_ms
        self._since_ms = now
        self._last: Observation | None = None
        self._unobserved = 0

    @property
    def retry_ms(self) -> int:
        return max(RETRY_MIN_MS, min(RETRY_MAX_MS, self._lease_ms // 12))

    def is_overdue(self, now: int) -> bool:
        """Whether to observe the session. Listing a large group is too costly for every restart."""
        return now - self._since_ms >= min(self._lease_ms, self._timeout_ms)

    def is_alive(self, seen: Observation | None) -> bool:
        """Takes the observation that followed a refusal."""
        if seen is None:
            # Counts refusals instead of time, because no lease expires while there is no leader.
            self._unobserved += 1
            return self._unobserved * self.retry_ms >= UNOBSERVED_LEASES * self._lease_ms
        last, self._last = self._last, seen
        self._lease_ms, self._unobserved = seen.lease_ms, 0
        if last is None or last.raft_term != seen.raft_term:
            return False
        return seen.silent_ms < last.silent_ms
