"""Ends an agent or a router in which an event loop hangs, so that its supervisor replaces it."""

import asyncio
import os
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from coord.system import hangs
from coord.system.clock import sleep
from coord.system.fatal_errors import exit_on_fatal_errors, exit_with
from coord.system.service_manager import ServiceManager
from coord.system.thread_pool import ThreadPool, wait_for_children_in_pool
from coord.system.threads import describe_stack, start_thread
from coord.system.timeouts import scaled

POOL_THREADS_MAX: Final = 16


class LoopHangs(Exception):
    pass


@dataclass(slots=True)
class _Watched:
    name: str
    thread: int
    """As Python identifies it."""
    rule: hangs.HangRule
    is_excused: Callable[[], bool]
    has_run: bool = True
    """The loop has run the callback of the last round."""

    def answer(self) -> None:
        self.has_run = True


_watched: Final[dict[asyncio.AbstractEventLoop, _Watched]] = {}


def protect_process(
    report: Callable[[BaseException], object], exit_code: int, manager: ServiceManager | None = None
) -> None:
    """Call it first in the main loop. The process then calls `report` and exits when a watched loop
    hangs, and as `exit_on_fatal_errors` says. Until then it feeds the watchdog of `manager`, which
    notices a process that cannot run at all."""
    exit_on_fatal_errors(report, exit_code)
    try:
        pool = ThreadPool(POOL_THREADS_MAX, "calls").started()
        start_thread(lambda: _run(report, exit_code, manager), "watchdog")
    except RuntimeError as error:
        exit_with(error, report, exit_code)
    asyncio.get_running_loop().set_default_executor(pool)
    wait_for_children_in_pool()
    watch_loop("the main event loop")


def watch_loop(name: str, is_excused: Callable[[], bool] = lambda: False) -> None:
    """Has the running loop watched, if the process is protected. It is not hung while `is_excused`,
    which another thread calls."""
    rule = hangs.HangRule(os.getpid(), threading.get_native_id())
    _watched[asyncio.get_running_loop()] = _Watched(name, threading.get_ident(), rule, is_excused)


def _run(
    report: Callable[[BaseException], object], exit_code: int, manager: ServiceManager | None
) -> None:
    while True:
        try:
            if manager is not None:
                manager.feed_watchdog(scaled(1.0))
            for loop, watched in _watched.copy().items():
                _check(loop, watched)
        except LoopHangs as error:
            exit_with(error, report, exit_code)
        except (MemoryError, SystemError):  # The next round tries again.
            pass
        sleep(hangs.SAMPLE_S)


def _check(loop: asyncio.AbstractEventLoop, watched: _Watched) -> None:
    """Raises LoopHangs."""
    if loop.is_closed():
        del _watched[loop]
    elif watched.has_run:
        watched.rule.note_progress()
        watched.has_run = False
        try:
            loop.call_soon_threadsafe(watched.answer)
        except (RuntimeError, MemoryError):  # RuntimeError: it has just been closed.
            watched.has_run = True
    elif watched.is_excused():
        watched.rule.note_progress()
    elif watched.rule.sample() >= 1:
        frame = sys._current_frames().get(watched.thread)
        where = f"hangs in {describe_stack(frame)}" if frame else "has lost its thread"
        raise LoopHangs(f"{watched.name} {where}")
