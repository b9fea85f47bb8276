"""Measures, in the watchdog's thread, for how long an event loop has been blocked or closed.

The loop's members share this. If each late member probed the loop, they would make it later still.
Unlike `runtime.lateness`, which records delays to explain and prevent a lost lease, this needs no
timer in the loop. It tells a blocked loop from a busy one, for rule 3 of `overdue`.
"""

import asyncio
from contextlib import suppress
from weakref import WeakValueDictionary

from coord.client.callbacks.processes import Process
from coord.client.callbacks.watchdog import CHECK_MS, watchdog


class LoopProbe:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._answered = True
        self._left_ms = self._blocked_ms = 0

    @staticmethod
    def of(loop: asyncio.AbstractEventLoop) -> "LoopProbe":
        return _probes.setdefault(id(loop), LoopProbe(loop))

    def blocked_ms(self, probe_for_ms: int) -> int:
        """Only time in which it has probed counts."""
        if self._left_ms <= 0:
            self._blocked_ms = 0
            watchdog.watch(self)
        self._left_ms = probe_for_ms
        return 0 if self._answered else self._blocked_ms

    def check(self, elapsed_ms: int) -> int | None:
        """See `watchdog.Watched`."""
        self._left_ms -= elapsed_ms
        self._blocked_ms += elapsed_ms
        if self._answered:
            self._answered, self._blocked_ms = False, 0
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(setattr, self, "_answered", True)
        return CHECK_MS if self._left_ms > 0 else None

    def processes(self) -> list[Process]:
        return []


_probes: WeakValueDictionary[int, LoopProbe] = WeakValueDictionary()
"""By the id of the loop, which a probe keeps alive."""
