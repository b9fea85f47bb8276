"""Notices that a node's event loop cannot keep up with its members' heartbeats, and admits further
members only while it can.

A late loop with few members is not overloaded in this sense: fewer heartbeats would not help it.
So this keeps an average that limits the weight of one long delay, whereas the SDK's
`coord.client.runtime.lateness` records each delay in full.
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Hashable
from math import exp, inf
from typing import Final

STREAMS_MIN: Final = 24
"""This many streams must have carried a heartbeat within `WINDOW_S`."""
WINDOW_S: Final = 1.0
PROBE_S: Final = 0.07
"""Out of step with heartbeats and CPU quotas, which have periods of 100 ms."""
LATE_S: Final = 0.025
"""A renewal takes about ten turns of the loop, and each then adds this much."""
SMOOTHING_S: Final = 0.4
ADMIT_GAP_S: Final = 0.01
STANDBY_GAP_S: Final = 1.0
"""Even an overloaded loop admits a standby this often, so that groups regain their redundancy."""


class LoadMeter:
    """For one event loop. It sets timers only while that has many streams."""

    def __init__(self) -> None:
        self._streams: set[Hashable] = set()
        self._since_s = self._crowded_until_s = self._busy_until_s = -inf
        self._admitted_s = -inf
        self.crowded = False
        """Whether the loop has had many streams lately."""
        self.busy = False
        """Whether it is nearly overloaded, or was so a moment ago. It implies `crowded`."""
        self.late_s = 0.0
        """How late the loop runs a timer, as a moving average."""
        self._turns = asyncio.Lock()

    @property
    def overloaded(self) -> bool:
        return self.late_s > LATE_S

    def count(self, stream: Hashable) -> None:
        """A heartbeat has arrived on this stream."""
        now_s = asyncio.get_running_loop().time()
        if now_s > self._since_s + WINDOW_S:
            self._streams, self._since_s = set(), now_s
        self._streams.add(stream)
        # In overload, few streams may get a turn.
        if len(self._streams) >= (STREAMS_MIN // 4 if self.overloaded else STREAMS_MIN):
            self._keep_measuring()

    def _keep_measuring(self) -> None:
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
                self._keep_measuring()
                is_full = self.overloaded and loop.time() < self._admitted_s + STANDBY_GAP_S
                if not (is_full and can_wait()):
                    # Far behind, a new primary would only lose its role again.
                    turns = 2 * max(1, self.late_s / LATE_S)
                    await sleep(ADMIT_GAP_S + turns * self.late_s)
                    self._admitted_s = loop.time()
                    return
            await sleep(STANDBY_GAP_S / 2)

    def _probe(self, due_s: float) -> None:
        loop = asyncio.get_running_loop()
        late_s = (now_s := loop.time()) - due_s
        self.crowded = due_s < self._crowded_until_s
        if self.crowded:
            weight = 1 - exp(-(PROBE_S + late_s) / SMOOTHING_S)
            self.late_s += weight * (min(late_s, 4 * LATE_S) - self.late_s)
            if self.late_s > LATE_S / 2:
                self._busy_until_s = now_s + WINDOW_S
            loop.call_later(PROBE_S, self._probe, now_s + PROBE_S)
        else:
            self.late_s = 0.0
        self.busy = self.crowded and now_s < self._busy_until_s
