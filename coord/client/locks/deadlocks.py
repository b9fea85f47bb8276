"""Finds what a block has started that cannot end before the release, because it needs the lock."""

import threading
from collections.abc import Iterable

from coord.client.callbacks.scope import Item, Scope, current_scopes


class Waiter:
    """Where the code that asks for a lock is running. That code creates it."""

    def __init__(self, group: str) -> None:
        self.group, self.thread = group, threading.get_ident()
        self.items = {scope: item for scope in current_scopes.get() if (item := scope.current())}


def waiting(scope: Scope, waiters: Iterable[Waiter], group: str) -> set[object]:
    """What waits for the group's lock itself."""
    inside = (one for one in waiters if one.group == group and scope in one.items)
    return {waiter.items[scope].started for waiter in inside}


def queued(items: list[Item], waiters: Iterable[Waiter], groups: set[str]) -> set[object]:
    """The jobs that cannot begin, because each thread of their pool waits for one of the locks."""
    if not (jobs := [item for item in items if item.pool and not item.started.running()]):
        return set()
    threads = {waiter.thread for waiter in waiters if waiter.group in groups}
    return {job.started for job in jobs if _has_only(job.pool, threads)}


def with_ancestors(scope: Scope, started: set[object]) -> set[object]:
    """Adds what has started those, and so is likely to wait for them."""
    found = set(started)
    for item in reversed(scope.running()):
        if item.started in found:
            found.add(item.parent)
    return found


def _has_only(pool: object, threads: set[int]) -> bool:
    taken = sum(worker.ident in threads for worker in tuple(getattr(pool, "_threads", ())))
    return taken == getattr(pool, "_max_workers", None)
