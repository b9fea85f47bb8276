"""Chooses the node to try next. Does no I/O: the time and the random source are passed in.

Every node serves every call, so the order affects only latency. A node that just failed comes last,
one that is shutting down is avoided, and the nodes that it redirects to come first.

Each client shuffles the order, so the clients of a failed node spread over all the others. They
return gradually once it has recovered; otherwise the node that restarted last would stay idle.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from coord.ports import RandomSource

BACKOFF_MS = (100, 300, 500)
"""Backoff after a node's first, second and each further consecutive failure. Short, because a lease
may be running out; jittered, so that a thousand members do not reconnect at once."""
LEAVING_MS = 3_000
"""How long a node that announced its shutdown stays the last choice: about one restart."""
PREFERRED_RETRY_MS = 30_000
"""A client retries its preferred node after one to two times this delay. The delay is random
because thousands of clients may have left that node together."""
ENDPOINTS_MAX = 32
"""Maximum endpoints kept, including those from redirects: more than any cluster has."""


@dataclass(slots=True)
class _Node:
    failures: int = 0
    not_before_ms: int | None = None


class Endpoints:
    """The cluster's nodes as one client sees them, best first."""

    def __init__(self, endpoints: Sequence[str], rng: RandomSource) -> None:
        if not endpoints:
            raise ValueError("no endpoints: name at least one node as host:port")
        self._rng = rng
        remaining, self._nodes = list(endpoints), dict[str, _Node]()
        while remaining:
            self._nodes[remaining.pop(int(rng.fraction() * len(remaining)))] = _Node()
        self._preferred = next(iter(self._nodes))
        self._return_at_ms: int | None = None
        """When to retry the preferred node."""

    def __iter__(self) -> Iterator[str]:
        return iter(tuple(self._nodes))

    def pick(self, now: int, avoid: Collection[str] = ()) -> tuple[str, int]:
        """Returns the node to try next and the ms to wait first. Nodes in `avoid` are skipped
        unless there is no other."""
        names = [name for name in self._nodes if name not in avoid] or list(self._nodes)
        waits = {name: self._backoff_left_ms(name, now) for name in names}
        best = min(names, key=waits.__getitem__)
        return best, waits[best]

    def preferred_to_retry(self, name: str, now: int) -> str | None:
        """Returns the preferred node if a client that now uses `name` is due to retry it."""
        if name == self._preferred or self._preferred not in self._nodes:
            self._return_at_ms = None
        elif self._return_at_ms is None:
            self._return_at_ms = now + int(PREFERRED_RETRY_MS * (1 + self._rng.fraction()))
        elif now >= self._return_at_ms:
            self._return_at_ms = None
            return None if self._backoff_left_ms(self._preferred, now) else self._preferred
        return None

    def mark_healthy(self, name: str) -> None:
        if name in self._nodes:
            self._nodes[name] = _Node()

    def mark_failed(self, name: str, now: int) -> None:
        node = self._move_to_end(name)
        step = BACKOFF_MS[min(node.failures, len(BACKOFF_MS) - 1)]
        node.failures += 1
        node.not_before_ms = now + int(step * (0.5 + self._rng.fraction()))

    def mark_leaving(self, name: str, to: Sequence[str], now: int) -> None:
        """Node `name` is shutting down and redirects its clients to the endpoints `to`."""
        self._move_to_end(name).not_before_ms = now + LEAVING_MS
        suggested = {other: self._nodes.pop(other, _Node()) for other in to if other != name}
        self._nodes = {**suggested, **self._nodes}
        while len(self._nodes) > ENDPOINTS_MAX:
            self._nodes.popitem()

    def _backoff_left_ms(self, name: str, now: int) -> int:
        at = self._nodes[name].not_before_ms
        return 0 if at is None else max(0, at - now)

    def _move_to_end(self, name: str) -> _Node:
        node = self._nodes.pop(name, _Node())
        self._nodes[name] = node
        return node
