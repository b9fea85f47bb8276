"""`coord.sync.lock`: the lock for programs without asyncio."""

import inspect
import threading
from collections.abc import Callable
from functools import wraps
from types import TracebackType
from typing import ParamSpec, TypeVar, Unpack

from coord.client.locks.blocks import (
    Lock,
    LockGrant,
    LockOptions,
    calling_module,
    check_decorated,
    report_loss,
)
from coord.client.locks.use import LockUse
from coord.errors import InvalidArgument

P = ParamSpec("P")
T = TypeVar("T")


def lock(
    group: str, *, timeout_ms: int | None = None, **options: Unpack[LockOptions]
) -> "BlockingLock":
    """`coord.lock` for programs without asyncio.

    >>> with coord.sync.lock("payments", timeout_ms=30_000) as grant:
    ...     grant.term > 0, grant.is_held(), grant.stop.is_set()
    (True, True, False)

    A thread cannot be cancelled, so a long block must check `grant.stop`, and end when it is set.
    If it still runs when the lease ends, the process exits with status 70. Leaving the block raises
    LockLost if the lease was lost before.
    """
    return BlockingLock(group, timeout_ms, options, calling_module())


class BlockingLock(Lock[threading.Event]):
    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        check_decorated(function, is_async=False)

        @wraps(function)
        def locked(*args: P.args, **keywords: P.kwargs) -> T:
            with BlockingLock(*self._arguments, self._module):
                result = function(*args, **keywords)
            if inspect.iscoroutine(result):  # Another decorator has hidden an `async def`.
                result.close()
                raise InvalidArgument(
                    f"{result.__qualname__} would run outside the lock: decorate the `async def` "
                    f"itself with coord.lock"
                )
            return result

        return locked

    def __enter__(self) -> LockGrant[threading.Event]:
        stop = threading.Event()
        use = LockUse(self._next_request(), lambda _: stop.set())
        try:
            use.start()
            return self._enter(use, use.acquired.result(), stop)
        except BaseException:
            self._abandon(use)
            use.finished.result()
            raise

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        use = self._leave()
        if not use.inherited:
            use.finished.result()
            report_loss(use, error)
