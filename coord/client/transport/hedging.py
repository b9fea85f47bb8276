"""Decides when a member whose heartbeat is unanswered tries a further path. Does no I/O.

Each attempt may cost a TLS handshake, and when all nodes are slow, all members make them at once,
which slows the nodes further. So attempts come as late as the lease allows. With a lease of 3 s,
three nodes, and the last acknowledged heartbeat sent at 0 s:

    1.0 s    the next heartbeat is sent, and not answered
    1.5 s    a second node is tried; at 2.0 s if the first is known to be alive
    2.0 s    the third node
    2.5 s    a new connection to the first
    3.0 s    the lease ends; from now on there is one attempt every few seconds

The member stays with the first path that answers. It keeps spare streams to up to two other nodes,
so that an attempt there needs no handshake, and it moves at once if its stream ends. The new
connection helps if a NAT gateway has dropped the old one, or the node's name has a new address.
With only one address, every attempt uses a new connection. In failsafe mode, the member goes on
trying every node and a new connection within each lease.
"""

from collections.abc import Hashable

from coord.client.lease.records import Lease

ATTEMPTS_MIN = 3
SINGLE_ADDRESS_ATTEMPTS = 4
"""A load balancer may lead to a failed node several times in a row."""
EXPIRED_PAUSE_MS = 4_000
"""The longest pause between attempts once the lease has ended."""
UNANSWERED_MAX, UNANSWERED_NEW_MAX = 32, 8
SPARE_IDLE_MS = 10_000
"""Spare streams are checked after one to two times this long. Those that have been unused for this
long are closed, unless they are among the ones that a member keeps."""


class Unanswered:
    """The attempts of a process's members that have had no answer yet.

    Their number is limited for each node, so that members make attempts only as fast as they are
    answered. If the nodes have stalled or the process is overloaded, more would add to the backlog.
    Attempts on `new` connections count separately, since all old ones may be dead. An attempt
    counts only until `until_s`: its answer may never come, and its event loop may have ended.

    Replacing a member's last stream counts as an attempt too. Above the limit, the member waits
    while more than half of its lease is left, so that the leases that end first are renewed first.
    """

    def __init__(self) -> None:
        self._attempts: dict[Hashable, tuple[str, bool, float]] = {}

    def add(self, attempt: Hashable, endpoint: str, *, new: bool, until_s: float) -> None:
        self._attempts[attempt] = endpoint, new, until_s

    def discard(self, attempt: Hashable) -> None:
        self._attempts.pop(attempt, None)

    def any(self, now_s: float) -> bool:
        return any(now_s < until_s for _, _, until_s in self._attempts.copy().values())

    def is_full(self, endpoint: str, now_s: float, *, new: bool) -> bool:
        room = UNANSWERED_NEW_MAX if new else UNANSWERED_MAX
        # A copy, because other threads change it.
        for attempt, (other, is_new, until_s) in self._attempts.copy().items():
            if now_s >= until_s:
                self.discard(attempt)
            elif other == endpoint and is_new == new and not (room := room - 1):
                return True
        return False


def first_attempt_ms(lease: Lease, sent_ms: int, endpoints: int) -> int:
    """When to begin if the heartbeat sent at `sent_ms` stays unanswered. One that was sent early,
    as on a new stream, gets as long as the regular one would have."""
    if sent_ms >= lease.ends_ms:
        return sent_ms + _expired_pause_ms(lease, _attempts(endpoints))
    regular_ms = lease.ends_ms - lease.length_ms + lease.heartbeat_ms
    at_ms = max(sent_ms, regular_ms) + lease.heartbeat_ms // 2
    # A single address probably leads to the same node again, so only a lease at risk justifies it.
    return at_ms if endpoints > 1 else max(at_ms, lease.ends_ms - lease.length_ms // 2)


def latest_start_ms(lease: Lease, first_ms: int) -> int:
    """How long the first attempt may be postponed. A node that is alive may still be cut off, so a
    third of the lease is kept for the others."""
    if lease.is_urgent:
        return first_ms
    return min(first_ms + lease.heartbeat_ms, lease.ends_ms - lease.length_ms // 3)


def next_attempt_ms(lease: Lease, now: int, made: int, endpoints: int) -> int:
    """Spreads the attempts over the rest of the lease: one for each other node, and one for a new
    connection. Returns the end of the lease after the last."""
    attempts = _attempts(endpoints)
    if now >= lease.ends_ms:
        return now + _expired_pause_ms(lease, attempts)
    return now + (lease.ends_ms - now) // (max(0, attempts - made) + 1)


def _attempts(endpoints: int) -> int:
    return SINGLE_ADDRESS_ATTEMPTS if endpoints == 1 else max(ATTEMPTS_MIN, endpoints)


def _expired_pause_ms(lease: Lease, attempts: int) -> int:
    if lease.failsafe:
        return lease.length_ms // attempts
    return min(2 * lease.length_ms, EXPIRED_PAUSE_MS)
