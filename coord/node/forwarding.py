"""Forwards API calls that only the leader can answer over the peer links.

The call and its response travel as opaque bytes in a `NodeMessage`. On the leader, the server's
handler (see `Coordinator.serve_calls`) runs the call.
"""

import asyncio
import logging
import zlib
from collections.abc import Awaitable, Callable

from coord.core.ids import NodeName
from coord.engine.transport.connection import FRAME_BYTES
from coord.errors import (
    CoordError,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
    error_from_name,
)
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.node")

CALLS_MAX = 1000
"""Forwarded calls that a leader serves at a time; each holds a task and its request."""
REPLY_BYTES_MAX = FRAME_BYTES - 1024
"""A message above the limit would close the link, which Raft also uses."""

Handler = Callable[[str, bytes, str, int], Awaitable[bytes]]
"""(method, request, actor, timeout in ms or 0 for the default) -> response."""


class Forwarder:
    """Both ends of forwarding: it sends calls on a follower and serves them on the leader."""

    def __init__(
        self, send: Callable[[NodeName, peer_pb2.NodeMessage], bool], leading: Callable[[], bool]
    ) -> None:
        self.handler: Handler | None = None
        self._send = send
        self._leading = leading
        self._in_flight: dict[int, tuple[NodeName, asyncio.Future[peer_pb2.Answered]]] = {}
        self._serving: set[asyncio.Task[None]] = set()

    async def serve(self, method: str, request: bytes, actor: str, timeout_ms: int) -> bytes:
        if self.handler is None or not self._leading():
            raise NotLeader("this node is not the leader")
        return await self.handler(method, request, actor, timeout_ms)

    async def forward(
        self,
        leader: NodeName,
        call_id: int,
        method: str,
        request: bytes,
        actor: str,
        timeout_ms: int,
    ) -> bytes:
        """Sends the call and waits for the response. `timeout_ms` limits only the leader's work:
        cancel to give up."""
        waiter: asyncio.Future[peer_pb2.Answered] = asyncio.get_running_loop().create_future()
        self._in_flight[call_id] = (leader, waiter)
        call = peer_pb2.Call(
            id=call_id,
            method=method,
            request=request,
            actor=actor,
            timeout_ms=timeout_ms,
            accepts_compressed=True,  # A leader of 0.7.0 compresses only if asked.
        )
        try:
            if not self._send(leader, peer_pb2.NodeMessage(call=call)):
                raise Unavailable(
                    f"the leader '{leader}' is not reachable from this node", leader=leader
                )
            answer = await waiter
        finally:
            self._in_flight.pop(call_id, None)
        if answer.compressed:
            return await asyncio.to_thread(zlib.decompress, answer.response)
        return answer.response

    def on_disconnect(self, peer: NodeName) -> None:
        """Fails the calls that are waiting for this peer with OutcomeUnknown."""
        for leader, waiter in self._in_flight.values():
            if leader == peer and not waiter.done():
                waiter.set_exception(
                    OutcomeUnknown(f"the leader '{peer}' was lost before it answered", leader=peer)
                )

    def handle_response(self, answer: peer_pb2.Answered) -> None:
        _, waiter = self._in_flight.get(answer.id, (None, None))
        if waiter is None or waiter.done():
            return
        if answer.error:
            error = error_from_name(answer.error, answer.message)
            error.facts.update(answer.facts)
            waiter.set_exception(error)
        else:
            waiter.set_result(answer)

    def handle_call(self, peer: NodeName, call: peer_pb2.Call) -> None:
        """Serves a peer's call in a new task."""
        if len(self._serving) >= CALLS_MAX:
            busy = f"the leader is already serving {CALLS_MAX} forwarded calls; try again later"
            answer = peer_pb2.Answered(id=call.id, error="Unavailable", message=busy)
            self._send(peer, peer_pb2.NodeMessage(answered=answer))
            return
        task = asyncio.get_running_loop().create_task(self._serve_peer(peer, call))
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)

    async def _serve_peer(self, peer: NodeName, call: peer_pb2.Call) -> None:
        answer = peer_pb2.Answered(id=call.id)
        try:
            reply = await self.serve(call.method, call.request, call.actor, call.timeout_ms)
            if len(reply) > REPLY_BYTES_MAX:
                reply, answer.compressed = await asyncio.to_thread(_compress, reply), True
            answer.response = reply
        except CoordError as error:
            answer.error, answer.message = type(error).__name__, error.message
            answer.facts.update(error.facts)
        except Exception:
            log.exception("a forwarded call failed", extra={"method": call.method})
            answer.error, answer.message = "CoordError", f"{call.method} failed on the leader"
        self._send(peer, peer_pb2.NodeMessage(answered=answer))

    def close(self) -> None:
        for task in self._serving:
            task.cancel()


def _compress(reply: bytes) -> bytes:
    if len(packed := zlib.compress(reply, 1)) <= REPLY_BYTES_MAX:
        return packed
    raise Unavailable("the leader's reply is too large to forward; connect to the leader itself")
