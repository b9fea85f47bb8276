"""Runs a blocking call in a thread, for half the CPU time of `run_in_executor`.

Every write waits for the journal's thread on each node. `run_in_executor` chains two futures, and
their locks and callbacks run in both threads, which then compete for the GIL.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

STOP_TIMEOUT_S = 10.0
"""Longer than the deadline in `daemon.stopping`, which ends the process and names the cause."""


class DiskHangs(TimeoutError):
    """A thread may still write, so the node's files must stay open and locked."""


def stop_threads(*pools: ThreadPoolExecutor) -> None:
    """Waits for the calls in pools of one thread each. Raises DiskHangs."""
    last_calls = []
    for pool in pools:
        with suppress(RuntimeError):  # It was stopped before.
            last_calls.append(pool.submit(lambda: None))
        pool.shutdown(wait=False)
    if wait(last_calls, STOP_TIMEOUT_S).not_done:
        raise DiskHangs(
            f"a write has not ended within {STOP_TIMEOUT_S:g} s, so the node's directory stays "
            f"locked; check the disk, and end this process"
        )


async def run_in_thread(pool: ThreadPoolExecutor, function: Callable[[], None]) -> None:
    """Raises what `function` raises. Cancelling the caller does not cancel the call."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[None] = loop.create_future()

    def resolve(error: BaseException | None) -> None:
        if done.cancelled():
            return
        if error is None:
            done.set_result(None)
        else:
            done.set_exception(error)

    def call() -> None:
        try:
            function()
        except BaseException as error:
            loop.call_soon_threadsafe(resolve, error)
        else:
            loop.call_soon_threadsafe(resolve, None)

    pool.submit(call)
    await done
