"""`coord.sync.lock`: the lock for programs without asyncio."""

import threading
from contextlib import AbstractContextManager
from types import TracebackType
from typing import Unpack

from coord.client.locks.blocks import Lock, LockGrant, LockOptions, lock_request, report_loss
from coord.client.locks.use import LockUse


def lock(
    group: str, *, timeout_ms: int | None = None, **options: Unpack[LockOptions]
) -> AbstractContextManager[LockGrant[threading.Event], None]:
    """`coord.lock` for programs without asyncio.

    >>> with coord.sync.lock("payments", timeout_ms=30_000) as grant:
    ...     grant.term > 0, grant.is_held(), grant.stop.is_set()
    (True, True, False)

    A thread cannot be cancelled, so a long block must check `grant.stop`, and end when it is set.
    Leaving the block raises LockLost if the lease was lost before.
    """
    return _BlockingLock(lock_request(group, timeout_ms, options))


class _BlockingLock(Lock[threading.Event]):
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
