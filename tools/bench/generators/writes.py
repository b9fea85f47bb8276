"""The write benchmark, the same for every system: write latency, throughput and watch latency.

Each write is small and is acknowledged once a majority has it on disk.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from statistics import median, quantiles
from typing import Protocol

SEQUENTIAL_WRITES = 300
CONCURRENT_WRITERS = 64
THROUGHPUT_S = 3.0
WATCHERS = 1000
WATCH_ROUNDS = 10


class Store(Protocol):
    async def write(self) -> None:
        """Make one change and return when it is durable."""

    def watch(self) -> AsyncIterator[None]:
        """Yield once when the watch is established, then at each change."""


async def run_benchmark(open_store: Callable[[], AbstractAsyncContextManager[Store]]) -> None:
    """Run the benchmark and print the results as one JSON object."""
    async with open_store() as store:
        await store.write()
        took_ms = [await time_write_ms(store) for _ in range(SEQUENTIAL_WRITES)]
        written = await count_concurrent_writes(store)
        notified_ms = await measure_watch_latency(store)
    ranks = quantiles(took_ms, n=100)
    print(
        json.dumps(
            {
                "write_p50_ms": ranks[49],
                "write_p99_ms": ranks[98],
                "writes_per_s": written / THROUGHPUT_S,
                "told_ms": median(notified_ms),  # watch latency
            }
        )
    )


async def time_write_ms(store: Store) -> float:
    started_s = time.perf_counter()
    await store.write()
    return (time.perf_counter() - started_s) * 1000


async def count_concurrent_writes(store: Store) -> int:
    end_s = time.perf_counter() + THROUGHPUT_S

    async def write() -> int:
        written = 0
        while time.perf_counter() < end_s:
            await store.write()
            written += 1
        return written

    return sum(await asyncio.gather(*(write() for _ in range(CONCURRENT_WRITERS))))


async def measure_watch_latency(store: Store) -> list[float]:
    """Measure the time in ms from the start of a write until the last watcher is notified."""
    notified, all_notified = 0, asyncio.Event()

    async def watch() -> None:
        nonlocal notified
        async for _ in store.watch():
            notified += 1
            if notified >= WATCHERS:
                all_notified.set()

    watching = [asyncio.create_task(watch()) for _ in range(WATCHERS)]
    took_ms: list[float] = []
    for _ in range(WATCH_ROUNDS + 1):  # The first round waits until all watches are established.
        await all_notified.wait()
        if took_ms and took_ms[-1] < 0:
            took_ms[-1] += time.perf_counter() * 1000
        if len(took_ms) == WATCH_ROUNDS:
            break
        await asyncio.sleep(0.2)
        notified = 0
        all_notified.clear()
        took_ms.append(-time.perf_counter() * 1000)
        await store.write()
    for task in watching:
        task.cancel()
    await asyncio.wait(watching)
    return took_ms
