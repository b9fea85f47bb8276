"""Calls of the public API that only the leader can answer, passed on over the links between
nodes."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from coord.core.ids import NodeName
from coord.errors import (
    CoordError,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
    correct_legacy_error,
    error_from_name,
)
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.node")

CALLS_MAX = 1000
"""Calls of other nodes that a leader works on at a time; each holds a task and its request."""

Handler = Callable[[str, bytes, str], Awaitable[bytes]]
"""(method, request, actor) -> response."""


class Forwarder:
    def __init__(
        self, send: Callable[[NodeName, peer_pb2.Talk], bool], leading: Callable[[], bool]
    ) -> None:
        self.handler: Handler | None = None
        self._send = send
        self._leading = leading
        self._asked: dict[int, tuple[NodeName, asyncio.Future[bytes]]] = {}
        self._serving: set[asyncio.Task[None]] = set()

    async def serve(self, method: str, request: bytes, actor: str) -> bytes:
        if self.handler is None or not self._leading():
            raise NotLeader("this node does not lead the cluster (any more)")
        return await self.handler(method, request, actor)

    async def ask(
        self, leader: NodeName, call_id: int, method: str, request: bytes, actor: str
    ) -> bytes:
        """Waits as long as the caller does: cancel it to give up."""
        waiter: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._asked[call_id] = (leader, waiter)
        call = peer_pb2.Call(id=call_id, method=method, request=request, actor=actor)
        try:
            if not self._send(leader, peer_pb2.Talk(call=call)):
                raise Unavailable(
                    f"the leader '{leader}' cannot be reached from here", leader=leader
                )
            return await waiter
        finally:
            self._asked.pop(call_id, None)

    def lost(self, peer: NodeName) -> None:
        """That node cannot be reached any more: whoever waits for its answer is told so."""
        for leader, waiter in self._asked.values():
            if leader == peer and not waiter.done():
                waiter.set_exception(
                    OutcomeUnknown(f"the leader '{peer}' was lost before it answered", leader=peer)
                )

    def answered(self, answer: peer_pb2.Answered) -> None:
        _, waiter = self._asked.get(answer.id, (None, None))
        if waiter is None or waiter.done():
            return
        if answer.error:
            waiter.set_exception(
                correct_legacy_error(error_from_name(answer.error, answer.message))
            )
        else:
            waiter.set_result(answer.response)

    def heard(self, peer: NodeName, call: peer_pb2.Call) -> None:
        """Another node's call: answered by a task of its own."""
        if len(self._serving) >= CALLS_MAX:
            busy = f"{CALLS_MAX} calls are under way at the leader; try again later"
            answer = peer_pb2.Answered(id=call.id, error="Unavailable", message=busy)
            self._send(peer, peer_pb2.Talk(answered=answer))
            return
        task = asyncio.get_running_loop().create_task(self._answer(peer, call))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _answer(self, peer: NodeName, call: peer_pb2.Call) -> None:
        answer = peer_pb2.Answered(id=call.id)
        try:
            answer.response = await self.serve(call.method, call.request, call.actor)
        except CoordError as error:
            answer.error, answer.message = type(error).__name__, error.message
        except Exception:
            log.exception("a call for another node failed", extra={"method": call.method})
            answer.error, answer.message = "CoordError", f"{call.method} failed on the leader"
        self._send(peer, peer_pb2.Talk(answered=answer))

    def close(self) -> None:
        for task in self._serving:
            task.cancel()
