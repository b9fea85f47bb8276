"""Lets tasks wait for a condition that the callbacks of their event loop make true."""

import asyncio
from collections.abc import Callable


class ChangeSignal:
    """Like `asyncio.Condition`, but `notify` takes no lock, so a plain function can call it."""

    def __init__(self) -> None:
        self._changed = asyncio.Event()

    def notify(self) -> None:
        """Makes every waiting task check its condition again."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def until(self, condition: Callable[[], bool], timeout_ms: int | None = None) -> bool:
        """Waits until `condition` holds. Returns False on timeout."""
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                while not condition():
                    await self._changed.wait()
        except TimeoutError:
            return condition()
        return True
