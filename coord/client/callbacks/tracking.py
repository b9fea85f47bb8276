"""Records the jobs, tasks, threads and processes that the work, on_promote and locks start.

Other tools wrap and restore `Thread.start`, `submit` and `Popen.__init__` at will, so this wraps
the functions below those. Python's hooks do not suffice: the next task factory replaces ours, and
3.11.2 has no audit event for threads. Jobs end by themselves, so a library's are recorded too.
"""

import asyncio
import socket
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, process, thread
from contextlib import suppress
from functools import lru_cache, partial, wraps
from importlib import import_module
from multiprocessing.process import BaseProcess
from typing import Any
from weakref import WeakKeyDictionary

from coord.client.callbacks import commands, libraries, origins, processes
from coord.client.callbacks.scope import Item, Scope, current_scopes, log, process_item, running_in

warn_once = lru_cache(1024)(log.warning)
_inherited: WeakKeyDictionary[object, tuple[Scope, ...]] = WeakKeyDictionary()
"""For the threads and jobs that are about to run."""
_CLASSES = [one for one in object.__subclasses__() if one.__name__ in ("Thread", "Popen")]
"""The originals, even if a test has replaced them with mocks."""
START_THREAD = "_start_joinable_thread" if sys.version_info >= (3, 13) else "_start_new_thread"
UNTRACKED = (
    "coord cannot track %s here, because it cannot wrap %s, so a release does not wait for them. "
    "Use a version that coord supports, or stop them yourself and pass track_work=False"
)
GUESSED = (
    "coord takes %s for a library, so a release does not wait for the tasks, threads and processes "
    "that it starts. If they do your work, put `__coord_library__ = False` in its top-level module"
)


class AnyioJob(Future[None]):
    is_awaited = True


def install(loop: asyncio.AbstractEventLoop | None) -> None:
    install_for_jobs()
    _track("threads", [threading], START_THREAD, _start_thread)
    _track("the children of threads", _CLASSES, "_bootstrap_inner", _run)
    _track("subprocesses", _CLASSES, "_execute_child", _start_process)
    _wrap(BaseProcess, "start", _start_process)
    _wrap(asyncio.subprocess.Process, "__init__", _start_process)  # uvloop does not use Popen.
    if loop is not None:  # The object changes only if another tool has replaced the method there.
        _track("tasks", [type(loop), loop], "create_task", _create_task)


def install_for_jobs() -> None:
    commands.install()
    thread_job, process_job = (getattr(pool, "_WorkItem", None) for pool in (thread, process))
    _track("jobs in threads", [thread_job], "__init__", _submit)
    _track("the children of jobs", [thread_job], "run", _run)
    _track("jobs in processes", [process_job], "__init__", _submit)
    if "anyio" in sys.modules:
        backends = []
        with suppress(ImportError, AttributeError):
            backends.append(import_module("anyio._backends._asyncio").AsyncIOBackend)
        _track("anyio's threads", backends, "run_sync_in_worker_thread", _run_in_anyio_thread)


def _track(what: str, owners: list[Any], name: str, wrapper: Callable[..., object]) -> None:
    if not [owner for owner in owners if _wrap(owner, name, wrapper)]:
        warn_once(UNTRACKED, what, name)


def _wrap(owner: Any, name: str, wrapper: Callable[..., object]) -> bool:
    original = getattr(owner, name, None)
    if original is None or getattr(original, "_coord_wrapper", None) is wrapper:
        return original is not None
    inherited = isinstance(owner, type) and name not in vars(owner)

    @wraps(original)
    def replacement(*args: Any, **keywords: Any) -> object:
        if inherited:  # The base class may be patched later.
            return wrapper(getattr(super(owner, owner), name), *args, **keywords)
        return wrapper(original, *args, **keywords)

    vars(replacement)["_coord_wrapper"] = wrapper
    is_static = wrapper is _run_in_anyio_thread
    with suppress(AttributeError, TypeError):  # A loop that is written in C.
        setattr(owner, name, staticmethod(replacement) if is_static else replacement)
        return True
    return False


def _recording(condition: Callable[[Scope], bool]) -> tuple[Scope, ...]:
    return tuple(scope for scope in current_scopes.get() if scope.package and condition(scope))


def _origin(scopes: tuple[Scope, ...], functions: str = "") -> str:
    """The application's line that is calling one of the functions; empty if a library is.
    Without functions, its nearest line."""
    for frame in origins.callers(functions)[: 1 if functions else None]:
        module, file = origins.module_of(frame), frame.f_code.co_filename
        if module.startswith("asyncio.") and (item := scopes[-1].current()) and item.task:
            return item.origin  # As in `gather(create_subprocess_exec(...))`.
        if not all(libraries.is_library(module, file, scope.package) for scope in scopes):
            return f"{file}:{frame.f_lineno}"
        if functions and scopes[-1].is_work and not libraries.is_usual_library(module, file):
            warn_once(GUESSED, file)  # It may be a second project of the same authors.
    return ""


def _start_thread(start: Any, /, *args: Any, **keywords: Any) -> object:
    if scopes := _recording(lambda scope: scope.is_work):
        new = origins.argument("threading", "self")  # Debuggers replace the arguments.
        ignored = getattr(new, "daemon", True) or origins.is_handling_signal()
        if not ignored and (origin := _origin(scopes, origins.THREADS)):
            _inherited[new] = scopes
            if sys.version_info >= (3, 14):  # It will enter a context of its own.
                new._context.run(current_scopes.set, scopes)
            for scope in scopes:
                scope.add(Item(new, f"the thread {new.name}", origin, partial(_has_ended, new)))
    scopes = _recording(lambda scope: scope.helpers is not None)
    if scopes and (origin := _origin(scopes, origins.THREADS)):
        new = origins.argument("threading", "self")
        for scope in scopes if isinstance(new, threading.Thread) else ():
            scope.add_helper(Item(new, f"the thread {new.name}", origin, partial(_has_ended, new)))
    return start(*args, **keywords)


def _has_ended(started: threading.Thread) -> bool:
    return not (started.is_alive() or started in threading.enumerate())  # It may be starting.


def _run(run: Any, runnable: Any, /, *args: Any) -> object:
    if (scopes := _inherited.pop(runnable, None)) is None:
        return run(runnable, *args)
    with running_in(scopes, runnable if hasattr(runnable, "is_alive") else runnable.future):
        return run(runnable, *args)


def _submit(init: Any, job: object, future: Future[Any], function: Any, /, *args: Any) -> None:
    init(job, future, function, *args)
    if scopes := _add_job(function[0] if isinstance(function, tuple) else function, future):
        _inherited[job] = scopes


def _add_job(function: object, future: Future[Any]) -> tuple[Scope, ...]:
    if not (scopes := _recording(Scope.accepts_jobs)):
        return ()
    function = origins.argument("asyncio.base_events", "func") or function  # Without wrappers.
    if function is socket.getaddrinfo or function is socket.getnameinfo:
        return ()  # Name lookups do no work, and they hang just when the network fails.
    name = getattr(origins.unwrap(function), "__qualname__", type(function).__name__)
    pool = origins.argument(thread.__name__, "self")
    for scope in scopes:
        scope.add(Item(future, f"the job {name}", _origin(scopes), future.done, pool=pool))
    return scopes


async def _run_in_anyio_thread(run: Any, func: Any, *more: Any, **keywords: Any) -> object:
    """anyio waits for its thread only if one of its own cancel scopes cancels the task."""
    future = AnyioJob()

    def job(*args: Any) -> object:
        if not future.set_running_or_notify_cancel():
            return None
        try:
            with running_in(current_scopes.get(), future):
                return func(*args)
        finally:
            future.set_result(None)

    try:
        return await run(job if _add_job(func, future) else func, *more, **keywords)
    finally:
        future.is_awaited = False
        future.cancel()  # Only if it has not started.


def _start_process(start: Any, child: Any, /, *args: Any, **keywords: Any) -> None:
    start(child, *args, **keywords)
    scopes = _recording(lambda scope: scope.is_work or scope.helpers is not None)
    origin = scopes and _origin(scopes, origins.PROCESSES)
    if origin and (found := processes.find(child.pid)):
        for scope in scopes:
            if scope.is_work:
                scope.add_process(found, origin)
            else:
                scope.add_helper(process_item(found, origin))


def _create_task(create_task: Any, /, *args: Any, **keywords: Any) -> object:
    task = create_task(*args, **keywords)
    scopes = _recording(lambda scope: scope.loop is task.get_loop())
    if scopes and not task.done() and (origin := _origin(scopes, origins.TASKS)):
        name = getattr(task.get_coro(), "__qualname__", task.get_name())
        for scope in scopes:
            # What the cleanup of cancelled work starts is part of that cleanup.
            creator = asyncio.current_task(scope.loop) if scope.cancel_requested else None
            shielded = creator is not None and creator.cancelling() > 0
            scope.add(Item(task, f"the task {name}", origin, task.done, task, shielded))
    return task
