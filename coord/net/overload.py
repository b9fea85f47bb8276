"""Notices that an event loop cannot keep up with its members' heartbeats, and admits further
members only while it can. Nodes use it, and so do processes that run many members.

A late loop with few members is not overloaded in this sense: fewer heartbeats would not help it.
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from math import exp, inf
from typing import Final
from weakref import WeakValueDictionary

from coord.system import thread_cpu_s
from coord.system.process import thread_wait_s

STREAMS_MIN: Final = 24
"""This many streams must have carried a heartbeat within `WINDOW_S`."""
WINDOW_S: Final = 1.0
PROBE_S: Final = 0.07
"""Out of step with heartbeats and CPU quotas, which have periods of 100 ms."""
LATE_S: Final = 0.025
"""A renewal takes about ten turns of the loop, and each then adds this much."""
SMOOTHING_S: Final = 0.4
OWN_SHARE_MIN: Final = 0.08
"""Of a loop's time. Timers and answers are about two fifths of all that its members do."""
ADMIT_GAP_S: Final = 0.01
STANDBY_GAP_S: Final = 1.0
"""Even an overloaded loop admits a standby this often, so that groups regain their redundancy."""


class LoadMeter:
    """For one event loop. It sets timers only while that has many streams."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._loop = loop
        self._streams: set[Hashable] = set()
        self._since_s = self._crowded_until_s = self._busy_until_s = -inf
        self._spare_s = self._admitted_s = -inf
        self.crowded = False
        """Whether the loop has had many streams lately."""
        self.busy = False
        """Whether it is nearly overloaded, or was so a moment ago. It implies `crowded`."""
        self.late_s = 0.0
        """How late the loop runs a timer, as a moving average."""
        self.handled_s = self._own_share = 0.0
        """Members add the CPU time in which they handle timers and messages."""
        self._cpu_s = self._wait_s = 0.0
        self._turns, self._connecting = asyncio.Lock(), asyncio.Lock()

    @staticmethod
    def of_members() -> "LoadMeter":
        """The one that the running loop's members share."""
        loop = asyncio.get_running_loop()
        return _meters.setdefault(id(loop), LoadMeter(loop))

    @property
    def overloaded(self) -> bool:
        return self.late_s > LATE_S

    @property
    def slowed_by_members(self) -> bool:
        """Whether it is late, and not because of the application's own work."""
        return self.late_s > LATE_S and self._own_share > OWN_SHARE_MIN

    def count(self, stream: Hashable) -> None:
        """A heartbeat or an acknowledgement has arrived on this stream."""
        now_s = asyncio.get_running_loop().time()
        if now_s > self._since_s + WINDOW_S:
            self._streams, self._since_s = set(), now_s
        self._streams.add(stream)
        # In overload, few streams may get a turn.
        if len(self._streams) >= (STREAMS_MIN // 4 if self.overloaded else STREAMS_MIN):
            self.keep_measuring()

    def keep_measuring(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self._crowded_until_s = now_s + 2 * WINDOW_S
        if not self.crowded:
            self._probe(now_s)

    async def admit(self, can_wait: Callable[[], bool] = lambda: False) -> None:
        """Spaces new sessions by a few turns of the loop, so that the load of each shows before
        many more have followed. In overload, one that `can_wait` lets the others pass. Callers must
        bound their own number."""
        loop = asyncio.get_running_loop()
        self.count(object())  # Perhaps all members have lost their sessions.
        while self.crowded:
            async with self._turns:
                self.keep_measuring()
                is_full = self.overloaded and loop.time() < self._admitted_s + STANDBY_GAP_S
                if not (is_full and can_wait()):
                    # Far behind, a new primary would only lose its role again.
                    turns = 2 * max(1, self.late_s / LATE_S)
                    await sleep(ADMIT_GAP_S + turns * self.late_s)
                    self._admitted_s = loop.time()
                    return
            await sleep(STANDBY_GAP_S / 2)

    @asynccontextmanager
    async def connecting(self, wait_s: float) -> AsyncIterator[None]:
        """For a new member's handshakes, which cost as much as dozens of heartbeats. A busy loop
        lets one member at a time make them, unless it has waited for `wait_s`."""
        async with AsyncExitStack() as turn:
            if self.busy:
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await turn.enter_async_context(self._connecting)
                        await self.admit()
            if not self.busy:
                await turn.aclose()
            yield

    def admit_spare(self) -> bool:
        """Whether there is room now for a handshake that can wait."""
        if not self.crowded:
            return True
        now_s = asyncio.get_running_loop().time()
        if now_s < self._spare_s + (PROBE_S if self.busy else ADMIT_GAP_S):
            return False
        self._spare_s = now_s
        return True

    def _take_handled_s(self) -> float:
        """With its part of the thread's wait for a core. Otherwise a process that gets little CPU
        would blame the application, and go on sending everything."""
        handled_s, self.handled_s = self.handled_s, 0
        if self._loop is None:  # It has no members.
            return 0
        cpu_s, wait_s = thread_cpu_s() - self._cpu_s, thread_wait_s() - self._wait_s
        self._cpu_s += cpu_s
        self._wait_s += wait_s
        return handled_s * (1 + max(0, wait_s) / cpu_s) if cpu_s > 0 and self.crowded else 0

    def _probe(self, due_s: float) -> None:
        loop = asyncio.get_running_loop()
        late_s = (now_s := loop.time()) - due_s
        handled_s = self._take_handled_s()
        self.crowded = due_s < self._crowded_until_s
        if self.crowded:
            weight = 1 - exp(-(PROBE_S + late_s) / SMOOTHING_S)
            self.late_s += weight * (min(late_s, 4 * LATE_S) - self.late_s)
            self._own_share += weight * (min(1, handled_s / (PROBE_S + late_s)) - self._own_share)
            if self.late_s > LATE_S / 2:
                self._busy_until_s = now_s + WINDOW_S
            loop.call_later(PROBE_S, self._probe, now_s + PROBE_S)
        else:
            self.late_s = 0.0
        self.busy = self.crowded and now_s < self._busy_until_s


_meters: WeakValueDictionary[int, LoadMeter] = WeakValueDictionary()
"""By the id of the loop, which such a meter keeps alive."""
