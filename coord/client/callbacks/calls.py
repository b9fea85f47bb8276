"""One call of application code. Whatever the code does, the call ends with a result for the SDK."""

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from coord.client.callbacks.scope import Scope, current_scopes, is_executing, log
from coord.client.records import Grant
from coord.errors import InvalidArgument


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


class Call(Scope):
    """Calls a function in the event loop. If it returns an awaitable, a task awaits that.

    Exceptions are logged. SystemExit and KeyboardInterrupt are also raised from the main thread's
    event loop, as asyncio does for any task, but only once the SDK's own code has returned.
    """

    loop: asyncio.AbstractEventLoop

    def __init__(self, name: str, package: str = "", is_work: bool = False) -> None:
        super().__init__(asyncio.get_running_loop(), package, is_work)
        self.name = name
        self.watches_commands = not is_work  # The work may await a server of on_promote.
        self.done = False
        self.failure = ""
        """The exception that ended the call, unless it was the requested cancellation."""
        self.working_s = 0.0
        """When it last called `Member.still_working`, by `Clock.engine_s`."""
        self._calling = False
        self.task: asyncio.Task[BaseException | None] | None = None

    def describe(self, *, active_only: bool) -> list[str]:
        """Names what has not ended. `active_only` leaves out waiting coroutines. For any thread."""
        if active_only:
            in_thread = bool(self.threads) and not self.done
            runs, started = self._calling or is_executing(self.task) or in_thread, self.active()
        else:
            runs, started = not self.done, self.running()
        return ([self.name] if runs else []) + [f"{item} of {self.name}" for item in started]

    def start(self, function: Callable[[], object], on_done: Callable[[], None]) -> None:
        """Work is also a part of the work or block that runs it, as when it needs two slots."""
        outer = (scope for scope in current_scopes.get() if scope.is_work and self.is_work)
        token = current_scopes.set((*outer, self))
        self._calling = True
        try:
            result = function()
            if inspect.isawaitable(result):
                self.task = self.loop.create_task(_await_result(result), name=self.name)
                self.task.add_done_callback(lambda task: self._task_done(task, on_done))
                return
            if inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError(
                    "it returned a generator, so its body did not run: remove the `yield`"
                )
        except BaseException as error:
            self._record_failure(error)
        finally:
            self._calling = False
            current_scopes.reset(token)
        self.done = True
        on_done()

    def cancel(self, *, again: bool = False) -> None:
        """Cancels the task after its first step. Only `again` interrupts its cleanup."""
        if self.task is not None and not self.done and (again or not self.cancel_requested):
            self.prepare_stop()
            self.cancel_requested = True
            self.loop.call_soon(self.task.cancel)

    async def wait(self, timeout_ms: int | None = None) -> None:
        """Waits until the call has ended, at most for the timeout."""
        if self.task is not None and not self.done:
            timeout_s = None if timeout_ms is None else timeout_ms / 1000
            await asyncio.wait({self.task}, timeout=timeout_s)

    def _task_done(self, task: asyncio.Task[Any], on_done: Callable[[], None]) -> None:
        try:
            if (exit_request := task.result()) is not None:
                raise exit_request
        except BaseException as error:
            if not (self.cancel_requested and isinstance(error, asyncio.CancelledError)):
                self._record_failure(error)
        self.done = True
        on_done()

    def _record_failure(self, error: BaseException) -> None:
        log.exception("%s failed", self.name)
        self.failure = type(error).__name__
        # In another thread, raising it would only end that thread and leave the process running.
        in_main_thread = threading.current_thread() is threading.main_thread()
        if in_main_thread and isinstance(error, SystemExit | KeyboardInterrupt):
            self.loop.call_soon(_raise, error)


@dataclass(slots=True, eq=False)
class Activity:
    """The calls from a promotion until they have stopped, with all that they have started."""

    grant: Grant
    margin_ms: int
    """How long before the lease ends it is told to stop."""
    calls: tuple[Call, ...] = ()
    ready: bool = False
    """on_promote has returned."""
    is_stopping: bool = False
    """It was told to stop, by a suspension or a demotion."""
    on_demote_called: bool = False
    at_risk: Call | None = None
    """An on_at_risk that the release waits for. It is no work, so it may outlast the lease."""

    @property
    def is_warning(self) -> bool:
        return self.at_risk is not None and not self.at_risk.done


def current_call() -> Call | None:
    """The call that is running this code, or that has started it."""
    return next((one for one in reversed(current_scopes.get()) if isinstance(one, Call)), None)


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
