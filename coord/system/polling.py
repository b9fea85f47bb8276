"""Timers of periodic work that expire together.

In an idle process, waking up costs more than most polls do. So they run at multiples of their
periods on the event loop's clock, where those with related periods meet.
"""

import asyncio


def until_multiple_ms(period_ms: int) -> int:
    """The time until the next multiple of the period: at least 1 ms, and at most the period."""
    return period_ms - round(asyncio.get_running_loop().time() * 1000) % period_ms


async def pause(period_s: float) -> None:
    """Sleeps until the next poll. After a late one, that takes at least half of the period."""
    period_ms = max(1, round(period_s * 1000))
    wait_ms = until_multiple_ms(period_ms)
    await asyncio.sleep((wait_ms if 2 * wait_ms > period_ms else wait_ms + period_ms) / 1000)
