"""Finds the code that is starting something, behind asyncio and the wrappers of other tools."""

import asyncio
import inspect
import re
import signal
import sys
from collections.abc import Iterator
from functools import lru_cache, partial, partialmethod
from itertools import pairwise
from traceback import walk_stack
from types import CoroutineType, FrameType
from typing import Any

THREADS = "threading.Thread.start"
TASKS = """loop.create_task asyncio.create_task asyncio.ensure_future asyncio.gather asyncio.shield
    asyncio.wait_for asyncio.as_completed asyncio.TaskGroup.create_task asyncio.tasks.create_task"""
PROCESSES = f"""{TASKS} subprocess.Popen subprocess.Popen.__init__ subprocess.run
    multiprocessing.Process.start asyncio.create_subprocess_exec asyncio.create_subprocess_shell"""
INTERMEDIARY = re.compile(
    r"asyncio\.(base_\w+|subprocess|task\w+|threads|unix_events)|(subprocess|threading)$|wrapt\."
    r"|unittest\.mock|coord\.client\.callbacks\.(commands|origins|tracking|blocking_calls)"
)
"""Modules that start something on behalf of their caller."""
_passes_on = lru_cache(1024)(INTERMEDIARY.match)
SUSPENDS = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
HOLDERS = ("_self_wrapper", "_partialmethod", "__partialmethod__")  # Of wrapt and functools.


def callers(functions: str) -> list[FrameType]:
    """From the caller of these functions or their wrappers, to a coroutine, the loop or the SDK."""
    first = sys._getframe(1)
    while first.f_back and _passes_on(module_of(first)) and not first.f_code.co_flags & SUSPENDS:
        first = first.f_back
    if first.f_code.co_flags & SUSPENDS and not _passes_on(module_of(first)):
        return [first]  # The usual case, and several times as fast.
    wrappers = [code for name in functions.split() for code in _layers(*name.split("."))]
    frames: list[FrameType] = []
    for (inner, _), (frame, _) in pairwise(walk_stack(sys._getframe(1))):
        module, code = module_of(frame), frame.f_code
        awaits = code.co_flags & SUSPENDS and inner.f_code.co_flags & inspect.CO_COROUTINE
        if code in wrappers:
            wrappers.remove(code)  # Further out, the same code wraps something else.
            frames.clear()
        elif not _passes_on(module) and not (awaits and _was_given(frame, inner)):
            frames.append(frame)
            if code.co_flags & SUSPENDS or module.startswith(("asyncio.", "coord.")):
                break
    return frames


def _was_given(frame: FrameType, awaited: FrameType) -> bool:
    """As in a tracer's `async def trace(coroutine): await coroutine`."""
    code = frame.f_code
    given = map(frame.f_locals.get, code.co_varnames[: code.co_argcount] + code.co_freevars)
    return any(type(one) is CoroutineType and one.cr_frame is awaited for one in given)


def _layers(module: str, *names: str) -> Iterator[object]:
    """The code of the function that has this name now, and of each that it wraps."""
    function: Any = asyncio._get_running_loop() if module == "loop" else sys.modules.get(module)
    for name in names:
        function = getattr(function, name, None)
    while callable(function):
        inner = (getattr(function, name, None) for name in HOLDERS)
        code = unwrap(next(filter(None, inner), function))
        yield getattr(code, "__code__", None) or getattr(type(code).__call__, "__code__", None)
        function = getattr(function, "__wrapped__", None)


def argument(module: str, name: str) -> Any:
    """A variable of the nearest caller in the module."""
    frames = (frame for frame, _ in walk_stack(sys._getframe(1)) if module_of(frame) == module)
    return next((frame.f_locals.get(name) for frame in frames), None)


def is_handling_signal() -> bool:
    """A handler runs in the context of the code that it interrupts. It often leaves the shutdown to
    a thread, whose `close()` has to wait for the work."""
    handlers = map(signal.getsignal, (signal.SIGTERM, signal.SIGINT))
    codes = {getattr(handler, "__code__", None) for handler in handlers}
    return any(frame.f_code in codes for frame, _ in walk_stack(sys._getframe()))


def unwrap(function: object) -> object:
    while isinstance(function, (partial, partialmethod)):
        # asyncio.to_thread passes partial(context.run, function).
        is_context = getattr(function.func, "__qualname__", "") == "Context.run"
        function = function.args[0] if is_context and function.args else function.func
    return function


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))
