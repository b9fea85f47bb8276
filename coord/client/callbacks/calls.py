"""One call of application code. Whatever the code does, the call ends with a result for the SDK."""

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from coord.client.callbacks.spawned import Spawned
from coord.errors import InvalidArgument
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")

current_call: ContextVar["Call | None"] = ContextVar("current_call", default=None)
"""The call that is running this code, or that started this task."""


def check_callback(name: str, callback: object, *parameters: str) -> None:
    """Raises InvalidArgument if calling `callback` with `parameters` could never run its body."""
    usage = f"pass a function or coroutine function that is called as f({', '.join(parameters)})"
    if not callable(callback):
        raise InvalidArgument(f"{name} is not callable ({callback!r}): {usage}")
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise InvalidArgument(f"{name} contains `yield`, so calling it runs nothing: {usage}")
    try:
        signature = inspect.signature(callback, follow_wrapped=False)
    except (TypeError, ValueError):
        return  # Some built-in functions have no signature.
    try:
        signature.bind(*parameters)
    except TypeError as error:
        raise InvalidArgument(f"{name} has the wrong parameters ({error}): {usage}") from None


class Call:
    """Calls a function in the event loop. If it returns an awaitable, a task awaits that.

    Exceptions are logged. SystemExit and KeyboardInterrupt are also raised from the main thread's
    event loop, as asyncio does for any task, but only once the SDK's own code has returned.
    """

    def __init__(self, name: str, on_done: Callable[["Call"], None]) -> None:
        self.name = name
        self.loop = asyncio.get_running_loop()
        self.done = False
        self.failure = ""
        """The exception that ended the call, unless it was the requested cancellation."""
        self.cancel_requested = False
        self.spawned: Spawned | None = None
        """What the code has started, if that is recorded."""
        self.threads: set[int] = set()
        """The other threads that run code for it now."""
        self.working_s = 0.0
        """When it last called `Member.still_working`, by `Clock.engine_s`."""
        self._on_done = on_done
        self._calling = False
        self.task: asyncio.Task[BaseException | None] | None = None

    @property
    def executing(self) -> bool:
        """Whether the event loop is inside this call at this instant. For other threads."""
        coroutine = self.task and self.task.get_coro()
        return self._calling or getattr(coroutine, "cr_running", False)

    def start(self, function: Callable[..., object], *args: object) -> None:
        token = current_call.set(self)
        self._calling = True
        try:
            result = function(*args)
            if inspect.isawaitable(result):
                self.task = self.loop.create_task(_await_result(result), name=self.name)
                self.task.add_done_callback(self._task_done)
                return
            if inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError(
                    "it returned a generator, so its body did not run: remove the `yield`"
                )
        except BaseException as error:
            self._record_failure(error)
        finally:
            self._calling = False
            current_call.reset(token)
        self._finish()

    def cancel(self, *, again: bool = False) -> None:
        """Cancels the task after its first step. Only `again` interrupts its cleanup."""
        if self.task is not None and not self.done and (again or not self.cancel_requested):
            if self.spawned is not None:
                self.spawned.prepare_stop()
            self.cancel_requested = True
            self.loop.call_soon(self.task.cancel)

    async def wait(self, timeout_ms: int | None = None) -> None:
        """Waits until the call has ended, at most for the timeout."""
        if self.task is not None and not self.done:
            timeout_s = None if timeout_ms is None else timeout_ms / 1000
            await asyncio.wait({self.task}, timeout=timeout_s)

    def _task_done(self, task: "asyncio.Task[BaseException | None]") -> None:
        try:
            if (exit_request := task.result()) is not None:
                raise exit_request
        except BaseException as error:
            if not (self.cancel_requested and isinstance(error, asyncio.CancelledError)):
                self._record_failure(error)
        self._finish()

    def _record_failure(self, error: BaseException) -> None:
        log.exception("%s failed", self.name)
        self.failure = type(error).__name__
        # In another thread, raising it would only end that thread and leave the process running.
        in_main_thread = threading.current_thread() is threading.main_thread()
        if in_main_thread and isinstance(error, SystemExit | KeyboardInterrupt):
            self.loop.call_soon(_raise, error)

    def _finish(self) -> None:
        self.done = True
        self._on_done(self)


@contextmanager
def running_for(call: Call | None) -> Iterator[None]:
    """Makes the code in this thread part of the call. A thread does not inherit the context of the
    code that gives it work."""
    token, ident = current_call.set(call), threading.get_ident()
    threads = set() if call is None else call.threads
    threads.add(ident)
    try:
        yield
    finally:
        threads.discard(ident)
        current_call.reset(token)


async def _await_result(pending: Awaitable[object]) -> BaseException | None:
    """Returns the exceptions that a task would raise through the event loop."""
    try:
        result = await pending
        while inspect.iscoroutine(result):  # It would never run otherwise.
            result = await result
    except (SystemExit, KeyboardInterrupt) as error:
        return error
    return None


def _raise(error: BaseException) -> None:
    raise error
