"""What a member's work, a callback or the block of a lock has started, and what still runs."""

import asyncio
import threading
from asyncio.subprocess import Process as Command
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from coord.client.callbacks.processes import Process, descendants, find
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")

PRUNE_ABOVE = 64
LINES_MAX = 20
NOTICE_S = 0.1
POLL_MS = 10
"""How often to check whether everything has ended. Threads and processes do not report that."""
REMEDY = (
    "If it must outlive the term, start it with contextvars.Context().run(function, *args), "
    "where the function for a coroutine is asyncio.create_task, or pass track_work=False"
)

current_scopes: ContextVar[tuple["Scope", ...]] = ContextVar("current_scopes", default=())
"""Those that run this code or have started it, outermost first. What it starts counts for all."""


@dataclass(slots=True)
class Item:
    started: Any  # A Task, Thread or Process, or a job's Future.
    name: str
    origin: str
    has_ended: Callable[[], bool]
    task: asyncio.Task[Any] | None = None
    shielded: bool = False
    pool: object = None  # A job's executor.
    parent: object = None  # The `started` of the item that has started this one.

    def __str__(self) -> str:
        return f"{self.name} (started {f'at {self.origin}' if self.origin else 'by a library'})"


class Scope:
    """What a callback or block has started. `tracking.py` adds to it while it has a `package`: the
    application's. For any thread. For work, every item counts as running until it ends. on_promote
    may start things that outlive the term, so there only jobs and cancelled tasks count, and a
    command that it awaited when cancelled."""

    watches_commands, watches_pipes = True, False
    """For which waits `commands.py` calls `awaiting`."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None, package: str, is_work: bool) -> None:
        self.loop, self.package, self.is_work = loop, package, is_work
        self.cancel_requested = self.stopping = False
        self.overdue = False
        """Whether it must stop without waiting for the nodes, or the process will end."""
        self.demotion: Scope | None = None
        """The call that stands for an ending block in its lock's member."""
        self.may_interrupt = True
        """Whether calls may raise. In on_demote, that would count as having stopped the work."""
        self.released = False
        """Whether nothing waits for a lock's block any more."""
        self.threads: dict[int, object] = {}
        """The other threads that run code for it now, each with its Thread or its job's Future."""
        self.notices: dict[str, str] = {}
        """What `stop` has logged, by origin."""
        self.helpers: list[Item] | None = None
        """If not None, the threads and processes of an on_promote, which on_demote has to stop.
        Nothing waits for them."""
        self._items: dict[object, Item] = {}
        self._prune_above = PRUNE_ABOVE

    def is_overdue(self) -> bool:
        return (self.demotion or self).overdue

    def add(self, item: Item) -> None:
        item.parent = (parent := self.current()) and parent.started
        self._items[item.started] = item
        if item.task or isinstance(item.started, Future):  # At once, because these hold results.
            item.started.add_done_callback(lambda done: self._items.pop(done, None))
        elif len(self._items) > self._prune_above:
            self._prune_above = PRUNE_ABOVE + 2 * len(self._prune())

    def add_process(self, process: Process, origin: str) -> None:
        self.add(process_item(process, origin))

    def awaiting(self, command: Command, is_pipe: bool) -> AbstractContextManager[None]:
        """Encloses a wait for the command, or for one of its pipes."""
        return self._adding_if_cancelled(command)

    @contextmanager
    def _adding_if_cancelled(self, command: Command) -> Iterator[None]:
        try:
            yield
        except asyncio.CancelledError:
            if self.cancel_requested:
                self._add_awaited(process_tree(command))
            raise

    def _add_awaited(self, processes: list[Process]) -> None:
        for process in processes:
            if process not in self._items:
                self.add_process(process, f"an await in {self.package}")

    def current(self) -> Item | None:
        """The item that is running this code."""
        task = asyncio._get_running_loop() and asyncio.current_task()
        return self._items.get(task) or self._items.get(self.threads.get(threading.get_ident()))

    def accepts_jobs(self) -> bool:
        """After `stop`, a task that nothing waits for must not prolong the wait with new jobs."""
        if not self.stopping or asyncio._get_running_loop() is None:
            return True
        return (item := self.current()) is not None and self._counts(item)

    def running(self) -> list[Item]:
        return [item for item in self._prune() if self._counts(item)]

    def active(self) -> list[Item]:
        """What works at this instant, even if the event loop is blocked or closed."""
        items = [item for item in self._prune() if not item.task or is_executing(item.task)]
        return items + self._live_helpers()

    def add_helper(self, item: Item) -> None:
        self.helpers = [*self._live_helpers(), item]

    def _live_helpers(self) -> list[Item]:
        return [item for item in self.helpers or () if not item.has_ended()]

    def processes(self) -> list[Process]:
        return [item.started for item in self._prune() if isinstance(item.started, Process)]

    def prepare_stop(self) -> None:
        """Call it before the code is asked to stop. Its reaction hides which tasks were shielded,
        and which children belonged to a shell that it terminates."""
        for item in self._prune():
            # `asyncio.shield` leaves no mark on a task except its callback.
            for callback, _ in getattr(item.task, "_callbacks", None) or ():
                item.shielded |= getattr(callback, "__qualname__", "").startswith("shield.")
            if isinstance(item.started, Process):
                for process in descendants([item.started.pid]):
                    self.add_process(process, item.origin)

    def stop(self, *, again: bool = False) -> None:
        """Cancels the tasks, in their loop. Only `again` interrupts cleanup, or a shielded task."""
        if self.stopping and not again:
            return
        self.stopping = True
        for item in self.running():
            if item.task and item.task.cancelling() and not again:
                continue  # The application has stopped it.
            if item.task and (again or not item.shielded):
                item.task.cancel()
                self._log("cancels", item)
            else:  # Not for what is ending just now.
                asyncio.get_running_loop().call_later(NOTICE_S, self._log, "waits for", item)

    def _log(self, verb: str, item: Item) -> None:
        if len(self.notices) < LINES_MAX and not (item.origin in self.notices or item.has_ended()):
            self.notices[item.origin] = f"to stop the work, coord {verb} {item}. {REMEDY}"
            log.warning("%s", self.notices[item.origin])

    def _counts(self, item: Item) -> bool:
        return self.is_work or not item.task or item.task.cancelling() > 0

    def _prune(self) -> list[Item]:
        for item in self._items.copy().values():
            if item.has_ended() or (item.task and item.task.get_loop().is_closed()):
                self._items.pop(item.started, None)
        return list(self._items.copy().values())  # One may have added another just before its end.


def process_item(process: Process, origin: str) -> Item:
    return Item(process, f"process {process.pid}", origin, lambda: not process.is_running())


def process_tree(command: Command) -> list[Process]:
    """The command's process and its descendants, or none if it has exited."""
    found = find(command.pid) if command.returncode is None else None
    return [found, *descendants([found.pid])] if found else []


def is_executing(task: asyncio.Task[Any] | None) -> bool:
    return getattr(task and task.get_coro(), "cr_running", False)


@contextmanager
def running_in(scopes: tuple[Scope, ...], started: object = None) -> Iterator[None]:
    """A thread does not inherit the context of the code that gives it work."""
    token, ident = current_scopes.set(scopes), threading.get_ident()
    entered = [scope for scope in scopes if ident not in scope.threads]
    for scope in entered:
        scope.threads[ident] = started
    try:
        yield
    finally:
        for scope in entered:
            del scope.threads[ident]
        current_scopes.reset(token)
