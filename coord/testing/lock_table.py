"""Takes the place of the cluster for locks. It runs in the SDK's background event loop."""

import asyncio
from collections import defaultdict
from collections.abc import Callable

from coord.api.v1 import member_pb2
from coord.client.locks.connections import KeptConnection, LockTarget
from coord.client.transport.stream import StreamFactory
from coord.core.ids import SessionId
from coord.errors import Conflict, InvalidArgument, reason_of
from coord.system import SystemClock
from coord.testing.coordinator import InMemoryCoordinator, InMemoryPool
from coord.wire.api import opening_from_proto

ANOTHER = "another-process"
"""The member ID of the holder that a test pretends to have."""
POLL_S = 0.01


class LockTable:
    def __init__(self) -> None:
        self.locks: defaultdict[str, LockState] = defaultdict(LockState)
        """By the names that the code under test uses."""
        self.taken: list[str] = []


class LockState:
    """A group with one slot."""

    def __init__(self) -> None:
        self.holder: LockSession | None = None
        self.is_held_by_another = False
        """It implies that there is no `holder`."""
        self.waiters: list[LockSession] = []
        """Oldest first."""
        self._term = 0
        self._hold_ends_ms: int | None = None
        """On the wall clock, so that a test can end a minimum hold by moving that."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def holder_id(self) -> str:
        return self.holder.member if self.holder else ANOTHER if self.is_held_by_another else ""

    def is_free(self) -> bool:
        ends_ms = self._hold_ends_ms
        return not self.holder_id and (ends_ms is None or SystemClock().wall_ms() >= ends_ms)

    def grant_to_waiter(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self.waiters and self.is_free():
            self.holder = self.waiters.pop(0)
            hold_ms = self.holder.min_hold_ms
            self._hold_ends_ms = SystemClock().wall_ms() + hold_ms if hold_ms else None
            self._term += 1
            self.holder.grant(0, self._term)
        elif self.waiters and not self.holder_id:
            self._timer = asyncio.get_running_loop().call_later(POLL_S, self.grant_to_waiter)


class LockSession(InMemoryCoordinator):
    """Answers the member behind one use of a lock."""

    def __init__(self, table: LockTable, name: str) -> None:
        super().__init__()
        self._table, self._name, self._lock = table, name, table.locks[name]

    @property
    def member(self) -> str:
        return self._open.member

    @property
    def min_hold_ms(self) -> int:
        return self._open.min_hold.ToMilliseconds()

    def open_session(self, request: member_pb2.Open) -> None:
        lock = self._lock
        if self.session == request.request_id.encode():
            return  # A repetition. The answer cannot have been lost.
        lock.grant_to_waiter()
        try:
            opening_from_proto(request, SessionId(b""))
            if request.lock == member_pb2.LOCK_MODE_NO_WAIT and not lock.is_free():
                why = "it is held" if lock.holder_id else "its minimum hold has not ended"
                raise Conflict(f"the lock '{self._name}' is not free: {why}", holder=lock.holder_id)
        except (InvalidArgument, Conflict) as error:
            refusal = member_pb2.OpenFailed(
                request_id=request.request_id,
                reason=reason_of(type(error)),
                message=error.message,
                metadata=error.facts,
            )
            self._send(open_failed=refusal)
            return
        super().open_session(request)
        self._send_roles()
        lock.waiters.append(self)
        lock.grant_to_waiter()

    def grant(self, slot: int, term: int) -> None:
        self._table.taken.append(self._name)
        super().grant(slot, term)

    def end_session(self, cause: str, reason: str) -> None:
        super().end_session(cause, reason)
        lock = self._lock
        if lock.holder is self:
            lock.holder = None
        elif self in lock.waiters:
            lock.waiters.remove(self)
        lock.grant_to_waiter()


class LockConnection(KeptConnection):
    """For one use of a lock. It opens nothing, so it need not be closed."""

    def __init__(self, target: LockTarget, table: LockTable, name: str) -> None:
        super().__init__(target)
        self._table, self._name = table, name

    def connect(self, send_heartbeat: Callable[[], None]) -> StreamFactory:
        return InMemoryPool(LockSession(self._table, self._name), self.clock, self.rng)

    async def holders(self, group: str) -> dict[int, str]:
        holder = self._table.locks[self._name].holder_id
        return {0: holder} if holder else {}
