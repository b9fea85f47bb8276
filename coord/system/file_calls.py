"""Runs the file calls of an agent's or a router's event loop in threads.

They have pools of their own, because a stalled disk can occupy all of one, and the loop's default
pool must stay free to resolve names, for a lease in failsafe mode or a route.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Generic, TypeVar, TypeVarTuple

from coord.system.thread_pool import ThreadPool

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")

THREADS_MAX: Final = 16
REREAD_S: Final = 0.1

# They must not be used before the spare agent is forked.
_pool = ThreadPool(THREADS_MAX, "files")
_serial = ThreadPool(1, "files")


async def in_file_thread(call: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    return await asyncio.get_running_loop().run_in_executor(_pool, call, *arguments)


async def in_serial_thread(call: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Runs calls in order. A cancelled one never runs, or ends before the next."""
    return await asyncio.get_running_loop().run_in_executor(_serial, call, *arguments)


class RepeatedRead(Generic[T]):
    """Reads a file anew for each use, but goes on with the last result while that takes long."""

    def __init__(self, read: Callable[[], T]) -> None:
        self._read = read
        self._reading: asyncio.Task[T] | None = None
        self._last: asyncio.Task[T] | None = None

    async def get(self) -> T:
        if self._reading is None or self._reading.done():
            self._last = self._reading
            self._reading = asyncio.create_task(in_file_thread(self._read))
        await asyncio.wait([self._reading], timeout=REREAD_S if self._last else None)
        return (self._last if self._last and not self._reading.done() else self._reading).result()
