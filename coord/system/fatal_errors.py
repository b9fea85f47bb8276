"""Ends a process whose event loop has lost a task or callback that it cannot work without.

asyncio logs an unhandled exception and runs on. The process then looks alive to whatever supervises
it, and is never replaced, although it may no longer accept connections or read from its guardian.
"""

import asyncio
import logging
import os
from collections.abc import Callable
from typing import Any

_FATAL = "coord_fatal"
"""A key in the context that is passed to the loop's exception handler."""


def exit_on_fatal_errors(report: Callable[[BaseException], object], exit_code: int) -> None:
    """Has the process call `report` and exit, without any cleanup, when a task or callback of the
    running loop ends with MemoryError, or an essential task fails."""

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if error is None or not (isinstance(error, MemoryError) or _FATAL in context):
            loop.default_exception_handler(context)
            return
        try:
            report(error)
            logging.shutdown()
        finally:
            os._exit(exit_code)

    loop = asyncio.get_running_loop()
    loop.set_exception_handler(handle)
    loop.set_task_factory(_create_task)


def mark_essential(task: asyncio.Task[Any]) -> None:
    """Makes any exception of this task fatal."""
    task.add_done_callback(_escalate)


def _create_task(
    loop: asyncio.AbstractEventLoop, coroutine: Any, /, **options: Any
) -> asyncio.Task[Any]:
    """asyncio reports a task's exception only when the task is garbage collected, which never
    happens while its owner refers to it."""
    task = asyncio.Task(coroutine, loop=loop, **options)
    task.add_done_callback(_escalate_if_out_of_memory)
    return task


def _escalate_if_out_of_memory(task: asyncio.Task[Any]) -> None:
    # `task.exception()` would count as retrieving it, and other exceptions would not be logged.
    if isinstance(getattr(task, "_exception", None), MemoryError):
        _escalate(task)


def _escalate(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        context = {"message": "an essential task failed", "exception": error, _FATAL: True}
        task.get_loop().call_exception_handler(context)
