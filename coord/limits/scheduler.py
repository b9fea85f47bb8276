"""Limits a class of work to a share of the event loop's time, and divides it between clients.

A `LoopShare` is a token bucket whose tokens are seconds. It runs a coroutine one step at a time (a
step is the code between two suspensions), measures each step and charges it to the bucket. While
the bucket is in debt no step starts, so the loop is free for Raft and lease renewals. Time that a
coroutine spends suspended costs nothing.

Steps are measured in elapsed time, not CPU time: on a node that is short of CPU they cost more, and
fewer of them run.

Waiting steps are ordered by start-time fair queuing: the client that has used least goes next, and
its steps run in the order of arrival. A client with expensive requests mostly delays itself.
"""

import asyncio
import bisect
import heapq
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Hashable
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Final, TypeAlias, TypeVar

from coord.errors import TooMuch
from coord.interfaces import Clock

T = TypeVar("T")

BURST_S: Final = 0.025
"""The bucket's capacity. A share blocks the loop for at most this long, plus one step."""
PAUSE_MAX_S: Final = 2.0
"""Debt is capped so that it is repaid in this time: a step during which the process was suspended
appears to have taken as long as the suspension."""
WAIT_MAX_S: Final = 5.0
QUEUED_PER_CLIENT: Final = 1_000
QUEUED_MAX: Final = 2_000
"""Beyond this, only a client with nothing in the queue may add to it."""
WAKE_BATCH: Final = 8
"""Waiting steps that are woken per iteration of the event loop."""
CLIENTS_REMEMBERED: Final = 10_000


_Waiter: TypeAlias = tuple[int, asyncio.Future[bool]]
"""A step's number in the order of arrival, and its future."""


@dataclass(slots=True)
class _ScheduledClient:
    used_s: float
    """Virtual time: the share's virtual time when the client became active, plus its charges."""
    waiting: deque[_Waiter] = field(default_factory=deque)
    """Each resolves to True when it is its turn, or to False when it has waited too long."""
    resumed: deque[_Waiter] = field(default_factory=deque)
    """Steps of work that has started. They go before `waiting`."""
    in_heap: bool = False

    def __len__(self) -> int:
        return len(self.waiting) + len(self.resumed)


class LoopShare:
    def __init__(self, clock: Clock, share: float, *, overhead_s: float = 0.0) -> None:
        """`share`: the fraction of the loop's time, in (0, 1]. `overhead_s`: charged for each `run`
        on top of its steps, for work that is done for it elsewhere."""
        self._clock = clock
        self._share = share
        self._overhead_s = overhead_s
        self._balance_s = BURST_S
        self._refilled_s = clock.engine_s()
        self._virtual_s = 0.0
        self._clients: dict[Hashable, _ScheduledClient] = {}
        self._heap: list[tuple[float, int, _ScheduledClient]] = []
        self._order = count()
        self._queued = 0
        self._dispatch_pending = False

    async def run(
        self, client: Hashable, work: Coroutine[Any, Any, T], *, wait_s: float | None = WAIT_MAX_S
    ) -> T:
        """Runs `work` within the share, on behalf of `client`.

        Raises TooMuch, without having started `work`, if the queue is full or the first step would
        wait longer than `wait_s`. Work that has started is delayed but never refused. With
        `wait_s=None` nothing is refused, and the caller must bound the queue.
        """
        try:
            await self.turn(client, wait_s=wait_s)
        except BaseException:
            work.close()
            raise
        self.charge(client, self._overhead_s)
        return await self._run_steps(client, work)

    def try_call(self, client: Hashable, function: Callable[[], T]) -> T | None:
        """Calls and charges `function` if the share has time now. Otherwise returns None."""
        if not self._is_free():
            return None
        started_s = self._clock.engine_s()
        try:
            return function()
        finally:
            self.charge(client, self._clock.engine_s() - started_s + self._overhead_s)

    async def turn(self, client: Hashable, *, wait_s: float | None = None) -> None:
        """Waits until `client` may do one step, which it then pays for with `charge`.

        Raises TooMuch as `run` does.
        """
        if self._is_free():
            return
        queued = self.queued(client)
        full = queued >= QUEUED_PER_CLIENT or (queued and self._queued >= QUEUED_MAX)
        if wait_s is not None and full:
            raise _overloaded(f"{queued} requests of this client are queued")
        loop = asyncio.get_running_loop()
        deadline = None if wait_s is None else loop.time() + wait_s
        if not await self._wait_for_time(client, deadline, resumed=False):
            raise _overloaded(f"the request was queued for {wait_s:.1f} s")

    def charge(self, client: Hashable, seconds: float) -> None:
        self._balance_s = max(self._refill() - seconds, -PAUSE_MAX_S * self._share)
        self._client(client).used_s += min(seconds, PAUSE_MAX_S * self._share)

    def pause(self, seconds: float) -> None:
        """Starts no step for at least this long, to leave the loop to more urgent work."""
        self._balance_s = min(self._refill(), -seconds * self._share)

    def queued(self, client: Hashable) -> int:
        """The number of the client's steps that wait for their turn."""
        entry = self._clients.get(client)
        return 0 if entry is None else len(entry)

    @types.coroutine
    def _run_steps(self, client: Hashable, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
        """Drives `work` as a task would. Exceptions and cancellation reach it without waiting."""
        error: BaseException | None = None
        while True:
            started_s = self._clock.engine_s()
            try:
                awaited = work.send(None) if error is None else work.throw(error)
            except StopIteration as returned:
                result: T = returned.value
                return result
            finally:
                error = None
                self.charge(client, self._clock.engine_s() - started_s)
            try:
                yield awaited
                if not self._is_free():
                    yield from self._wait_for_time(client, None, resumed=True).__await__()
            except BaseException as thrown:
                error = thrown

    def _is_free(self) -> bool:
        return not self._queued and self._refill() > 0

    def _refill(self) -> float:
        now_s = self._clock.engine_s()
        self._balance_s = min(BURST_S, self._balance_s + (now_s - self._refilled_s) * self._share)
        self._refilled_s = now_s
        return self._balance_s

    def _client(self, key: Hashable) -> _ScheduledClient:
        client = self._clients.get(key)
        if client is None:
            if len(self._clients) >= CLIENTS_REMEMBERED + self._queued:
                self._clients = {key: entry for key, entry in self._clients.items() if len(entry)}
            client = self._clients[key] = _ScheduledClient(self._virtual_s)
        return client

    async def _wait_for_time(self, key: Hashable, deadline: float | None, *, resumed: bool) -> bool:
        """Returns False if the deadline passes first."""
        client, number = self._client(key), next(self._order)
        queue = client.resumed if resumed else client.waiting
        while await self._wait(client, queue, number, deadline):
            # A step that was woken in the same batch may have emptied the bucket, and an earlier
            # one may have queued again for that reason.
            if self._refill() > 0 and not (queue and queue[0][0] < number):
                # Virtual time advances when a step starts, not when it is woken. Otherwise a cheap
                # client that has to queue again would lose its lead over the rest of its batch.
                self._virtual_s = max(self._virtual_s, client.used_s)
                return True
        return False

    async def _wait(
        self, client: _ScheduledClient, queue: deque[_Waiter], number: int, deadline: float | None
    ) -> bool:
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[bool] = loop.create_future()
        bisect.insort(queue, (number, waiter))
        self._queued += 1
        self._push(client)
        self._schedule()
        timer = None if deadline is None else loop.call_at(deadline, _resolve, waiter, False)
        try:
            return await waiter
        finally:
            self._queued -= 1
            if timer is not None:
                timer.cancel()
            if (waiter.cancelled() or not waiter.result()) and (number, waiter) in queue:
                queue.remove((number, waiter))

    def _push(self, client: _ScheduledClient) -> None:
        if not client.in_heap:
            client.in_heap = True
            # Idle time earns no credit. Debt is forgotten beyond one step of the maximum cost, so
            # that heavy use of an otherwise idle share is not held against a client later.
            max_s = self._virtual_s + PAUSE_MAX_S * self._share
            client.used_s = min(max(client.used_s, self._virtual_s), max_s)
            heapq.heappush(self._heap, (client.used_s, next(self._order), client))

    def _schedule(self) -> None:
        if self._heap and not self._dispatch_pending:
            self._dispatch_pending = True
            delay_s = max(0.0, -self._refill() / self._share)
            asyncio.get_running_loop().call_later(delay_s, self._dispatch)

    def _dispatch(self) -> None:
        """Wakes the next steps of the clients that have used least."""
        self._dispatch_pending = False
        woken = 0
        while self._heap and woken < WAKE_BATCH and self._refill() > 0:
            position_s, _, client = heapq.heappop(self._heap)
            client.in_heap = False
            if len(client) and position_s == client.used_s:  # Else it was charged meanwhile.
                woken += _resolve((client.resumed or client.waiting).popleft()[1], True)
            if len(client):
                self._push(client)
        self._schedule()


def _resolve(waiter: asyncio.Future[bool], result: bool) -> bool:
    if waiter.done():
        return False
    waiter.set_result(result)
    return True


def _overloaded(reason: str) -> TooMuch:
    return TooMuch(
        f"this node is overloaded ({reason}); nothing was done. Retry later or use another node"
    )
