"""Lets the periodic jobs of a database's member rest while nothing happens.

A *sign* is a hint that something has changed, such as a write to the server's log. After one, jobs
run at their own short periods for AWAKE_S. Otherwise they *rest*, and run every REST_S. A sign only
decides when a job runs: the job then reads everything anew, so a missed sign costs time and nothing
else. sign_watch.py has the sources. A job that fails, or has unfinished work, notes a sign itself.
"""

import asyncio
import threading
from collections.abc import Callable
from enum import Enum, auto
from math import inf
from typing import Final

from coord.interfaces import NodeMs
from coord.system import monotonic_s
from coord.system.events import wait_at_most
from coord.system.timeouts import scaled

REST_S: Final = 8.0
"""With the time to report it, a fault that gives no sign is known within 10 s."""


class Sign(Enum):
    WORK = auto()
    """Data was written, or is not replicated yet. It wakes only the jobs that ask for it."""
    STATE = auto()
    """Any other change of a server. It wakes all jobs."""
    ROLE = auto()
    """News from the nodes. It wakes all jobs too, but each runs only when it would have without a
    rest: all at once would delay the promotion that callers may be waiting for."""


AWAKE_S: Final = {Sign.WORK: 1.0, Sign.STATE: 3.0, Sign.ROLE: 3.0}
"""Each job runs at least once more after this time."""
PROMPT_S: Final = 1.0
"""A job with a longer period takes every sign as it takes Sign.ROLE."""


class Signs:
    """The signs of one member. Any thread and event loop may use them."""

    def __init__(self) -> None:
        self._until_s = dict.fromkeys(Sign, inf)
        """Until when the jobs that each sign wakes keep their periods: for ever until the first
        `begin`. That of WORK is never the earlier one."""
        self._waiting: dict[Callable[[Sign], None], Sign] = {}
        """How to wake each resting job, and the sign that it asks for."""
        self._seen: dict[str, object] = {}
        """The last value that `observe` got from each source."""
        self._lock = threading.Lock()

    def begin(self) -> None:
        """Lets jobs rest, because the sources are watched from now on."""
        self._until_s = dict.fromkeys(Sign, monotonic_s() + scaled(AWAKE_S[Sign.STATE]))

    def note(self, sign: Sign = Sign.STATE) -> None:
        woken = [sign] if sign is Sign.WORK else list(Sign)
        until_s = monotonic_s() + scaled(AWAKE_S[sign])
        with self._lock:
            for one in woken:
                self._until_s[one] = max(self._until_s[one], until_s)
            for wake in [wake for wake, wanted in self._waiting.items() if wanted in woken]:
                del self._waiting[wake]
                wake(sign)

    def observe(self, source: str, value: object, sign: Sign = Sign.STATE) -> None:
        """Notes a sign if the value differs from the last one of this source."""
        if source not in self._seen or self._seen[source] != value:
            self._seen[source] = value
            self.note(sign)

    def is_quiet(self, sign: Sign = Sign.STATE, since_s: float | None = None) -> bool:
        """Whether the jobs that `sign` wakes may rest: now, or ever since that time."""
        return self._until_s[sign] <= (monotonic_s() if since_s is None else since_s)

    async def wait(self, sign: Sign, timeout_s: float) -> Sign | None:
        """Returns the first sign that ends the quiet, or None when the time is up."""
        event, loop, found = asyncio.Event(), asyncio.get_running_loop(), None

        def wake(by: Sign) -> None:
            nonlocal found
            found = by
            loop.call_soon_threadsafe(event.set)

        with self._lock:
            if not self.is_quiet(sign):
                return sign
            self._waiting[wake] = sign
        try:
            await wait_at_most(event, timeout_s)
        finally:
            with self._lock:
                self._waiting.pop(wake, None)
        return found


class Pace:
    """When one job runs. A loop that only runs the job uses `pause`, and any other `is_due`."""

    def __init__(self, signs: Signs, sign: Sign = Sign.STATE, rest_s: float = REST_S) -> None:
        self.signs = signs
        self._sign = sign
        self._rest_s = rest_s
        self._rested_s = 0.0
        """The sum of all rests that have ended."""
        self._resting_since_s: float | None = None
        self._due_at_s = 0.0
        """When `pause` last returned, or `is_due` was last true."""

    async def pause(self, period_s: float) -> bool:
        """Waits for the period, and then rests if there was no sign. Returns whether it did."""
        await asyncio.sleep(period_s)
        if rests := self.signs.is_quiet(self._sign, self._due_at_s):
            self._resting_since_s = since_s = monotonic_s()
            try:
                sign = await self.signs.wait(self._sign, self._rest_end_s() - since_s)
            finally:
                self._rested_s += monotonic_s() - since_s
                self._resting_since_s = None
            if sign is Sign.ROLE or (sign and period_s > scaled(PROMPT_S)):
                await asyncio.sleep((since_s - monotonic_s()) % period_s)
        self._due_at_s = monotonic_s()
        return rests

    def is_due(self) -> bool:
        """Whether there was a sign, or a rest has ended, since this was last true."""
        now_s = monotonic_s()
        if self.signs.is_quiet(self._sign, self._due_at_s) and now_s < self._rest_end_s():
            return False
        self._due_at_s = now_s
        return True

    def _rest_end_s(self) -> float:
        """The rests of all jobs end together, because waking up costs more than most jobs."""
        rest_s = scaled(self._rest_s)
        return (self._due_at_s // rest_s + 1) * rest_s

    def without_rests(self, now: NodeMs) -> NodeMs:
        """The time on a clock that stands still in `pause`'s rests. The age of what the job has
        seen goes by it, because nothing has changed during a rest."""
        since_s = self._resting_since_s
        rested_s = self._rested_s + (0 if since_s is None else monotonic_s() - since_s)
        return NodeMs(now - round(rested_s * 1000))
