"""Ends a process whose event loop has lost a task or callback that it cannot work without.

asyncio logs an unhandled exception and runs on. The process then looks alive to whatever supervises
it, and is never replaced, although it may no longer accept connections or read from its guardian.
"""

import asyncio
import logging
import os
import threading
from collections.abc import Callable
from typing import Any, NoReturn

OUT_OF_MEMORY = (MemoryError, SystemError)
"""Python 3.11 raises the second if it has no memory for a function call."""
_FATAL = "coord_fatal"
"""A key in the context that is passed to the loop's exception handler."""


def exit_on_fatal_errors(report: Callable[[BaseException], object], exit_code: int) -> None:
    """Has the process call `report` and exit, without any cleanup, when a task or callback of the
    running loop, or any thread, runs out of memory, or when an essential task fails."""

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if error is None or not (isinstance(error, OUT_OF_MEMORY) or _FATAL in context):
            loop.default_exception_handler(context)
            return
        exit_with(error, report, exit_code)

    def handle_in_thread(failure: threading.ExceptHookArgs) -> None:
        if isinstance(failure.exc_value, OUT_OF_MEMORY):
            exit_with(failure.exc_value, report, exit_code)
        threading.__excepthook__(failure)

    def handle_in_callback(record: logging.LogRecord) -> bool:
        """A thread has failed to wake the task that awaits its result."""
        if record.exc_info and isinstance(error := record.exc_info[1], OUT_OF_MEMORY):
            exit_with(error, report, exit_code)
        return True

    threading.excepthook = handle_in_thread
    logging.getLogger("concurrent.futures").addFilter(handle_in_callback)
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(handle)
    loop.set_task_factory(_create_task)


def exit_with(
    error: BaseException, report: Callable[[BaseException], object], exit_code: int
) -> NoReturn:
    """For any thread."""
    try:
        report(error)
        logging.shutdown()
    finally:
        os._exit(exit_code)


def escalate(error: BaseException) -> None:
    """Makes an error fatal. Returns only without `exit_on_fatal_errors`."""
    context = {"message": "a fatal error", "exception": error, _FATAL: True}
    asyncio.get_running_loop().call_exception_handler(context)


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
    if isinstance(getattr(task, "_exception", None), OUT_OF_MEMORY):
        _escalate(task)


def _escalate(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        escalate(error)
