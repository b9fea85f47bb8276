"""Takes the place of the cluster for one member, and grants slots only when it is told to."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from coord.api.v1 import member_pb2, types_pb2
from coord.client.lease.tracker import STOP_TIMEOUT_MS
from coord.client.transport.stream import OnEnd, OnMessage, SessionStream, StreamFactory
from coord.core.spec import UINT32_MAX
from coord.interfaces import Clock, RandomSource

ENDPOINT = "in-memory:1"
LEASE = timedelta(days=1)
"""Long enough not to run out at a breakpoint."""


class InMemoryCoordinator:
    """Answers a member's requests with the messages that a node would send."""

    def __init__(self) -> None:
        self.session = b""
        self.owned: dict[int, int] = {}
        """Slot -> term, from the grant until the member has released the slot."""
        self.last_terms: dict[int, int] = {}
        self.deliver: Callable[[member_pb2.SessionResponse], None] = lambda response: None
        self._open = member_pb2.Open()
        self._index = 0

    def open_session(self, request: member_pb2.Open) -> None:
        self._open.CopyFrom(request)
        self.session = request.request_id.encode()
        self.owned.clear()
        self._send(
            opened={
                "session_id": self.session,
                "lease": LEASE,
                "heartbeat": LEASE / 3,
                "lock": bool(request.lock),
            }
        )

    def grant(self, slot: int, term: int) -> None:
        self.owned[slot] = self.last_terms[slot] = term
        self._send_roles()

    def request_release(self, slot: int, reason: str) -> None:
        self._send(
            release_requested={
                "session_id": self.session,
                "slot_term": {"slot": slot, "term": self.owned[slot]},
                "timeout": timedelta(milliseconds=STOP_TIMEOUT_MS),
                "reason": reason,
            }
        )

    def end_session(self, cause: str, reason: str) -> None:
        self.owned.clear()
        self._send(closed={"session_id": self.session, "cause": cause, "reason": reason})
        self.session = b""

    def handle(self, request: member_pb2.SessionRequest) -> None:
        match request.WhichOneof("kind"):
            case "open":
                self.open_session(request.open)
            case "beats":
                acks = [
                    {"session_id": beat.session_id, "sequence": beat.sequence}
                    for beat in request.beats.beats
                ]
                self._send(acks={"acks": acks})
                self._send_roles()
            case "released":
                for released in request.released.slot_terms:
                    if self.owned.get(released.slot) == released.term:
                        del self.owned[released.slot]
                self._send_roles()
            case "close":
                self.end_session("left", "the member left")

    def _send_roles(self) -> None:
        self._index += 1
        member, address = self._open.member, self._open.address
        roles = member_pb2.Roles(session_id=self.session, index=self._index)
        roles.slot_count = UINT32_MAX  # The test may name any slot.
        for slot, term in self.owned.items():
            roles.owned.add(slot=slot, term=term)
            roles.slots.append(
                types_pb2.Slot(index=slot, term=term, owner=member, owner_address=address)
            )
        self._send(roles=roles)

    def _send(self, **kind: Any) -> None:
        asyncio.get_running_loop().call_soon(self.deliver, member_pb2.SessionResponse(**kind))


class InMemoryPool(StreamFactory):
    """Connects to an `InMemoryCoordinator`, and never to the network."""

    makes_calls = False

    def __init__(self, coordinator: InMemoryCoordinator, clock: Clock, rng: RandomSource) -> None:
        super().__init__([ENDPOINT], tls=None, token=None, clock=clock, rng=rng, discover=False)
        self._coordinator = coordinator

    def stream(self, endpoint: str, on_message: OnMessage, on_end: OnEnd) -> SessionStream:
        return _Stream(self._coordinator, on_message)


class _Stream:
    """A `SessionStream` to an `InMemoryCoordinator`."""

    def __init__(self, coordinator: InMemoryCoordinator, on_message: OnMessage) -> None:
        self.endpoint = ENDPOINT
        self._coordinator = coordinator
        self._on_message = on_message
        self._closed = False
        coordinator.deliver = self._deliver

    def put(self, request: member_pb2.SessionRequest) -> None:
        self._coordinator.handle(request)

    def responsive_s(self) -> float:
        return 0.0

    @property
    def connected(self) -> bool:
        return True

    def discard_connection(self) -> None:
        """There is no connection."""

    def close(self) -> None:
        self._closed = True

    async def wait_closed(self) -> None:
        """There are no tasks to wait for."""

    def _deliver(self, response: member_pb2.SessionResponse) -> None:
        if not self._closed:
            self._on_message(self, response)
