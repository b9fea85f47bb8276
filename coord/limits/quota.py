"""A bound on something that clients hold for a while: open calls, or bytes in buffers."""

import asyncio
from collections import deque
from collections.abc import Hashable

from coord.errors import TooMuch


class Quota:
    """Counts units per client and in total.

    A client that holds nothing always gets its first request, whatever its size and however much
    the others hold. So other clients cannot lock it out, and a request larger than the limit is
    served alone instead of never.
    """

    def __init__(self, what: str, *, per_client: int, total: int) -> None:
        """`what`: the units in the plural, for error messages."""
        self._what = what
        self._per_client = per_client
        self._total = total
        self._used = 0
        self._held: dict[Hashable, int] = {}
        self._waiting: dict[Hashable, deque[tuple[int, asyncio.Future[None]]]] = {}

    def take(self, client: Hashable, units: int = 1) -> None:
        """Raises TooMuch if the units are not available."""
        if not self._fits(client, units):
            own = self._held[client] + units > self._per_client
            scope, limit = ("per client", self._per_client) if own else ("in total", self._total)
            raise TooMuch(
                f"this node allows {limit} {self._what} {scope}; retry later or use another node",
                limit=limit,
            )
        self.force(client, units)

    async def acquire(self, client: Hashable, units: int = 1) -> None:
        """Waits until enough was released. The caller must bound the waiters."""
        if client not in self._waiting and self._fits(client, units):
            self.force(client, units)
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(client, deque()).append((units, waiter))
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():
                self.release(client, units)
            elif (units, waiter) in self._waiting.get(client, ()):
                self._waiting[client].remove((units, waiter))
                self._wake(client)
            raise

    def force(self, client: Hashable, units: int = 1) -> None:
        """Takes units even beyond the limit, for something that must not be refused."""
        self._held[client] = self._held.get(client, 0) + units
        self._used += units

    def release(self, client: Hashable, units: int = 1) -> None:
        self._used -= units
        self._held[client] -= units
        if not self._held[client]:
            del self._held[client]
        for waiting in list(self._waiting):  # Others may be waiting for the total.
            self._wake(waiting)

    def _fits(self, client: Hashable, units: int) -> bool:
        held = self._held.get(client, 0)
        return not held or (held + units <= self._per_client and self._used + units <= self._total)

    def _wake(self, client: Hashable) -> None:
        waiting = self._waiting[client]
        while waiting and self._fits(client, waiting[0][0]):
            units, waiter = waiting.popleft()
            if not waiter.cancelled():
                self.force(client, units)
                waiter.set_result(None)
        if not waiting:
            del self._waiting[client]
