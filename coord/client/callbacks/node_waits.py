"""Ends the SDK's own waits for the nodes before they would end the process (see `overdue.py`)."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from coord.client.callbacks.scope import Scope, current_scopes
from coord.errors import Unavailable

POLL_S = 0.05


def must_fail(scopes: Iterable[Scope]) -> bool:
    """Whether a call that has been made in these scopes has to raise `interrupted`."""
    return any(scope.is_overdue() and scope.may_interrupt for scope in scopes)


def interrupted(what: str) -> Unavailable:
    return Unavailable(
        f"the wait for {what} was given up, because the work or lock around it has to end now: "
        f"let this error end that work"
    )


@asynccontextmanager
async def until_overdue(what: str) -> AsyncIterator[None]:
    """Cancels its block and raises Unavailable once the calling code has had its time to stop."""
    if not (scopes := current_scopes.get()):
        yield
        return
    loop, timeout = asyncio.get_running_loop(), asyncio.timeout(None)
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if must_fail(scopes):
            timeout.reschedule(0)
        else:
            timer = loop.call_later(POLL_S, check)

    timer = loop.call_later(POLL_S, check)
    try:
        async with timeout:
            yield
    except TimeoutError:
        if timeout.expired():
            raise interrupted(what) from None
        raise
    finally:
        timer.cancel()
