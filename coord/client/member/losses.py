"""Tells the nodes why a member lost a slot, for `coordctl history`. Nothing depends on the result.

It uses the unary Heartbeat call, because the session may have ended.
"""

import _thread
import asyncio
import threading
from asyncio.tasks import create_task, sleep
from collections import deque
from collections.abc import Callable
from contextvars import Context

from coord.api.v1 import member_pb2
from coord.api.v1.member_pb2_grpc import MemberServiceStub
from coord.client.transport.refusals import call_past_refusals
from coord.client.transport.stream import StreamFactory
from coord.errors import CoordError, OutcomeUnknown, TooMuch, Unavailable

REASON_MAX = 200
"""The characters that nodes accept."""
UNSENT_MAX = 8
"""Older reports are dropped."""
ATTEMPTS, TIMEOUT_S, PAUSE_S = 5, 10.0, 1.0
FLUSH_S = 0.5
"""How long a member that closes waits for its reports."""


class LossReporter:
    """One for each member."""

    def __init__(
        self, group: str, member: str, pool: StreamFactory, endpoint: Callable[[], str | None]
    ) -> None:
        """`endpoint` returns the node that the member uses, if any. Any thread may call it."""
        self._group, self._member = group, member
        self._pool = pool
        self._endpoint = endpoint
        self._unsent: deque[member_pb2.HeartbeatRequest] = deque(maxlen=UNSENT_MAX)
        self._sending: asyncio.Task[None] | None = None

    def report(self, session: bytes, slot: int, term: int, reason: str) -> None:
        """Sends it in the background."""
        if self._pool.makes_calls:
            self._unsent.append(self._request(session, slot, term, reason))
            if self._sending is None or self._sending.done():
                # In an empty context, the task does not count as part of the application's work.
                self._sending = create_task(self._send_all(), context=Context())

    def report_before_exit(
        self, session: bytes, slot: int, term: int, reason: str
    ) -> threading.Event:
        """Needs no event loop and does not block. The event is set when the attempt is over."""
        sent = threading.Event()

        def send() -> None:
            try:
                if self._pool.makes_calls and (endpoint := self._endpoint()):
                    request = self._request(session, slot, term, reason)
                    self._pool.blocking_caller(endpoint).call(endpoint, request, TIMEOUT_S)
            finally:
                sent.set()

        _thread.start_new_thread(send, ())
        return sent

    async def flush(self) -> None:
        if self._sending is not None:
            await asyncio.wait({self._sending}, timeout=FLUSH_S)

    def close(self) -> None:
        if self._sending is not None:
            self._sending.cancel()

    async def _send_all(self) -> None:
        while self._unsent:
            request = self._unsent.popleft()
            for _ in range(ATTEMPTS):
                if await self._send(request):
                    break
                await sleep(PAUSE_S)

    async def _send(self, request: member_pb2.HeartbeatRequest) -> bool:
        """False if another attempt may succeed."""
        if (endpoint := self._endpoint()) is None:
            return False
        try:
            await call_past_refusals(
                self._pool, endpoint, MemberServiceStub, "Heartbeat", request, TIMEOUT_S
            )
        except CoordError as error:
            return not isinstance(error, Unavailable | OutcomeUnknown | TooMuch)
        return True

    def _request(
        self, session: bytes, slot: int, term: int, reason: str
    ) -> member_pb2.HeartbeatRequest:
        line = "".join(char if char.isprintable() else " " for char in reason)
        if len(line) > REASON_MAX:
            line = f"{line[: REASON_MAX // 2 - 2]} .. {line[2 - REASON_MAX // 2 :]}"
        loss = member_pb2.Loss(
            group=self._group,
            member=self._member,
            session_id=session,
            slot_term=member_pb2.SlotTerm(slot=slot, term=term),
            reason=line,
        )
        return member_pb2.HeartbeatRequest(loss=loss)
