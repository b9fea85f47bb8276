"""Calls of the public API that one node may answer for another.

Some answers need what only the leader knows: how long each member has been silent, who would be
next. Such a call runs on the leader, whichever node it reached, through the same handlers; the
caller notices nothing. What is merely shown is shown without a leader too, with a warning on top.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

import grpc
from google.protobuf import message_factory
from google.protobuf.message import DecodeError, Message

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.errors import CoordError, NotLeader, OutcomeUnknown, Rejected, Unavailable, cause
from coord.node.port import Coordinator
from coord.server.gate import Context, caller, is_change, malformed, patience_ms
from coord.server.gate import Handler as RpcHandler

ON_LEADER: Final = frozenset(
    {
        "GetStatus",
        "GetGroup",
        "ListGroups",
        "ListMembers",
        "Explain",
        "Drain",
        "Switchover",
        "Failover",
        "RunDrill",
        "TransferLeadership",
        "AddNode",
        "RemoveNode",
        "ListAppointments",
    }
)
WITHOUT_LEADER: Final = frozenset(
    {"GetStatus", "GetGroup", "ListGroups", "ListMembers", "ListAppointments"}
)
PATIENCE_MS: Final = 60_000
"""For callers without a deadline of their own."""
LEADER_MS: Final = 2_000
"""A frozen leader is replaced within an election; until then an old answer beats none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One call of an operator or of a program in their name."""

    actor: str = ""
    patience_ms: int = PATIENCE_MS
    warning: str = ""
    """Not empty: this node answers although the leader should."""
    request_ids: list[str] = field(default_factory=list)
    """Of the commands that carry out this call; `Wishes.stamp` adds them."""


Handler = Callable[[Any, Call], Awaitable[Message]]


class Calls:
    """Every method of AdminService, and those of others that the leader answers."""

    def __init__(self, coordinator: Coordinator, desks: Sequence[object]) -> None:
        """`desks` have one method for each rpc, named like it. Every rpc must have one."""
        self._coordinator = coordinator
        self._kinds: dict[str, type[Message]] = {}
        self._handlers: dict[str, Handler] = {}
        services = (
            admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods,
            [
                discovery_pb2.DESCRIPTOR.services_by_name["DiscoveryService"].methods_by_name[
                    "ListMembers"
                ]
            ],
        )
        for method in (method for methods in services for method in methods):
            self._kinds[method.name] = message_factory.GetMessageClass(method.input_type)
            self._handlers[method.name] = next(
                getattr(desk, method.name) for desk in desks if hasattr(desk, method.name)
            )
        coordinator.serve_calls(self.answer_node)

    def service(self) -> grpc.GenericRpcHandler:
        """AdminService, to be added to a server."""
        methods = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods
        return grpc.method_handlers_generic_handler(
            "coord.api.v1.AdminService", {method.name: self._rpc(method.name) for method in methods}
        )

    def _rpc(self, method: str) -> RpcHandler:
        async def serve(request: Message, context: Context) -> Message | bytes:
            call = Call(actor=caller(context), patience_ms=patience_ms(context, PATIENCE_MS))
            return await self.answer(method, request, call)

        return grpc.unary_unary_rpc_method_handler(
            serve, request_deserializer=self._kinds[method].FromString
        )

    async def answer(self, method: str, request: Message, call: Call) -> Message | bytes:
        """The response, as a message or (from the leader) in bytes. Raises CoordError."""
        if method not in ON_LEADER or self._coordinator.leading:
            return await self._handle(method, request, call)
        shown_anyway = method in WITHOUT_LEADER
        wait_ms = min(call.patience_ms // 2, LEADER_MS) if shown_anyway else call.patience_ms
        try:
            async with asyncio.timeout(wait_ms / 1000):
                return await self._coordinator.call_leader(
                    method, request.SerializeToString(), actor=call.actor
                )
        except TimeoutError:
            unheard = _unanswered(
                request, f"the leader did not answer {method} within {wait_ms} ms"
            )
        except OutcomeUnknown as error:
            unheard = error if is_change(request) else Unavailable(error.message, **error.facts)
        except Unavailable as error:
            unheard = error
        if not shown_anyway:
            raise unheard
        warning = (
            f"no leader answers: this is what node {self._coordinator.name} knows, and may be old "
            f"({unheard.message})"
        )
        return await self._handle(method, request, replace(call, warning=warning))

    async def _handle(self, method: str, request: Message, call: Call) -> Message:
        """Runs the handler here. Its checks can fail although the command was applied, in this
        call or in an earlier one with the same request id."""
        try:
            return await self._handlers[method](request, call)
        except (Rejected, Unavailable) as error:
            for request_id in call.request_ids:
                outcome = self._coordinator.state.requests.get(request_id)
                if is_change(request) and outcome is not None and not outcome.error:
                    raise OutcomeUnknown(
                        f"a request with this id was applied at log index {outcome.index}, but its "
                        f"result is not available: {cause(error)}"
                    ) from None
            raise

    async def ask(self, method: str, request: bytes, actor: str = "") -> bytes:
        """As `answer`, in bytes: for the HTTP server, which shows the same as the CLI."""
        answer = await self.answer(method, self._parsed(method, request), Call(actor=actor))
        return answer if isinstance(answer, bytes) else answer.SerializeToString()

    def _parsed(self, method: str, raw: bytes) -> Message:
        """Raises InvalidArgument, also for a method that there is not."""
        try:
            return self._kinds[method].FromString(raw)
        except (KeyError, DecodeError):
            raise malformed() from None

    async def answer_node(self, method: str, raw: bytes, actor: str) -> bytes:
        """What another node's client asked for. Raises NotLeader, or what the handler raises."""
        if not self._coordinator.leading:
            leader = self._coordinator.header().leader or ""
            raise NotLeader(f"node {self._coordinator.name} does not lead", leader=leader)
        request = self._parsed(method, raw)
        answer = await self._handle(method, request, Call(actor=actor))
        return answer.SerializeToString()


def _unanswered(request: Message, why: str) -> CoordError:
    if not is_change(request):
        return Unavailable(why)
    return OutcomeUnknown(
        f"{why}; it may have happened: look with coordctl status, or try again with the same "
        f"request id"
    )
