"""Finds the code that is starting something, and tells the application from its libraries.

A library may start a task, thread or process on first use and keep it, as connection pools do.
Code counts as a library only on evidence, because the release does not wait for what that starts.
"""

import asyncio
import inspect
import re
import signal
import sys
from collections.abc import Iterator
from functools import lru_cache, partial, partialmethod
from itertools import chain
from os.path import exists, isfile, realpath
from pathlib import Path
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
    r"|unittest\.mock|coord\.client\.callbacks\.(origins|spawned|tracking|blocking_calls)"
)
"""Modules that start something on behalf of their caller."""
_passes_on = lru_cache(1024)(INTERMEDIARY.match)
SUSPENDS = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
HOLDERS = ("_self_wrapper", "_partialmethod", "__partialmethod__")  # Of wrapt and functools.
RUNTIME = sys.stdlib_module_names | {"coord"}
VENDORED = r"(_?vendor(?:ed)?|third[_-]?party)"


def callers(wrappers: list[object]) -> Iterator[FrameType]:
    """The stack, up to the SDK or the first coroutine that does not act for its caller."""
    for frame, _ in walk_stack(inner := sys._getframe(1)):
        module, code = module_of(frame), frame.f_code
        waits = code.co_flags & SUSPENDS and code not in wrappers
        awaited, inner = inner, frame
        if waits and awaited.f_code.co_flags & inspect.CO_COROUTINE:
            given = map(frame.f_locals.get, code.co_varnames[: code.co_argcount] + code.co_freevars)
            if any(type(one) is CoroutineType and one.cr_frame is awaited for one in given):
                continue  # As in a tracer's `await coroutine`.
        yield frame
        if (waits or module.startswith(("asyncio.", "coord."))) and not _passes_on(module):
            return


def starters(functions: str) -> list[FrameType]:
    """The stack from the caller of the named functions, or of whatever has replaced them."""
    caller = sys._getframe(1)
    while caller.f_back and not caller.f_code.co_flags & SUSPENDS and _passes_on(module_of(caller)):
        caller = caller.f_back
    if functions and caller.f_code.co_flags & SUSPENDS and not _passes_on(module_of(caller)):
        return [caller]  # The usual case, and several times as fast.
    wrappers = [code for name in functions.split() for code in _codes(*name.split("."))]
    frames: list[FrameType] = []
    for frame in callers(wrappers.copy()):
        if frame.f_code in wrappers:
            wrappers.remove(frame.f_code)  # Further out, the same code wraps something else.
            frames.clear()
        elif not _passes_on(module_of(frame)):
            frames.append(frame)
    return frames


def _codes(module: str, *names: str) -> Iterator[object]:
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
    return next((one.f_locals.get(name) for one in callers([]) if module_of(one) == module), None)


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


def top_level_package(module: str) -> str:
    if module == "__main__":  # As in `python -m package`.
        module = getattr(sys.modules.get(module), "__package__", None) or module
    return module.partition(".")[0]


def is_usual_library(module: str, file: str) -> bool:
    return top_level_package(module) in RUNTIME or bool(re.search("(site|dist)-packages", file))


@lru_cache(4096)
def is_library(module: str, file: str, application: str) -> bool:
    """`application` is the top-level package of the work."""
    package = top_level_package(module)
    if package in RUNTIME:
        return True
    copy = re.match(rf"(?:.*\.)?{VENDORED}\.\w+", module)  # A shop has vendors too.
    if copy and (copy[1].endswith(("_vendor", "ed")) or _has_own_version(copy[0], application)):
        return True
    if package in (application, "__main__"):
        return False
    root = _root(package, file)
    if root == _root(application) and package in _installed_with(application, root):
        return False
    if is_usual_library(module, file) or _installed_with(package, root):
        return True
    project = root.parent if root.name == "src" else root
    is_project = any(isfile(project / name) for name in ("pyproject.toml", "setup.py"))
    is_copy = re.fullmatch(f"{VENDORED}|deps", (project.parent if is_project else root).name)
    if is_project and not is_copy:  # One repository or workspace may have several projects.
        marks = (one / name for name in (".git", "uv.lock") for one in (project, *project.parents))
        project = next((mark.parent for mark in marks if exists(mark)), project)
    if any(_root(own).is_relative_to(project) for own in (application, "__main__", "")):
        return False
    is_zipped = any(map(isfile, [root, *root.parents]))
    return bool(is_project or is_copy or is_zipped) or _has_own_version(package, application)


def _has_own_version(module: str, application: str) -> bool:
    """A module may import the application's version, and its `__getattr__` may warn or raise."""
    version = partial(inspect.getattr_static, attr="__version__", default=None)
    return version(sys.modules.get(module)) not in (None, version(sys.modules.get(application)))


def _root(package: str, file: str = "") -> Path:
    """The directory from which the package was imported, or else the current one."""
    module = sys.modules.get(package)
    paths = [*getattr(module, "__path__", ()), getattr(module, "__file__", None) or file]
    try:
        return Path(realpath(Path(paths[0]).parent))
    except OSError:  # The current directory has been deleted.
        return Path()


@lru_cache(1024)
def _installed_with(package: str, root: Path) -> set[str]:
    """The top-level names of the distribution that has installed the package there, if any."""
    from importlib.metadata import distributions  # It is slow to import, and seldom needed.

    find = partial(distributions, path=[str(root)])
    for one in chain(find(name=package), find()):
        if package in (names := set(re.findall(r"(?m)^(\w+)[/.]", one.read_text("RECORD") or ""))):
            return names
    return set()
