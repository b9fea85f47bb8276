"""Keeps an object to one event loop at a time. Its tasks, timers and gRPC channels work only in the
loop that created them, and would fail or wait forever in another."""

import asyncio
import threading
from collections.abc import AsyncGenerator, Callable
from functools import wraps
from typing import Any, ParamSpec, TypeVar

from coord.errors import Conflict

Params = ParamSpec("Params")
Item = TypeVar("Item")


class LoopBinding:
    """Which event loop uses an object."""

    def __init__(self, owner: str, *, outlives_loop: bool = False) -> None:
        """`owner` names the object in error messages. With `outlives_loop`, the next loop may take
        it over from a closed one."""
        self._owner = owner
        self._outlives_loop = outlives_loop
        self._loop: asyncio.AbstractEventLoop | None = None
        self._in_use = False
        self._lock = threading.Lock()

    def claim(self) -> bool:
        """Takes the object for the running loop, until `release`. Returns whether another loop had
        it last. Raises Conflict if that one still has it."""
        loop = asyncio.get_running_loop()
        with self._lock:
            self.check()
            previous, self._loop, self._in_use = self._loop, loop, True
        return previous not in (None, loop)

    def release(self) -> None:
        self._in_use = False

    @property
    def is_foreign(self) -> bool:
        """Whether a loop is running here, and is not the one that had the object last."""
        return self._loop is not None and asyncio._get_running_loop() not in (None, self._loop)

    def check(self) -> None:
        """Raises Conflict if the running loop could not claim the object."""
        if self._loop is None or not (self._in_use and self.is_foreign):
            return
        if not self._loop.is_closed():
            raise Conflict(
                f"this {self._owner} is in use in another event loop: close it there first, or "
                f"create one for each loop. The classes of coord.sync work in any thread"
            )
        if not self._outlives_loop:
            raise Conflict(
                f"this {self._owner} was in use when its event loop ended, so it has stopped "
                f"working: create a new one, and use and close it within one asyncio.run()"
            )

    def call(self, function: Callable[[], object]) -> None:
        """Runs `function` in the object's loop, at once if that is the caller's. Thread-safe."""
        if self._loop is None or self._loop is asyncio._get_running_loop():
            function()
        elif not self._loop.is_closed():
            self._loop.call_soon_threadsafe(function)


class _BoundWatch(AsyncGenerator[Item, None]):
    """`asyncio.run` closes all generators, so a plain one would just end in the next loop."""

    def __init__(self, generator: AsyncGenerator[Item, None]) -> None:
        self._generator = generator
        self._binding = LoopBinding("watch")

    async def asend(self, value: None) -> Item:
        self._binding.claim()
        return await self._generator.asend(value)

    async def athrow(self, *error: Any) -> Item:
        self._binding.claim()
        return await self._generator.athrow(*error)

    async def aclose(self) -> None:
        if getattr(self._generator, "ag_frame", None) is not None:
            self._binding.claim()
            await self._generator.aclose()


def in_one_loop(
    watch: Callable[Params, AsyncGenerator[Item, None]],
) -> Callable[Params, AsyncGenerator[Item, None]]:
    """Makes the generators of `watch` raise Conflict in any loop but their first."""

    @wraps(watch)
    def bound(*args: Params.args, **keywords: Params.kwargs) -> AsyncGenerator[Item, None]:
        return _BoundWatch(watch(*args, **keywords))

    return bound
