"""Takes one lock again and again, in the same way for every system.

Prints "ready" after a warm-up, and begins at SIGUSR1. At the end it prints each use as a JSON list:
the fencing token, and the times of the request, the acquisition, the end of the work and the
release, in ns of the clock that all processes share.

Arguments: SECONDS HOLD_MS
"""

import asyncio
import json
import signal
import sys
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

WARM_UP = 20


async def run_benchmark(lock: Callable[[], AbstractAsyncContextManager[int]]) -> None:
    """`lock()` holds the lock during its block, and gives the fencing token."""
    seconds, hold_ms = map(float, sys.argv[1:3])
    begin = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, begin.set)
    for _ in range(WARM_UP):
        async with lock():
            pass
    print("ready", flush=True)
    await begin.wait()
    uses, end_ns = [], time.monotonic_ns() + seconds * 1e9
    while (requested_ns := time.monotonic_ns()) < end_ns:
        async with lock() as token:
            acquired_ns = time.monotonic_ns()
            if hold_ms:
                await asyncio.sleep(hold_ms / 1000)
            worked_ns = time.monotonic_ns()
        uses.append((token, requested_ns, acquired_ns, worked_ns, time.monotonic_ns()))
    print(json.dumps(uses), flush=True)
