"""Waits for a state with a deadline. The tests and the tools poll through these two functions."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar, cast

T = TypeVar("T")
Errors = tuple[type[Exception], ...]

TIMEOUT_S = 60.0
"""Generous, for a loaded machine. Most awaited states take a fraction of a second."""
INTERVAL_S, INTERVAL_MAX_S = 0.02, 0.15
PAUSE_PER_CPU = 30
"""By default, a condition that costs much CPU time, such as a login, is tried less often. It would
otherwise delay the processes that it waits for."""


def wait_for(
    condition: Callable[[], T | None],
    what: str | Callable[[], str] = "",
    *,
    timeout_s: float = TIMEOUT_S,
    interval_s: float | None = None,
    ignoring: Errors = (),
) -> T:
    """Calls `condition` until its result is true, and returns that result.

    An error in `ignoring` means "not yet". After `timeout_s` it raises an AssertionError with
    `what`, which may be a function that describes the state at that time.
    """
    deadline = time.monotonic() + timeout_s
    last: object
    while True:
        started_s = time.thread_time()
        try:
            if found := condition():
                return found
            last = found
        except ignoring as error:
            last = error
        if time.monotonic() > deadline:
            described = what() if callable(what) else what or condition
            raise AssertionError(f"not within {timeout_s:g} s: {described}; last: {last!r}")
        time.sleep(_pause_s(interval_s, started_s))


async def eventually(
    condition: Callable[[], Awaitable[T | None]] | Callable[[], T | None],
    *,
    timeout_s: float = TIMEOUT_S,
    interval_s: float | None = None,
    ignoring: Errors = (),
) -> T:
    """Like `wait_for`, but `condition` may be a coroutine function.

    After `timeout_s` it cancels a call that is still running, and raises TimeoutError.
    """
    last: object = None
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                started_s = time.thread_time()
                try:
                    result = condition()
                    found = await result if inspect.iscoroutine(result) else result
                    if found:
                        return cast(T, found)
                    last = found
                except ignoring as error:
                    last = error
                await asyncio.sleep(_pause_s(interval_s, started_s))
    except TimeoutError as error:
        error.add_note(f"waited for {condition}; last: {last!r}")
        raise


def _pause_s(interval_s: float | None, started_s: float) -> float:
    if interval_s is not None:
        return interval_s
    return min(max(INTERVAL_S, PAUSE_PER_CPU * (time.thread_time() - started_s)), INTERVAL_MAX_S)
