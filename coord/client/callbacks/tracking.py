"""Records the jobs, tasks, threads and processes that application code starts.

Python has no hook for that, so this module wraps the functions that start them. Outside a member's
work and on_promote, the wrappers only call the original.

A job ends by itself, so every job is recorded. A library may start a task, thread or process on
first use and keep it for good, as connection pools do. So those are recorded only if the
application's own code starts them.
"""

import asyncio
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from concurrent import futures
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from functools import partial, wraps
from importlib import import_module
from multiprocessing.process import BaseProcess
from subprocess import Popen
from threading import Lock, Thread
from types import FrameType
from typing import Any

from coord.client.callbacks import processes
from coord.client.callbacks.calls import Call, current_call, running_for
from coord.client.callbacks.spawned import PoolJob, Spawned, top_level_package

INTERMEDIARIES = {
    __name__,
    "asyncio.base_events",
    "asyncio.base_subprocess",
    "asyncio.subprocess",
    "asyncio.taskgroups",
    "asyncio.tasks",
    "asyncio.unix_events",
    "subprocess",
}
"""Modules that start something on behalf of their caller."""
PICKLING_POOLS = (ProcessPoolExecutor, getattr(futures, "InterpreterPoolExecutor", ()))
"""The second is a kind of ThreadPoolExecutor, from Python 3.14."""

_wrapped: set[tuple[object, str]] = set()
_wrapping = Lock()


def install(loop: asyncio.AbstractEventLoop) -> None:
    """May be called repeatedly, also while a test has replaced `Popen` or `Thread` with a mock."""
    _wrap(ThreadPoolExecutor, "submit", _submit)
    _wrap(ProcessPoolExecutor, "submit", _submit)
    _wrap(Thread, "start", _start_thread)
    _wrap(BaseProcess, "start", _start_process)
    _wrap(Popen, "__init__", _start_process)
    _wrap(asyncio.subprocess.Process, "__init__", _start_process)  # uvloop does not use Popen.
    if "anyio" in sys.modules:
        with suppress(ImportError, AttributeError):
            backend = import_module("anyio._backends._asyncio").AsyncIOBackend
            _wrap(backend, "run_sync_in_worker_thread", _run_in_anyio_thread)
    # Not a task factory: a loop has only one, and it is the application's.
    with suppress(AttributeError):
        if not getattr(loop, "_coord_tracks_tasks", False):
            patched: Any = loop
            patched.create_task = partial(_create_task, loop.create_task)
            patched._coord_tracks_tasks = True


def _wrap(owner: type, name: str, wrapper: Callable[..., object]) -> None:
    if (owner, name) in _wrapped:
        return
    with _wrapping:
        if (owner, name) in _wrapped:
            return
        original = getattr(owner, name)

        @wraps(original)
        def replacement(*args: Any, **keywords: Any) -> object:
            call = current_call.get()
            if call is None or call.spawned is None:
                return original(*args, **keywords)
            return wrapper(call, call.spawned, original, *args, **keywords)

        is_bound = hasattr(original, "__self__")
        setattr(owner, name, staticmethod(replacement) if is_bound else replacement)
        _wrapped.add((owner, name))


def _submit(
    call: Call, spawned: Spawned, submit: Any, pool: Any, job: Any, /, *args: Any, **keywords: Any
) -> object:
    # The loop's name lookups do no work, and they hang just when the network fails.
    if job is socket.getaddrinfo or job is socket.getnameinfo or not spawned.accepts_jobs():
        return submit(pool, job, *args, **keywords)
    pickles = isinstance(pool, PICKLING_POOLS)
    function = job if pickles else partial(_run_as, call, job)
    future = submit(pool, function, *args, **keywords)
    spawned.add(PoolJob(_name(job), future))
    return future


async def _run_in_anyio_thread(
    call: Call, spawned: Spawned, run: Any, function: Any, args: Any, *more: Any, **keywords: Any
) -> object:
    """anyio waits for its thread only if one of its own cancel scopes cancels the task."""
    if not spawned.accepts_jobs():
        return await run(function, args, *more, **keywords)
    future: Future[None] = Future()

    def job(*args: Any) -> object:
        if not future.set_running_or_notify_cancel():
            return None
        try:
            return function(*args)
        finally:
            future.set_result(None)

    spawned.add(PoolJob(_name(function), future))
    try:
        return await run(job, args, *more, **keywords)
    finally:
        future.cancel()  # Only if it has not started.


def _start_thread(call: Call, spawned: Spawned, start: Any, thread: Any) -> None:
    recorded = spawned.is_work and not thread.daemon and _is_own_code(spawned)
    recorded = recorded and not _is_handling_signal()
    if recorded:
        thread.run = partial(_run_as, call, thread.run)
    start(thread)
    if recorded:
        spawned.add(thread)


def _start_process(
    call: Call, spawned: Spawned, start: Any, child: Any, /, *args: Any, **keywords: Any
) -> None:
    start(child, *args, **keywords)
    if spawned.is_work and _is_own_code(spawned) and (process := processes.find(child.pid)):
        spawned.add(process)


def _create_task(create_task: Any, *args: Any, **keywords: Any) -> object:
    task = create_task(*args, **keywords)
    call = current_call.get()
    if call and call.spawned and task.get_loop() is call.loop and _is_own_code(call.spawned):
        # What the cleanup of cancelled work starts is part of that cleanup.
        creator = asyncio.current_task(call.loop) if call.cancel_requested else None
        call.spawned.add(task, shielded=creator is not None and creator.cancelling() > 0)
    return task


def _run_as(call: Call, function: Any, /, *args: Any, **keywords: Any) -> object:
    with running_for(call):
        return function(*args, **keywords)


def _is_own_code(spawned: Spawned) -> bool:
    """Whether the wrapped function was called by the application, and not by a library."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__") in INTERMEDIARIES:
        frame = frame.f_back
    if frame is None:
        return False
    package = top_level_package(str(frame.f_globals.get("__name__")))
    if package == "asyncio":  # As in `wait_for(create_subprocess_exec(...))`, which makes a task.
        return spawned.has_current_task()
    if package == "coord" or package in sys.stdlib_module_names:
        return False
    path = frame.f_code.co_filename
    return package == spawned.package or not ("site-packages" in path or "dist-packages" in path)


def _is_handling_signal() -> bool:
    """A handler runs in the context of the code that it interrupts. It often leaves the shutdown to
    a thread, whose `close()` has to wait for the work."""
    handlers = map(signal.getsignal, (signal.SIGTERM, signal.SIGINT))
    codes = {getattr(handler, "__code__", None) for handler in handlers}
    return any(frame.f_code in codes for frame, _ in traceback.walk_stack(sys._getframe()))


def _name(function: object) -> str:
    while isinstance(function, partial):
        # asyncio.to_thread passes partial(context.run, function).
        is_context = getattr(function.func, "__qualname__", "") == "Context.run"
        function = function.args[0] if is_context and function.args else function.func
    return str(getattr(function, "__qualname__", type(function).__name__))
