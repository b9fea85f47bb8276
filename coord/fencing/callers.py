"""Ends a request of a stale term that waits for its caller, which may be frozen.

Only the wait is interrupted, with StaleTerm. A newer term still waits until the handler has ended.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, TypeVar

from coord.errors import StaleTerm
from coord.fencing.term_file import MUTEX
from coord.fencing.terms import Fences
from coord.system import monotonic_s, sleep
from coord.system.threads import NoThread, start_thread

Item = TypeVar("Item")

WAIT_MAX_S: Final = 5.0
CHECK_S: Final = 0.25


class Caller:
    """The sender of one request."""

    def __init__(self, fences: Fences, slot: int, term: int) -> None:
        self._fences, self._slot, self._term = fences, slot, term
        self._limit_s = min(WAIT_MAX_S, fences._timeout_s / 2)
        self.error: StaleTerm | None = None
        """Set when a wait is interrupted. Every later wait raises it too."""

    def check(self) -> None:
        self._fences.check(self._slot, self._term)

    def expire_if_stale(self) -> bool:
        try:
            self.check()
        except StaleTerm as error:
            self.error = error
        return self.error is not None

    async def wait(self, transfer: Callable[..., Awaitable[Item]], *arguments: object) -> Item:
        """Awaits a function that reads from the caller or writes to it."""
        self._raise_if_expired()
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:  # An ASGI server may use Trio.
            return await transfer(*arguments)

        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            if self.expire_if_stale():
                timeout.reschedule(0)
            else:
                timer = loop.call_later(CHECK_S, check)

        timer = loop.call_later(self._limit_s, check)
        try:
            async with asyncio.timeout(None) as timeout:
                return await transfer(*arguments)
        except TimeoutError:
            self._raise_if_expired()
            raise
        finally:
            timer.cancel()

    @contextmanager
    def blocking(self, disconnect: Callable[[], object]) -> Iterator[None]:
        """`wait` for threads. Another thread calls `disconnect` to interrupt the block."""
        self._raise_if_expired()
        try:
            with _watcher.watching(self, monotonic_s() + self._limit_s, disconnect):
                yield
        except Exception:
            self._raise_if_expired()
            raise
        self._raise_if_expired()  # A disconnection must not look like the end of the input.

    def sending(
        self, items: Iterable[Item], disconnect: Callable[[], object]
    ) -> Generator[Item, None, None]:
        """For a server that sends each item before it asks for the next."""
        for item in items:
            with self.blocking(disconnect):
                yield item

    def _raise_if_expired(self) -> None:
        if self.error:
            raise self.error


class _Watcher:
    """One thread for all blocking waits, which runs only while there are any."""

    def __init__(self) -> None:
        self._reset()
        os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._waits: dict[object, tuple[Caller, float, Callable[[], object]]] = {}
        self._running = False

    @contextmanager
    def watching(
        self, caller: Caller, deadline: float, disconnect: Callable[[], object]
    ) -> Iterator[None]:
        key = object()
        with MUTEX:
            if not self._running:
                start_thread(self._run, "coord-fences")
                self._running = True
            self._waits[key] = caller, deadline, disconnect
        try:
            yield
        finally:
            with MUTEX:
                self._waits.pop(key, None)

    def _run(self) -> None:
        while True:
            sleep(CHECK_S)
            with MUTEX:
                for key, (caller, deadline, disconnect) in self._waits.copy().items():
                    if monotonic_s() >= deadline and caller.expire_if_stale():
                        with suppress(NoThread):  # The next round tries again.
                            start_thread(disconnect, "coord-fences")  # It may block.
                            self._waits.pop(key, None)
                if not self._waits:
                    self._running = False
                    return


_watcher: Final = _Watcher()
