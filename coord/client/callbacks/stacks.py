"""Shows where the application's code is, for the log."""

import asyncio
import sys
import traceback
from collections.abc import Iterable, Iterator
from itertools import islice
from types import FrameType
from typing import Any

from coord.client.callbacks.calls import Call

FRAMES_MAX = 16
PLACES_MAX = 5


def thread_stack(ident: int) -> str:
    frame = sys._current_frames().get(ident)
    return _format([one for one, _ in traceback.walk_stack(frame)][::-1]) if frame else ""


def locate(call: Call) -> str:
    """The call's threads and coroutine, and what it has started. Call it in the event loop."""
    return "\n".join(islice(_places(call), PLACES_MAX))


def _places(call: Call) -> Iterator[str]:
    for ident in call.threads.copy():
        yield f"A thread is at:\n{thread_stack(ident)}"
    if call.task is not None and (stack := _task_stack(call.task)):
        yield f"Its coroutine is at:\n{stack}"
    for item in call.running():
        stack = _task_stack(item.task) if item.task else ""
        yield f"It has started {item}" + (f", which is at:\n{stack}" if stack else "")


def _task_stack(task: "asyncio.Task[Any]") -> str:
    """Empty if it has only the SDK's frames, as when it waits for work in a thread."""
    frames = []
    awaitable: object = task.get_coro()  # `Task.get_stack` returns only the outermost frame.
    while frame := getattr(awaitable, "cr_frame", None) or getattr(awaitable, "gi_frame", None):
        frames.append(frame)
        awaitable = getattr(awaitable, "cr_await", None) or getattr(awaitable, "gi_yieldfrom", None)
    return _format(frames)


def _format(frames: Iterable[FrameType]) -> str:
    """Leaves out the frames of the SDK and of asyncio."""
    shown = [
        (frame, frame.f_lineno)
        for frame in frames
        if not str(frame.f_globals.get("__name__")).startswith(("coord.client.", "asyncio."))
    ]
    summary = traceback.StackSummary.extract(iter(shown[-FRAMES_MAX:]))
    return "".join(summary.format()).rstrip()
