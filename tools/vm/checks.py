"""Assertions, and waiting for a state."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

T = TypeVar("T")

PATIENCE_S = 300
"""Emulated guests on a busy host can need minutes to boot."""


class Failure(Exception):
    """coord or its manual did not do what the test expected."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


async def eventually(check: Callable[[], Awaitable[T]], interval_s: float = 1) -> T:
    """Repeats a check until it raises no Failure, and returns its result."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + PATIENCE_S
    while True:
        try:
            return await check()
        except Failure as failure:
            if loop.time() > deadline:
                raise Failure(f"after {PATIENCE_S} s: {failure}") from None
        await asyncio.sleep(interval_s)
