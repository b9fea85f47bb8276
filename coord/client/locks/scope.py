"""What the block of a lock has started. `callbacks/tracking.py` records it as for a member's work.

A block is not a `Call`: it has no task of its own, and it may be a part of a member's work.
"""

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar

from coord.client.callbacks.calls import Call, current_call, running_for
from coord.client.callbacks.origins import top_level_package
from coord.client.callbacks.spawned import Item, Spawned

_scopes: ContextVar[tuple["Scope", ...]] = ContextVar("lock_scopes", default=())


class Scope(Spawned):
    def __init__(self, group: str, module: str, loop: asyncio.AbstractEventLoop | None) -> None:
        """`module` takes the lock. Without `loop`, the block is not a coroutine."""
        super().__init__(None, is_work=True)
        self.package = top_level_package(module)
        self.group, self.loop = group, loop
        self.cancel_requested = False
        self.released = False
        self.raised = False
        self.waiters: dict[object, bool] = {}
        """The uses of the same lock that were begun by what the block has started, and whether that
        is among `running`."""

    def enter(self) -> None:
        _scopes.set((*current_scopes(), self))

    def leave(self) -> None:
        _scopes.set(tuple(one for one in _scopes.get() if one is not self))

    def running(self) -> list[Item]:
        """The tasks of a closed event loop never run again."""
        return self.active() if self.loop and self.loop.is_closed() else super().running()

    def has_jobs(self) -> bool:
        return any(isinstance(one, Future) and one.running() for one in self._prune())

    def has_caller(self) -> bool:
        """A library's task inherits the scope, but is not recorded."""
        in_loop = self.loop is not None and asyncio._get_running_loop() is self.loop
        return not in_loop or self._current() is not None

    def cancel_tasks(self) -> None:
        """For any thread."""
        if self.loop is not None and not self._stopping:
            with suppress(RuntimeError):  # The loop is closed.
                self.loop.call_soon_threadsafe(self.stop)


Owner = Call | Scope


def current_scopes() -> list[Scope]:
    return [scope for scope in _scopes.get() if not scope.released]


def current_owners() -> Iterator[tuple[Owner, Spawned]]:
    """Who waits for what the current code starts."""
    if (call := current_call.get()) and call.spawned:
        yield call, call.spawned
    for scope in _scopes.get():
        if not scope.released:
            yield scope, scope


def inherit(owner: Owner) -> None:
    if isinstance(owner, Scope):
        owner.enter()
    else:
        current_call.set(owner)


@contextmanager
def running_for_all(owners: list[Owner]) -> Iterator[None]:
    token = _scopes.set(tuple(one for one in owners if isinstance(one, Scope)))
    try:
        with running_for(next((one for one in owners if isinstance(one, Call)), None)):
            yield
    finally:
        _scopes.reset(token)
