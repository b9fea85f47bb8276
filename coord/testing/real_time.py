"""Keeps asyncio and gRPC on the real clocks while a test freezes or moves time for its own code."""

import asyncio
import ctypes
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from typing import Any

from coord.system import monotonic_s

GRPC_MODULES = ("grpc._channel", "grpc.aio._utils")
"""They add a call's timeout to `time.time()`, and gRPC's core compares that with the real time."""
CLOCK_REALTIME = 0


class _SharedPatch:
    """Applies while anything is inside its `with` block. The blocks may end in any order."""

    def __init__(self, patch: Callable[[], Iterator[None]]) -> None:
        self._patch = contextmanager(patch)
        self._undo = ExitStack()
        self._users = 0
        self._lock = threading.Lock()

    def __enter__(self) -> None:
        with self._lock:
            if not self._users:
                self._undo.enter_context(self._patch())
            self._users += 1

    def __exit__(self, *exception: object) -> None:
        with self._lock:
            self._users -= 1
            if not self._users:
                self._undo.close()


@_SharedPatch
def real_loop_timers() -> Iterator[None]:
    """Like freezegun's `real_asyncio=True`. A member's timers are in the test's event loop."""
    original = asyncio.BaseEventLoop.time
    _set_loop_clock(lambda loop: monotonic_s())
    yield
    _set_loop_clock(original)


def _set_loop_clock(clock: Any) -> None:
    """The running loop's timers keep the time that they have left."""
    loop = asyncio._get_running_loop()
    before_s = loop.time() if loop else 0
    previous = asyncio.BaseEventLoop.time
    for kind in asyncio.BaseEventLoop, asyncio.SelectorEventLoop:
        if vars(kind).get("time") is previous:  # freezegun may leave a copy in the second.
            kind.time = clock  # type: ignore[method-assign]
    shift_s = loop.time() - before_s if loop else 0
    for timer in getattr(loop, "_scheduled", ()):
        timer._when += shift_s


@_SharedPatch
def real_grpc_deadlines() -> Iterator[None]:
    """Otherwise every call would time out at once in a test that has gone back in time."""
    with ExitStack() as undo:
        for name in GRPC_MODULES:
            with suppress(ImportError, AttributeError):  # They are private.
                module = import_module(name)
                undo.callback(setattr, module, "time", module.time)
                vars(module)["time"] = _TimeModule(module.time)
        yield


class _TimeModule:
    def __init__(self, original: object) -> None:
        self._original = original
        self._libc = ctypes.PyDLL(None)

    def __getattr__(self, name: str) -> object:
        return getattr(self._original, name)

    def time(self) -> float:
        """Asks libc, because time-machine changes all of Python's functions in place."""
        now = (ctypes.c_long * 2)()
        self._libc.clock_gettime(CLOCK_REALTIME, now)
        return float(now[0] + now[1] / 1e9)
