"""Runs the application's blocking functions outside the event loop, on behalf of a coroutine.

A thread cannot be cancelled. So the coroutine ends only when the function has returned, and the
rules of `overdue.py` for code that does not stop apply to the function too.
"""

import asyncio
import atexit
import contextvars
import inspect
import sys
import threading
from _queue import SimpleQueue  # gevent may have replaced that of `queue`.
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial, wraps
from typing import NoReturn, TypeAlias, TypeVar, TypeVarTuple
from weakref import WeakSet

from coord.client.callbacks.calls import check_callback
from coord.client.callbacks.scope import current_scopes, running_in
from coord.client.callbacks.watchdog import exit_with_children
from coord.errors import InvalidArgument
from coord.system.logqueue import sdk_logger, sdk_queue
from coord.system.thread_pool import RETRY_S
from coord.system.threads import NoThread, start_thread

log = sdk_logger("coord.client.callbacks")

Result = TypeVar("Result")
Arguments = TypeVarTuple("Arguments")


async def run_blocking(
    function: Callable[[*Arguments, threading.Event], Result], /, *args: *Arguments
) -> Result:
    """Calls `function(*args, stop)` in a thread of the loop's default executor, and returns its
    result.

    If the caller is cancelled, `stop` is set, and the cancellation takes effect only when the
    function has returned. So the caller's cleanup never runs beside the function.

    >>> asyncio.run(coord.run_blocking(lambda a, b, stop: a + b, 1, 2))
    3
    """
    check_blocking("the function", function, *["argument"] * len(args), "stop")
    stop = threading.Event()
    results: list[Result] = []
    call = BlockingCall(lambda: results.append(function(*args, stop)))
    execute = wraps(function)(lambda: call.execute(lambda _: None))

    def cancel() -> None:
        stop.set()
        call.withdraw()

    loop = asyncio.get_running_loop()
    job = loop.run_in_executor(None, partial(contextvars.copy_context().run, execute))
    job.add_done_callback(lambda _: call.withdraw())  # The executor may be shut down first.
    await call.wait(cancel)
    return results[0]


def check_blocking(name: str, function: object, *parameters: str) -> None:
    """Raises InvalidArgument unless `function` is a plain function with these parameters."""
    if callable(function) and any(
        map(inspect.iscoroutinefunction, (function, type(function).__call__))
    ):
        raise InvalidArgument(
            f"{name} is an `async def` function, but it would run in a thread without an event "
            f"loop: pass a plain function, or await it in the work of a coord.Member"
        )
    check_callback(name, function, *parameters)


class BlockingCall:
    """Created and awaited in the event loop, and executed by another thread."""

    def __init__(self, function: Callable[..., object], *args: object) -> None:
        self._function = function
        self._args = args
        self._scopes = current_scopes.get()
        # The exception is the result, because asyncio's futures change or refuse some types.
        self._outcome: Future[BaseException | None] = Future()

    def execute(self, on_exit: Callable[[BaseException], object]) -> None:
        """`on_exit` is called first if the function raises SystemExit or KeyboardInterrupt."""
        failure = None
        with running_in(self._scopes):  # So that the member does not wait for its caller.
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
        self._thread: threading.Thread | None = None

    async def call(self, function: Callable[..., object], *args: object) -> None:
        """Waits while no thread can be started, because a demotion must not be skipped."""
        if self._queue is None:
            self._queue = SimpleQueue()
            self._start(self._queue)
        call = BlockingCall(function, *args)
        self._queue.put(call)
        await call.wait()

    def stop(self) -> None:
        """Ends the thread after the queued calls. The next call starts another."""
        if self._queue is not None:
            if self._thread is not None:
                _stopped_threads.add(self._thread)
            self._queue.put(None)
            self._queue = None

    def _start(self, queue: CallQueue) -> None:
        try:
            self._thread = start_thread(partial(_serve, queue), self._name)
        except NoThread:
            if not threading.main_thread().is_alive():  # None starts once the interpreter exits.
                self._queue = None
                raise
            asyncio.get_running_loop().call_later(RETRY_S, self._start, queue)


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
        exit_with_children(code & 0xFF if isinstance(code, int) else 1)
