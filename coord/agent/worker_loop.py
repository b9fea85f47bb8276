"""An event loop in another thread, for code that may wait for a disk.

The agent's own loop keeps the leases, and must never wait for one.
"""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any, Final, TypeVar

from coord.system.loop_watchdog import POOL_THREADS_MAX, watch_loop
from coord.system.thread_pool import ThreadPool
from coord.system.threads import start_thread

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, T]]

QUEUED_MAX: Final = 32
"""Calls that the worker has not begun, including cancelled ones. Further callers wait."""
POLL_S: Final = 0.1
CLOSE_S: Final = 1.0

_agent_loop: ContextVar[asyncio.AbstractEventLoop] = ContextVar("agent_loop")
"""The agent's loop, in each call of a worker and its tasks."""


class WorkerLoop:
    """A thread with its own event loop and pool, used from the agent's loop."""

    def __init__(self, name: str) -> None:
        """Raises NoThread."""
        agent, self._loop = asyncio.get_running_loop(), asyncio.new_event_loop()
        self._loop.set_exception_handler(agent.get_exception_handler())
        self._loop.set_task_factory(agent.get_task_factory())
        self._sent = self._begun = 0
        """Counts of calls. Each is changed by only one thread."""
        self._loop.set_default_executor(ThreadPool(POOL_THREADS_MAX, name).started())
        self.is_excused: Callable[[], bool] = lambda: False
        """Whether the loop may be waiting for a disk. If it hangs otherwise, the agent exits."""
        self._loop.call_soon(watch_loop, f"the {name} loop", lambda: self.is_excused())
        start_thread(self._loop.run_forever, name)

    async def call(self, work: Work[T]) -> T:
        """Runs `work` in the worker. A cancellation is passed on, but not waited for."""
        while self._sent - self._begun >= QUEUED_MAX:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        return await asyncio.wrap_future(self.start(work))

    def start(self, work: Work[T]) -> Future[T]:
        """Starts `work`, after all calls that were started earlier."""
        agent = asyncio.get_running_loop()

        async def run() -> T:
            _agent_loop.set(agent)
            return await work()

        self._sent += 1
        self._loop.call_soon_threadsafe(self._count_begun)
        return asyncio.run_coroutine_threadsafe(run(), self._loop)

    async def cancel_tasks(self) -> None:
        """Cancels all tasks, and waits briefly."""
        await asyncio.wait([asyncio.wrap_future(self.start(_cancel_others))], timeout=CLOSE_S)

    def _count_begun(self) -> None:
        self._begun += 1


async def on_agent_loop(work: Work[T]) -> T:
    """Runs `work` in the agent's loop, to which the connections to the nodes belong."""
    here = asyncio.get_running_loop()
    if (agent := _agent_loop.get(here)) is here:
        return await work()
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work(), agent))


async def _cancel_others() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
