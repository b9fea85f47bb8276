"""Decides which asyncio subprocesses a block of `async with` was waiting for when it was ended.

A subprocess, unlike a job, may be a server that never ends. So a wait counts only if the block ends
with the cancellation or timeout that has interrupted it. If that is not the wait's own exception,
as under `gather`, it has to come from the line at which the block was awaiting the wait.
"""

import asyncio
import dis
import sys
import weakref
from asyncio.subprocess import Process as Command
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from traceback import walk_stack, walk_tb
from types import FrameType
from typing import Any, TypeAlias

from coord.client.callbacks.processes import Process
from coord.client.callbacks.scope import process_tree

INTERRUPTED_MAX = 1024

Line: TypeAlias = tuple[FrameType, int]
"""A line in one call of a function."""


@dataclass(eq=False)
class Wait:
    """One call of a subprocess's `wait` or `communicate`, or one wait for its pipe."""

    command: Command
    may_count: Callable[[], bool]
    task: asyncio.Task[Any] | None
    lines: set[Line] = field(default_factory=set)
    """Where the block's task was suspended when this wait began, and when it was interrupted."""
    is_shielded: bool = False
    """It was awaited through `asyncio.shield` or `asyncio.wait`, which pass no cancellation on."""
    error: asyncio.CancelledError | None = None
    """What has interrupted it."""
    with_block: bool = False
    """The block was being cancelled at that time, perhaps by a timeout that it then handled."""
    processes: list[Process] = field(default_factory=list)
    """The command's processes at that time. The application may go on to kill only a shell."""


class Waits:
    """The waits of one block and of its tasks. It is created in the block's task."""

    def __init__(self) -> None:
        task = asyncio.current_task()
        self._task = weakref.ref(task) if task else lambda: None
        self._cancellations = task.cancelling() if task else 0
        """Those that were pending when the block began."""
        self._current: set[Wait] = set()
        self._interrupted: deque[Wait] = deque(maxlen=INTERRUPTED_MAX)

    def is_cancelled(self) -> bool:
        """Whether the block's task has a cancellation that no timeout has withdrawn."""
        return (task := self._task()) is not None and task.cancelling() > self._cancellations

    @contextmanager
    def record(self, command: Command, may_count: Callable[[], bool]) -> Iterator[None]:
        """Encloses a wait. It is ignored while `may_count` returns False."""
        wait = Wait(command, may_count, asyncio.current_task())
        self._current.add(wait)
        if may_count():
            asyncio.get_running_loop().call_soon(self._locate, wait)
        try:
            yield
        except asyncio.CancelledError as error:
            if may_count():
                self._locate(wait)
                # Before Python 3.12, the timeout of `wait_for` cancels only a task of its own.
                names = [frame.f_code.co_name for frame in self._frames()]
                wait.with_block = self.is_cancelled() or "_cancel_and_wait" in names
                wait.error, wait.processes = error, process_tree(command)
                self._interrupted.append(wait)
            raise
        finally:
            self._current.discard(wait)

    def prepare_stop(self) -> None:
        """Call it before coord cancels the block, which hides what was shielded."""
        for wait in self._current.copy():
            self._locate(wait)

    def end(self, error: BaseException | None) -> list[Wait]:
        """Returns the waits that count, for a block that ends with `error`."""
        causes = list(_interruptions(error))
        lines = {line for cause in causes for line in walk_tb(cause.__traceback__)}
        if causes:  # `_frames` may have ended at one of the block's callers.
            lines.update(walk_stack(sys._getframe()))
        is_swallowed = not causes and self.is_cancelled()
        counted = []
        for wait in (*self._interrupted, *self._current.copy()):
            is_awaited = is_swallowed or not lines.isdisjoint(wait.lines)
            if wait.error is not None:
                if wait.error in causes or (is_awaited and (wait.with_block or wait.is_shielded)):
                    counted.append(wait)
            elif wait.task and wait.may_count():
                # `gather` passes a cancellation on before all of its tasks have ended.
                is_ending = wait.task.cancelling() > 0 and bool(_callbacks(wait.task))
                if (is_ending and (causes or is_swallowed)) or (is_awaited and wait.is_shielded):
                    wait.processes = process_tree(wait.command)
                    counted.append(wait)
        self._interrupted.clear()
        return counted

    def _locate(self, wait: Wait) -> None:
        if wait.task is not self._task() and _callbacks(wait.task):  # Something awaits it.
            wait.is_shielded |= is_shielded(wait.task)
            own = [
                frame for frame in self._frames() if frame.f_globals.get("__package__") != "asyncio"
            ]
            wait.lines.update((frame, frame.f_lineno) for frame in own[-1:])

    def _frames(self) -> Iterator[FrameType]:
        """Those of the block's task, outermost first, as far as coroutines lead."""
        coroutine = (task := self._task()) and task.get_coro()
        while frame := getattr(coroutine, "cr_frame", None):
            yield frame
            coroutine = getattr(coroutine, "cr_await", None)


def is_shielded(awaited: asyncio.Future[Any] | None) -> bool:
    """Whether `asyncio.shield` or `asyncio.wait` awaits it. Both leave no mark except a callback,
    and remove that when they are cancelled."""
    names = (getattr(callback, "__qualname__", "") for callback in _callbacks(awaited))
    return any(name.startswith(("shield.", "_wait.")) for name in names)


def _callbacks(future: asyncio.Future[Any] | None) -> list[object]:
    return [callback for callback, _ in getattr(future, "_callbacks", None) or ()]


def _interruptions(error: BaseException | None) -> Iterator[BaseException]:
    """The cancellations and timeouts that an exception is or stands for."""
    pending, seen = [error], set()
    while pending:
        if (error := pending.pop()) is None or id(error) in seen:
            continue
        seen.add(id(error))
        if isinstance(error, asyncio.CancelledError | TimeoutError | BaseExceptionGroup):
            yield error
        pending += [
            error.__cause__,
            *(error.exceptions if isinstance(error, BaseExceptionGroup) else ()),
        ]
        if isinstance(error.__context__, asyncio.CancelledError) or _is_replacement(error):
            pending.append(error.__context__)


def _is_replacement(error: BaseException) -> bool:
    """Whether the handler of another exception has raised this one with a `raise` of its own."""
    handler, raised = error.__context__ and error.__context__.__traceback__, error.__traceback__
    while raised and raised.tb_next:
        raised = raised.tb_next
    if not handler or not raised or raised.tb_frame is not handler.tb_frame:
        return False
    return dis.opname[raised.tb_frame.f_code.co_code[raised.tb_lasti]] == "RAISE_VARARGS"
