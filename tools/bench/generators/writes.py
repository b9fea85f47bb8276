"""What clients ask of a coordinator beside heartbeats: small changes, each on the disks of a
majority before it is answered, and news of them for a thousand that watch. The same for every
system; runs without coord."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from statistics import median, quantiles
from typing import Protocol

ONE_BY_ONE = 300
AT_ONCE = 64
AT_ONCE_S = 3.0
WATCHERS = 1000
NEWS = 10


class Store(Protocol):
    async def write(self) -> None:
        """Changes something, and returns when that is durable."""

    def watch(self) -> AsyncIterator[None]:
        """Yields when it has begun, and then at each change."""


async def loaded(open_store: Callable[[], AbstractAsyncContextManager[Store]]) -> None:
    """Prints the figures, as one JSON object."""
    async with open_store() as store:
        await store.write()
        took_ms = [await timed_ms(store) for _ in range(ONE_BY_ONE)]
        written = await throughput(store)
        told_ms = await news(store)
    ranks = quantiles(took_ms, n=100)
    print(
        json.dumps(
            {
                "write_p50_ms": ranks[49],
                "write_p99_ms": ranks[98],
                "writes_per_s": written / AT_ONCE_S,
                "told_ms": median(told_ms),
            }
        )
    )


async def timed_ms(store: Store) -> float:
    began_s = time.perf_counter()
    await store.write()
    return (time.perf_counter() - began_s) * 1000


async def throughput(store: Store) -> int:
    end_s = time.perf_counter() + AT_ONCE_S

    async def write() -> int:
        written = 0
        while time.perf_counter() < end_s:
            await store.write()
            written += 1
        return written

    return sum(await asyncio.gather(*(write() for _ in range(AT_ONCE))))


async def news(store: Store) -> list[float]:
    """From the call that changes something until the last watcher has heard of it."""
    heard, all_heard = 0, asyncio.Event()

    async def watch() -> None:
        nonlocal heard
        async for _ in store.watch():
            heard += 1
            if heard >= WATCHERS:
                all_heard.set()

    watching = [asyncio.create_task(watch()) for _ in range(WATCHERS)]
    took_ms: list[float] = []
    for _ in range(NEWS + 1):  # Before the first change everybody tells that it has begun.
        await all_heard.wait()
        if took_ms and took_ms[-1] < 0:
            took_ms[-1] += time.perf_counter() * 1000
        if len(took_ms) == NEWS:
            break
        await asyncio.sleep(0.2)
        heard = 0
        all_heard.clear()
        took_ms.append(-time.perf_counter() * 1000)
        await store.write()
    for task in watching:
        task.cancel()
    await asyncio.wait(watching)
    return took_ms
