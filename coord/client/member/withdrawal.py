"""Takes a member out of the routers' targets before a planned stop, and closes its sessions.

Only the leader knows of a withdrawal, so the member repeats it until the stop is over. The wait
never extends a lease or delays the demotion at its end.
"""

import asyncio
from asyncio.tasks import create_task, sleep
from collections.abc import Awaitable, Callable
from contextvars import Context

from coord.api.v1 import member_pb2
from coord.api.v1.member_pb2_grpc import MemberServiceStub
from coord.client.lease.tracker import LeaseTracker
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.transport.refusals import call_past_refusals
from coord.client.transport.stream import StreamFactory
from coord.core.drain_times import DRAIN_TIMEOUT_MS, MARGIN_MS
from coord.core.state import ROUTED_SLOT
from coord.errors import CoordError, OutcomeUnknown, TooMuch, Unavailable
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

REPEAT_MS = 100
CALL_TIMEOUT_S = 1.0
REMEDY = "to wait longer, raise the group's release_timeout"


def cannot_wait(tracker: LeaseTracker, now: MemberMs) -> str:
    """Why the member must stop without waiting for its callers. Empty if it may wait."""
    lease = tracker.lease()
    if lease is None or lease.ends_ms - now <= lease.length_ms // 3:
        return "the lease was not renewed in time, and the member must stop before it ends"
    if tracker.serving.failed:
        return "the member has failed"
    return (
        tracker.serving.not_serving and f"the member does not serve: {tracker.serving.not_serving}"
    )


class WithdrawalRunner:
    def __init__(
        self,
        tracker: LeaseTracker,
        pool: StreamFactory,
        changes: ChangeSignal,
        endpoint: Callable[[], str | None],
        close_sessions: Callable[[], Awaitable[None]] | None,
    ) -> None:
        """`endpoint` returns the node that the member uses, if any."""
        self._tracker = tracker
        self._pool = pool
        self._now = pool.clock.member_ms
        self._changes = changes
        self._endpoint = endpoint
        self.request_timeout_ms = 0
        """As the roles last said. 0: the group has no routers."""
        self.close_sessions = close_sessions
        """Closes a database's sessions as their transactions end."""
        self._request = member_pb2.WithdrawRequest()
        self._answer = member_pb2.WithdrawResponse()
        self._answered_ms = MemberMs(0)
        self._lasts: Callable[[], bool] = lambda: False
        self._repeating: asyncio.Task[None] | None = None
        self._waiting: asyncio.Task[None] | None = None

    def may_begin(self) -> bool:
        """If not, the caller stops without it, and a database logs why."""
        if not (self.request_timeout_ms and self._pool.makes_calls):
            return False
        reason = cannot_wait(self._tracker, self._now())
        self._warn_of_cut(reason)
        return not reason

    def _warn_of_cut(self, reason: str) -> None:
        if reason and self.close_sessions:
            log.warning("this stop may cut the clients' transactions, because %s", reason)

    async def run(self, lasts: Callable[[], bool], term: int = 0) -> None:
        """Returns when the member may stop. It gets no callers while `lasts` returns true and, if
        `term` is given, it has that term. Calls that overlap share one wait."""
        if not self.may_begin():
            return
        if self._waiting is None or self._waiting.done():
            self.close()
            self._request = member_pb2.WithdrawRequest(session_id=self._tracker.session, term=term)
            self._answer, self._answered_ms = member_pb2.WithdrawResponse(), self._now()
            self._lasts = lasts
            # In an empty context, a task does not count as part of the application's work.
            self._repeating = create_task(self._repeat(), context=Context())
            self._waiting = create_task(self._wait(), context=Context())
        else:
            earlier = self._lasts
            self._lasts = lambda: earlier() or lasts()
            self._request.term = min(term, self._request.term)
        await asyncio.wait({self._waiting})

    def close(self) -> None:
        for task in filter(None, (self._repeating, self._waiting)):
            task.cancel()

    async def _wait(self) -> None:
        timeout_ms, term = self.request_timeout_ms, self._routed_term()
        await self._until(lambda: self._answer.drained, timeout_ms + MARGIN_MS, term)
        if self._is_over(term):
            self._warn_of_cut(self._obstacle(term))
        elif self._answer.close_sessions and self.close_sessions:
            closing = asyncio.ensure_future(self.close_sessions())
            closing.add_done_callback(lambda _: self._changes.notify())
            try:
                await self._until(closing.done, timeout_ms, term)
                if not closing.done():
                    late = f"sessions are still open after {timeout_ms / 1000:g} s; {REMEDY}"
                    self._warn_of_cut(self._obstacle(term) if self._is_over(term) else late)
            finally:
                closing.cancel()
        self._request.stopping = True

    async def _until(self, done: Callable[[], bool], timeout_ms: int, term: int | None) -> None:
        until_ms = self._now() + timeout_ms
        while not (done() or self._is_over(term)) and self._now() < until_ms:
            await self._changes.until(lambda: done() or self._is_over(term), REPEAT_MS)

    def _routed_term(self) -> int | None:
        return self._tracker.authority.terms.get(ROUTED_SLOT)

    def _is_over(self, term: int | None) -> bool:
        return bool(self._obstacle(term)) or not self._applies()

    def _obstacle(self, term: int | None) -> str:
        now = self._now()
        if self._routed_term() not in (None, term):
            return "the member has become primary, and must not keep the group waiting"
        if now - self._answered_ms >= DRAIN_TIMEOUT_MS:
            return f"the nodes have not answered for {DRAIN_TIMEOUT_MS / 1000:g} s"
        return cannot_wait(self._tracker, now)

    def _applies(self) -> bool:
        return self._tracker.session == self._request.session_id and self._lasts()

    async def _repeat(self) -> None:
        while self._applies():
            try:
                if endpoint := self._endpoint():
                    self._answer = await call_past_refusals(
                        self._pool,
                        endpoint,
                        MemberServiceStub,
                        "Withdraw",
                        self._request,
                        CALL_TIMEOUT_S,
                    )
                    self._answered_ms = self._now()
            except (Unavailable, OutcomeUnknown, TooMuch):
                pass  # The nodes may be electing a leader.
            except CoordError:  # A refusal, which waiting would not change.
                self._answer.drained = True
            self._changes.notify()
            await sleep(REPEAT_MS / 1000)
