"""Keeps a forked child away from its parent's gRPC state, event loop and signal handlers.

gRPC's threads do not survive a fork, but its sockets and epoll instances do, and the parent still
uses them. A call in the child would wait forever, and could consume the parent's events.
"""

import asyncio
import ctypes
import gc
import os
import signal
import sys
import threading
from collections import deque
from contextlib import suppress
from pathlib import Path
from types import FunctionType
from typing import Any
from weakref import WeakKeyDictionary

from coord.client.callbacks.calls import current_call
from coord.client.runtime.green_threads import require_native_threads
from coord.errors import ConfigError, Unavailable
from coord.system import monotonic_s, sleep
from coord.system.shortage import Attempt

GRPC_THREADS = {b"event_engine", b"grpc_global_tim", b"lifeguard"}
"""Names of gRPC's own threads, as Linux abbreviates them."""
STOP_S = 1.0
"""How long the first fork after closing all members and clients waits for gRPC to stop."""
POLL_S = 0.005
UVLOOP_HANDLES = {"uvloop.loop.Handle", "uvloop.loop.TimerHandle"}

_grpc_pid: int | None = None
"""The process in which gRPC was started."""
_users: WeakKeyDictionary[object, asyncio.AbstractEventLoop] = WeakKeyDictionary()
_may_stop = False
STOP_SIGNALS: dict[int, Any] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
}
"""With the handlers that a new Python process has."""
_forking = threading.local()
"""`mask` is the signal mask to restore after the fork. `running` is the thread's event loop, its
current task and all its tasks, if members or clients run in it. Python 3.14 forgets the tasks in
the child."""


def is_inherited() -> bool:
    """Whether this process was forked while gRPC was running."""
    return _grpc_pid not in (None, os.getpid())


def require_usable_grpc() -> None:
    """Raises ConfigError in a process that was forked while gRPC was running, or that uses
    green threads."""
    require_native_threads()
    if is_inherited():
        raise ConfigError(
            f"gRPC cannot work in this process, because it was forked while process {_grpc_pid} "
            f"was using gRPC. Start members and clients only after the fork (gunicorn: in "
            f"post_worker_init; Celery: in the task), or use the 'spawn' or 'forkserver' start "
            f"method of multiprocessing"
        )


def note_open(user: object) -> None:
    """Call it before a member or client connects. Raises ConfigError where gRPC cannot work, and
    Unavailable during a shortage in which its start would hang or abort the process."""
    global _grpc_pid
    require_usable_grpc()
    if not _users and (shortage := Attempt(starts_process=True).shortage()):
        raise Unavailable(f"gRPC cannot start now: {shortage}. Try again, or raise the limit")
    _grpc_pid = os.getpid()
    _users[user] = asyncio.get_running_loop()


def note_closed(user: object) -> None:
    global _may_stop
    _users.pop(user, None)
    _may_stop = True


def _before_fork() -> None:
    loop = asyncio._get_running_loop()
    if loop is not None and loop in list(_users.values()):
        _forking.running = (loop, asyncio.current_task(), asyncio.all_tasks())
    _check_grpc()
    if (_users or current_call() is not None) and not is_inherited():
        # A signal that is sent right after the fork has to wait until the child has its handlers.
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)


def _finish_fork() -> None:
    vars(_forking).pop("running", None)
    if (mask := vars(_forking).pop("mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _reset_signals() -> None:
    """The parent's handlers would make `terminate()` do nothing in a child of the work. Handlers
    that an event loop runs are of no use in any child, which would pass its signals to the parent's
    loop through the wakeup descriptor. Nor is one that calls a member's `close`. Other handlers may
    be meant for the children."""
    reset_all = signal.set_wakeup_fd(-1) != -1 or current_call() is not None
    for number, default in STOP_SIGNALS.items():
        handler = signal.getsignal(number)
        if callable(handler) and (reset_all or _closes_a_member(handler)):
            signal.signal(number, default)


def _closes_a_member(handler: object) -> bool:
    """Recognizes `lambda *_: member.close()`, which does nothing in a child."""
    if not isinstance(handler, FunctionType) or "close" not in handler.__code__.co_names:
        return False
    used = [handler.__globals__.get(name) for name in handler.__code__.co_names]
    with suppress(ValueError):  # A variable that has no value yet.
        used += [cell.cell_contents for cell in handler.__closure__ or ()]
    return any(type(value).__module__ == "coord.client.sync" for value in used)


def _check_grpc() -> None:
    """Finds out whether gRPC is running. Another library may have started it, and it stops when its
    last channel is freed."""
    global _grpc_pid, _may_stop
    if is_inherited() or _users or "grpc" not in sys.modules:
        return
    if _may_stop:
        _may_stop = False
        gc.collect()
        deadline = monotonic_s() + STOP_S
        while _has_grpc_threads() and monotonic_s() < deadline:
            sleep(POLL_S)
    _grpc_pid = os.getpid() if _has_grpc_threads() else None


def _has_grpc_threads() -> bool:
    for name in Path("/proc/self/task").glob("*/comm"):
        with suppress(OSError):  # The thread has ended.
            if name.read_bytes().strip() in GRPC_THREADS:
                return True
    return False


def _after_fork_in_child() -> None:
    """The child's exit would cancel the parent's calls, on the parent's connections: destructors do
    that, and so does `asyncio.run`, which cancels all tasks."""
    inherited: list[object] = list(_users.items())
    if hasattr(_forking, "running"):
        inherited.append(_disable(*_forking.running))
    if inherited:
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))  # Never freed, even at exit.
    try:
        if hasattr(_forking, "mask"):
            _reset_signals()
    finally:
        _finish_fork()


def _disable(
    loop: Any, current: asyncio.Task[Any] | None, tasks: set[asyncio.Task[Any]]
) -> list[object]:
    """Keeps the child from running or closing the parent's loop. Returns what must not be freed."""
    # A stopped loop still finishes its iteration, and uvloop also polls the parent's sockets.
    handles = _handles(loop)
    kept: list[object] = [tasks, gc.get_referents(*handles)]
    for handle in handles:
        handle.cancel()
    loop.stop()
    loop.set_exception_handler(lambda *_: _exit_with(current))
    loop.call_soon = lambda *callback, **_: kept.append(callback)
    loop.run_until_complete = _discard
    loop.close = lambda: None
    # `asyncio.run` waits for unfinished tasks. A future's `cancel` ends one without running it.
    for task in tasks - {current}:
        future: Any = next(kind for kind in type(task).mro() if kind.__name__ == "Future")
        future.cancel(task)
    return kept


def _handles(loop: object) -> list[Any]:
    """The loop's ready callbacks, its timers and uvloop's readers. No loop has an API for them."""
    handles, seen, unvisited = [], {id(loop)}, gc.get_referents(loop)
    while unvisited:
        if id(part := unvisited.pop()) in seen:
            continue
        seen.add(id(part))
        kind = type(part)
        name = f"{kind.__module__}.{kind.__name__}"
        if isinstance(part, asyncio.Handle) or name in UVLOOP_HANDLES:
            handles.append(part)
        elif kind in (deque, dict, list, set) or name == "uvloop.loop.UVPoll":
            unvisited += gc.get_referents(part)
    return handles


def _exit_with(task: asyncio.Task[Any] | None) -> None:
    """In a child, Python 3.14 reports a task's `sys.exit` as an error of the loop."""
    if task and task.done() and not task.cancelled() and isinstance(task.exception(), SystemExit):
        task.result()


def _discard(work: object) -> None:
    if asyncio.iscoroutine(work):
        work.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork,
        after_in_parent=_finish_fork,
        after_in_child=_after_fork_in_child,
    )
