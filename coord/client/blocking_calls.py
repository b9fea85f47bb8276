"""Runs the application's blocking functions outside the event loop, on behalf of a coroutine.

A thread cannot be cancelled. So the coroutine ends only when the function has returned, and the
rules of `callbacks.py` for code that does not stop apply to the function too.
"""

import asyncio
import atexit
import inspect
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import NoReturn, TypeAlias
from weakref import WeakSet

from coord.client.calls import check_callback, current_call
from coord.errors import InvalidArgument
from coord.logqueue import sdk_logger, sdk_queue

log = sdk_logger("coord.client.callbacks")


def check_blocking(name: str, function: object, *parameters: str) -> None:
    """Raises InvalidArgument unless `function` is a plain function with these parameters."""
    if callable(function) and any(
        map(inspect.iscoroutinefunction, (function, type(function).__call__))
    ):
        raise InvalidArgument(
            f"{name} is an `async def` function, but coord.sync has no event loop for it: pass a "
            f"plain function, or use coord.Member"
        )
    check_callback(name, function, *parameters)


class BlockingCall:
    """Created and awaited in the event loop, and executed by another thread."""

    def __init__(self, function: Callable[..., object], *args: object) -> None:
        self._function = function
        self._args = args
        self._call = current_call.get()
        # The exception is the result, because asyncio's futures change or refuse some types.
        self._outcome: Future[BaseException | None] = Future()

    def execute(self, on_exit: Callable[[BaseException], object]) -> None:
        """`on_exit` is called first if the function raises SystemExit or KeyboardInterrupt."""
        failure = None
        token = current_call.set(self._call)  # So that the member does not wait for its caller.
        try:
            if self._outcome.set_running_or_notify_cancel():
                _complete(self._function(*self._args))
        except BaseException as error:
            if isinstance(error, SystemExit | KeyboardInterrupt):
                on_exit(error)
            failure = error
        finally:
            if self._outcome.running():
                self._outcome.set_result(failure)
            current_call.reset(token)

    def withdraw(self) -> None:
        """Prevents the call, unless it has started."""
        self._outcome.cancel()

    async def wait(self, on_cancel: Callable[[], object] = lambda: None) -> None:
        """Raises what the function raised. A cancellation takes effect after its end."""
        outcome, cancelled = asyncio.wrap_future(self._outcome), False
        while not outcome.done():
            try:
                await asyncio.wait({outcome})
            except asyncio.CancelledError:
                cancelled = True
                on_cancel()
        if (failure := outcome.result()) is not None:
            raise failure
        if cancelled:
            raise asyncio.CancelledError


CallQueue: TypeAlias = SimpleQueue[BlockingCall | None]
"""Ends with None. Holds at most one call per slot, because each waits for the previous one."""


EXIT_WAIT_S = 60.0
_stopped_threads: WeakSet[threading.Thread] = WeakSet()


@atexit.register
def _wait_for_callbacks() -> None:
    """`close()` does not wait for ever, but an on_demote that is cut off may leave work running."""
    for thread in list(_stopped_threads):
        thread.join(EXIT_WAIT_S)


class CallbackThread:
    """Runs functions in order in one thread, which delays the process's exit only after `stop`. Its
    methods are called in the event loop."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._queue: CallQueue | None = None

    async def call(self, function: Callable[..., object], *args: object) -> None:
        if self._queue is None:
            queue: CallQueue = SimpleQueue()
            self._thread = threading.Thread(
                target=_serve, args=(queue,), name=self._name, daemon=True
            )
            self._thread.start()
            self._queue = queue
        call = BlockingCall(function, *args)
        self._queue.put(call)
        await call.wait()

    def stop(self) -> None:
        """Ends the thread after the queued calls. The next call starts another."""
        if self._queue is not None:
            _stopped_threads.add(self._thread)
            self._queue.put(None)
            self._queue = None


def _serve(queue: CallQueue) -> None:
    while (call := queue.get()) is not None:
        call.execute(_honour_exit)


def _complete(result: object) -> None:
    """A lambda or a decorator can hide a coroutine function or generator from `check_blocking`."""
    if inspect.iscoroutine(result):
        asyncio.run(result)
    elif inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("it returned a generator, so its body did not run: remove the `yield`")


def _honour_exit(error: BaseException) -> None:
    if isinstance(error, SystemExit):
        _exit_process(error)


def _exit_process(request: SystemExit) -> NoReturn:
    """A callback that calls sys.exit() relies on that to stop the work. Ending only its thread
    would release the slot while the work goes on."""
    try:
        log.critical("a callback raised %r; ending the process", request)
        sdk_queue.put(sys.stdout.flush)
        sdk_queue.flush()
    finally:
        code = request.code or 0
        os._exit(code & 0xFF if isinstance(code, int) else 1)
