"""Background tasks of a member, and their errors."""

import asyncio
import logging
from collections.abc import Coroutine
from typing import Any

from coord.errors import CoordError

log = logging.getLogger("coord.agent")


class BackgroundTasks:
    """Keeps tasks that nobody awaits from being garbage collected, and logs their errors."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        return task

    def _finished(self, done: asyncio.Task[None]) -> None:
        self._tasks.discard(done)
        if reason := error_message(done):
            log.warning("%s", reason)


def error_message(done: asyncio.Future[None]) -> str:
    """The task's error message, or an empty string if it succeeded."""
    if done.cancelled():
        return "cancelled"
    error = done.exception()
    if error is None:
        return ""
    if not isinstance(error, CoordError):
        log.error("unexpected exception in the driver", exc_info=error)
    return str(error) or type(error).__name__
