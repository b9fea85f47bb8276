"""Which node to try next. Pure: time is an argument, chance a port.

Any node serves every call, so the order matters only for speed: a node that just failed comes last,
one that says it is leaving is left alone, nodes that it names instead come first.

Each client has an order of its own: when a node fails, its clients are spread over all others. They
come back by and by when it works again; else the last ones to restart would have nothing to do.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from coord.ports import RandomSource

BACKOFF_MS = (100, 300, 500)
"""Waits after the first, second and every further failure in a row of the same node. Short, because
a lease may be running out; jittered, so that a thousand members do not come back in one instant."""
LEAVING_MS = 3_000
"""How long a node that said it is leaving is the last choice: about a restart."""
PREFERRED_RETRY_MS = 30_000
"""A client that had to leave its first node tries it again after so long; up to twice as long, by
chance, since thousands may have left it together."""
ENDPOINTS_MAX = 32
"""Nodes remembered, with those that others named: more than any cluster has."""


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
        rest, self._nodes = list(endpoints), dict[str, _Node]()
        while rest:
            self._nodes[rest.pop(int(rng.fraction() * len(rest)))] = _Node()
        self._home = next(iter(self._nodes))
        self._home_ms: int | None = None
        """When to try it again."""

    def __iter__(self) -> Iterator[str]:
        return iter(tuple(self._nodes))

    def pick(self, now: int, avoid: Collection[str] = ()) -> tuple[str, int]:
        """The node to try next, and how long to wait before (0: go). `avoid` is heeded as long as
        there is another node."""
        names = [name for name in self._nodes if name not in avoid] or list(self._nodes)
        waits = {name: self._wait(name, now) for name in names}
        best = min(names, key=waits.__getitem__)
        return best, waits[best]

    def home_from(self, name: str, now: int) -> str | None:
        """The node that a client of `name` should try now, because it belongs there."""
        if name == self._home or self._home not in self._nodes:
            self._home_ms = None
        elif self._home_ms is None:
            self._home_ms = now + int(PREFERRED_RETRY_MS * (1 + self._rng.fraction()))
        elif now >= self._home_ms:
            self._home_ms = None
            return None if self._wait(self._home, now) else self._home
        return None

    def worked(self, name: str) -> None:
        if name in self._nodes:
            self._nodes[name] = _Node()

    def failed(self, name: str, now: int) -> None:
        node = self._to_the_end(name)
        step = BACKOFF_MS[min(node.failures, len(BACKOFF_MS) - 1)]
        node.failures += 1
        node.not_before_ms = now + int(step * (0.5 + self._rng.fraction()))

    def redirected(self, name: str, to: Sequence[str], now: int) -> None:
        """`name` is leaving, and says where to go."""
        self._to_the_end(name).not_before_ms = now + LEAVING_MS
        named = {other: self._nodes.pop(other, _Node()) for other in to if other != name}
        self._nodes = {**named, **self._nodes}
        while len(self._nodes) > ENDPOINTS_MAX:
            self._nodes.popitem()

    def _wait(self, name: str, now: int) -> int:
        at = self._nodes[name].not_before_ms
        return 0 if at is None else max(0, at - now)

    def _to_the_end(self, name: str) -> _Node:
        node = self._nodes.pop(name, _Node())
        self._nodes[name] = node
        return node
