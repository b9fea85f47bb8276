"""Gets a member its sessions: sends Open, repeats it on other nodes, and handles refusals."""

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable

from coord.api.v1 import member_pb2
from coord.client.member.connection import NO_ANSWER, ConnectionMonitor
from coord.client.member.predecessor import Predecessor, observe
from coord.client.member.registration import Registration
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.transport.hedged_streams import HedgedStreams
from coord.client.transport.pool import ChannelPool
from coord.client.transport.refusals import Refusals
from coord.errors import (
    ACCESS_ERRORS,
    BY_REASON,
    AlreadyExists,
    Conflict,
    CoordError,
    NotFound,
    Rejected,
    SessionLost,
    TooMuch,
    Unavailable,
)
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

OPEN_TIMEOUT_MS = 2_000
"""If a node opens no session within this time (one or two elections), another node is tried."""
OPEN_TIMEOUT_DOUBLINGS = 4
"""The open timeout doubles at most this often, to half a minute. If hundreds of joining members all
retried every two seconds, the overloaded nodes would never answer any of them."""
RESUME_TIMEOUT_MS = 15_000
"""The open timeout while the member's previous session may still have to expire. A node itself
waits 10 s for that."""
REOPEN_MS = 1_000
"""Delay between attempts to reopen a session that the coordinator rejects, for example because
another process uses this member's id. Such errors need an operator."""
WITHDRAW_STEP_MS = 350
"""How long each of the three steps of `Joiner.withdraw` waits for an answer."""
REOPEN_MAX_MS = 5_000
"""In the background, that delay grows by a quarter with each attempt, up to this. Every worker of a
web server may be refused for days, and each refusal costs the nodes a log entry."""


class Joiner:
    """A refusal of the first session is raised to the caller of `join`. For later sessions, and
    in the background, there is no caller, so they are requested until one opens."""

    def __init__(
        self,
        group: str,
        member: str,
        registration: Registration,
        pool: ChannelPool,
        streams: HedgedStreams,
        changes: ChangeSignal,
        monitor: ConnectionMonitor,
        *,
        has_session: Callable[[], bool],
        leaving: Callable[[], bool],
    ) -> None:
        self._group, self._member = group, member
        self._registration = registration
        self._pool = pool
        self._streams = streams
        self._changes = changes
        self._monitor = monitor
        self._has_session = has_session
        self._leaving = leaving
        self.has_joined = False
        """Whether there has been a session."""
        self.group_is_missing = False
        """The nodes have said so since the last session opened."""
        self.requested_ms: MemberMs | None = None
        """When the first request began. None after a second one, because Opened does not say which
        request it answers."""
        self._requests = 0
        self._timer: asyncio.TimerHandle | None = None
        self._refusal: CoordError | None = None
        """For `join` to raise."""
        self._refusals = Refusals(pool)
        self._endpoint = ""
        """Where the request was last sent."""
        self._logged_error = ""
        self._last_error = NO_ANSWER
        self._timeouts = 0
        """Consecutive nodes that did not open a session in time."""
        self._unanswered = False
        """The latest request may open a session, or may have done so."""
        self._was_delivered = False
        self._in_background = False
        self._reopen_ms = REOPEN_MS

    async def join_in_background(self, timeout_ms: int) -> None:
        """Returns when the first session has been requested. Timers repeat the request."""
        self._in_background = True
        while True:
            try:
                await self._pool.load_credentials(timeout_ms)
            except Exception as error:  # A token function may raise anything.
                self._monitor.interrupted("credentials", f"cannot read its credentials: {error!r}")
            else:
                break
            await sleep(self._next_reopen_ms() / 1000)
        try:
            await self._identify(timeout_ms)
        except Conflict as error:  # Nodes refuse the streams until a later survey settles it.
            self._monitor.failed(error)
        if not self._leaving():
            self.request_session()
            self._streams.connect()

    async def join(self, timeout_ms: int, *, await_predecessor: bool) -> None:
        """Connects and waits for the first session, which an agent may have handed over already.
        With `await_predecessor`, a dead process's session under this id is waited out."""
        if self._has_session():
            self.has_joined = True
        else:
            await self._identify(timeout_ms)
            if self._leaving():
                raise closed_error(f"{self._group}/{self._member}")
            self.request_session()
        self._streams.connect()
        name, clock, predecessor = f"{self._group}/{self._member}", self._pool.clock, None
        while True:
            try:
                await self._wait_for_session(timeout_ms)
                return
            except AlreadyExists as refusal:
                if not await_predecessor:
                    raise
                if predecessor is None:
                    predecessor = Predecessor(clock.member_ms(), refusal, timeout_ms)
                    log.warning(
                        "%s: an earlier session holds this id; waiting for its lease to end", name
                    )
                if predecessor.is_overdue(clock.member_ms()) and predecessor.is_alive(
                    await observe(self._pool, self._group, self._member)
                ):
                    raise
            if await self._changes.until(self._leaving, predecessor.retry_ms):
                raise closed_error(name)
            self._refusal = None
            self.request_session()

    async def _identify(self, timeout_ms: int) -> None:
        if self._pool.cluster.must_ask and not self._leaving():
            await self._pool.identify(timeout_ms / 2000)

    async def _wait_for_session(self, timeout_ms: int) -> None:
        answered = await self._changes.until(
            lambda: self._has_session() or self._refusal is not None or self._leaving(), timeout_ms
        )
        if self._refusal is not None:
            raise self._refusal
        if self._leaving() and not self.has_joined:
            raise closed_error(f"{self._group}/{self._member}")
        if not answered:
            tried = ", ".join(self._pool.endpoints)
            denied = {"denied_by": name} if (name := self._refusals.denied_by()) else {}
            raise self._refusals.prevailing() or Unavailable(
                f"no node confirmed a session for member '{self._member}' of group '{self._group}' "
                f"within {timeout_ms} ms (tried {tried}; last: {self._last_error}); are more than "
                f"half of the nodes running? `coordctl status` also tells if they wait for disks",
                **denied,
            )

    def request_session(self) -> None:
        """Requests a session under a new request id."""
        self._requests += 1
        self.requested_ms = self._pool.clock.member_ms() if self._requests == 1 else None
        self._registration.begin()
        self._refusals = Refusals(self._pool)
        self._unanswered, self._was_delivered = True, False
        self.send_pending_open()

    async def withdraw(self) -> None:
        """Keeps an unanswered request from leaving a session behind, which could hold slots for a
        whole lease. Call it when the member is leaving, so that it closes a session that opens.

        The answer is usually about to arrive. Otherwise the node, and then another, is asked to end
        the session by itself.
        """
        self.cancel_timer()
        if not (self._unanswered and (self._was_delivered or self._streams.connected)):
            return
        self._registration.withdraw()
        for step in (None, self.send_pending_open, self._streams.switch_node):
            if step is not None:
                step()
            if await self._changes.until(lambda: not self._unanswered, WITHDRAW_STEP_MS):
                return

    def send_pending_open(self) -> None:
        if not self._registration.pending:
            return
        self._endpoint = self._streams.endpoint or ""
        self._streams.send(self._registration.message())
        # Timeouts at a minority of the nodes are no sign of overload.
        doublings = self._timeouts - max(0, (len(self._pool.endpoints) - 3) // 2)
        timeout_ms = OPEN_TIMEOUT_MS << max(0, min(doublings, OPEN_TIMEOUT_DOUBLINGS))
        if self._registration.resuming:
            timeout_ms = max(timeout_ms, RESUME_TIMEOUT_MS)
        self._set_timer(timeout_ms, self._timed_out)

    def handle_opened(self, opened: member_pb2.Opened) -> None:
        self._registration.opened(opened.resume_token)
        self.has_joined, self._timeouts, self._reopen_ms = True, 0, REOPEN_MS
        self._unanswered = self.group_is_missing = False
        self._logged_error = ""
        self._monitor.confirmed()

    def handle_open_failed(self, failed: member_pb2.OpenFailed) -> None:
        if self._registration.is_pending(failed.request_id):
            error = BY_REASON.get(failed.reason, CoordError)(failed.message)
            error.facts.update(failed.metadata)
            self.handle_error(error)

    def handle_error(self, error: CoordError) -> None:
        """Handles a failure to open a session or a stream."""
        self._monitor.failed(error)
        if not self._registration.pending:
            return
        self._last_error = str(error)
        is_busy = isinstance(error, TooMuch) and "group" not in error.facts
        is_decided = isinstance(error, Rejected) and not (
            is_busy or isinstance(error, ACCESS_ERRORS)
        )
        if not is_decided and (refusal := self._refusals.add(self._endpoint, error)):
            error, is_decided = refusal, True
        if is_decided:
            self._unanswered = False
        if self._leaving() and not self._unanswered:
            self._registration.pending = False
            self._changes.notify()
        elif isinstance(error, SessionLost):
            self.request_session()  # This request's session has already ended.
        elif not is_decided:
            self._streams.switch_node()
        elif not self.has_joined and not self._in_background:
            self._registration.pending = False
            self._refusal = error
            self._changes.notify()
        else:
            repeated, self._logged_error = str(error) == self._logged_error, str(error)
            if not repeated and not self._in_background:  # There, the monitor logs it.
                log.error("cannot rejoin the group, retrying: %s", error)
            self._set_timer(self._next_reopen_ms(), self.request_session)
            self.group_is_missing = isinstance(error, NotFound)
            self._changes.notify()

    def _next_reopen_ms(self) -> int:
        wait_ms = self._reopen_ms
        if self._in_background:
            self._reopen_ms = min(wait_ms + wait_ms // 4, REOPEN_MAX_MS)
        return wait_ms

    def cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _set_timer(self, wait_ms: int, then: Callable[[], None]) -> None:
        self.cancel_timer()
        self._timer = asyncio.get_running_loop().call_later(wait_ms / 1000, then)

    def _timed_out(self) -> None:
        if self._registration.pending:
            self._timeouts += 1
            self._was_delivered |= self._streams.connected
            self._monitor.failed(Unavailable(NO_ANSWER))
            self._refusals.add(self._endpoint, None)
            self._streams.switch_node()


def closed_error(name: str) -> Unavailable:
    return Unavailable(f"member {name} was closed; call start() to join the group again")
