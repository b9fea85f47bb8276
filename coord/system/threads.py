"""Starts threads so that a shortage of memory or threads cannot hang their caller.

The kernel may create a thread that then finds no memory for its first Python frame, and dies.
`Thread.start()` waits for it for ever, and `_thread.start_new_thread` reports nothing. Python does
release the function that it was to run, so a weak reference to that shows the thread's death.
"""

import _thread
import os
import sys
import threading
import weakref
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any

POLL_S = 0.002
POLLS_MAX = 5000
"""A tracer may keep a dead thread's function. Polls are counted, so that a pause is no timeout."""
FRAMES_SHOWN = 6

failed_starts = 0
"""How often `start_thread` has failed in this process."""


class NoThread(RuntimeError):
    def __init__(self) -> None:
        super().__init__(
            "this process can start no more threads: is there memory left, and what do ulimit -u, "
            "TasksMax or pids.max allow?"
        )


def thread_class() -> type[threading.Thread]:
    """`threading.Thread`, even while an application's test has replaced that with a mock."""
    return next(one for one in type(threading.main_thread()).mro() if one.__name__ == "Thread")


def start_thread(target: Callable[[], object], name: str) -> threading.Thread:
    """Returns a daemon thread that is running `target`. After NoThread, `target` never runs."""
    global failed_starts
    try:
        return _start(target, name)
    except (RuntimeError, MemoryError) as error:
        failed_starts += 1
        raise NoThread from error


def _start(target: Callable[[], object], name: str) -> threading.Thread:
    # The thread takes `decided` to run, and the caller takes it to give up.
    decided, running = threading.Lock(), threading.Lock()
    running.acquire()

    def run() -> None:
        if decided.acquire(blocking=False):
            running.release()
            target()

    thread = thread_class()(target=run, name=name, daemon=True)
    private: Any = thread
    private._bootstrap = partial(private._bootstrap)
    bootstrap = weakref.ref(private._bootstrap)
    private._started.wait = lambda: None
    try:
        thread.start()
    finally:
        del private._bootstrap, private._started.wait
    for _ in range(POLLS_MAX):
        if running.acquire(timeout=POLL_S) or bootstrap() is None or sys.is_finalizing():
            break
    if decided.acquire(blocking=False):
        if bootstrap() is None:  # `threading.enumerate` would list it as starting.
            getattr(threading, "_limbo", {}).pop(thread, None)
        raise RuntimeError("the new thread did not run")
    return thread


def describe_stack(frame: FrameType | None) -> str:
    """The innermost calls. Reads no source file, as the usual tracebacks do."""
    calls: list[str] = []
    while frame is not None and len(calls) < FRAMES_SHOWN:
        code = frame.f_code
        calls.append(f"{code.co_name} ({os.path.basename(code.co_filename)}:{frame.f_lineno})")
        frame = frame.f_back
    return " < ".join(calls)


class LastingThread:
    """A thread that is started again if it has died. It suits a caller that must never wait."""

    def __init__(self, target: Callable[[], object]) -> None:
        self._target = target
        self._functions: dict[int, weakref.ref[Callable[[], object]]] = {}
        """By pid, while the thread lives. Unlike a lock, `setdefault` is safe in a signal handler
        and after a fork."""

    @property
    def alive(self) -> bool:
        """It is running, or may be about to."""
        function = self._functions.get(os.getpid())
        return function is not None and function() is not None

    def keep_alive(self) -> bool:
        """Returns False if the thread is not alive and cannot be started now."""
        if self.alive:
            return True
        pid = os.getpid()
        try:
            function: Callable[[], object] = partial(self._target)
            # The callback is written in C, so a thread without memory can still run it.
            reference = weakref.ref(function, partial(self._functions.pop, pid))
            if self._functions.setdefault(pid, reference) is reference:
                _thread.start_new_thread(function, ())
        except (RuntimeError, MemoryError):
            return False
        return True
