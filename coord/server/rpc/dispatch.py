"""Calls of the public API that one node may answer for another.

Some answers need what only the leader knows: how long each member has been silent, who would be
next. Such a call runs on the leader, whichever node it reached, through the same handlers; the
caller notices nothing. What is merely shown is shown without a leader too, with a warning on top.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from google.protobuf import message_factory
from google.protobuf.message import Message

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.errors import CoordError, NotLeader, OutcomeUnknown, Rejected, Unavailable, cause_text
from coord.node.port import Coordinator
from coord.server.rpc.admission import Admission
from coord.server.rpc.auth import RPC_PERMISSIONS, Permission, audit_actor
from coord.server.rpc.cache import ReplyCache
from coord.server.rpc.context import ARRIVED_S, Context, handler_timeout_ms
from coord.server.rpc.interceptor import Serve
from coord.server.rpc.validation import is_change, malformed_error, parse, validate_request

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
READS: Final = frozenset(
    path.rpartition("/")[2] for path in RPC_PERMISSIONS if RPC_PERMISSIONS[path] is Permission.READ
)
TIMEOUT_MS: Final = 60_000
"""For callers without a deadline of their own."""
LEADER_MS: Final = 2_000
"""A frozen leader is replaced within an election; until then an old answer beats none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One call of an operator or of a program in their name."""

    actor: str = ""
    timeout_ms: int = TIMEOUT_MS
    arrived_s: float | None = None
    """A read may get a reply that was computed since then. None: now."""
    warning: str = ""
    """Not empty: this node answers although the leader should."""
    request_ids: list[str] = field(default_factory=list)
    """Of the commands that carry out this call; `Wishes.stamp` adds them."""


Handler = Callable[[Any, Call], Awaitable[Message]]
Compute = Callable[[str, Message, Call], Awaitable[bytes]]


class Calls:
    """Every method of AdminService, and those of others that the leader answers."""

    def __init__(
        self, coordinator: Coordinator, desks: Sequence[object], admission: Admission
    ) -> None:
        """`desks` have one method for each rpc, named like it. Every rpc must have one."""
        self._coordinator = coordinator
        self._admission = admission
        self._replies = ReplyCache(admission.clock)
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

    def rpc(self, method: str) -> Serve:
        """The gRPC handler of a method of AdminService."""

        async def serve(request: Message, context: Context) -> bytes:
            call = Call(
                actor=audit_actor(context),
                timeout_ms=handler_timeout_ms(context, TIMEOUT_MS),
                arrived_s=ARRIVED_S.get(),
            )
            return await self.answer(method, request, call)

        return serve

    async def answer(self, method: str, request: Message, call: Call) -> bytes:
        """The serialized response. Raises CoordError."""
        if method not in ON_LEADER or self._coordinator.leading:
            return await self._answer_here(method, request, call)
        shown_anyway = method in WITHOUT_LEADER
        wait_ms = min(call.timeout_ms // 2, LEADER_MS) if shown_anyway else call.timeout_ms
        try:
            async with asyncio.timeout(wait_ms / 1000):
                return await self._shared(self._ask_leader, method, request, call)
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
        return await self._answer_here(method, request, replace(call, warning=warning))

    async def _ask_leader(self, method: str, request: Message, call: Call) -> bytes:
        raw = request.SerializeToString()
        return await self._coordinator.call_leader(method, raw, actor=call.actor)

    async def _answer_here(self, method: str, request: Message, call: Call) -> bytes:
        return await self._shared(self._handle, method, request, call)

    async def _shared(self, compute: Compute, method: str, request: Message, call: Call) -> bytes:
        """Computes the response, or shares it with equal reads."""
        if method not in READS:
            return await compute(method, request, call)
        key = (compute, call.warning, method, request.SerializeToString())
        arrived_s = self._admission.clock.engine_s() if call.arrived_s is None else call.arrived_s
        return await self._replies.get(key, arrived_s, lambda: compute(method, request, call))

    async def _handle(self, method: str, request: Message, call: Call) -> bytes:
        """Runs the handler here. Its checks can fail although the command was applied, in this
        call or in an earlier one with the same request id."""
        try:
            return (await self._handlers[method](request, call)).SerializeToString()
        except (Rejected, Unavailable) as error:
            for request_id in call.request_ids:
                outcome = self._coordinator.state.requests.get(request_id)
                if is_change(request) and outcome is not None and not outcome.error:
                    raise OutcomeUnknown(
                        f"a request with this id was applied at log index {outcome.index}, but its "
                        f"result is not available: {cause_text(error)}"
                    ) from None
            raise

    async def ask(self, method: str, request: bytes, actor: str = "") -> bytes:
        """As `answer`, for the HTTP server."""
        return await self._admit(self.answer, method, request, actor)

    async def _admit(self, compute: Compute, method: str, raw: bytes, actor: str) -> bytes:
        """Validates and meters a request that did not come through this node's gRPC port."""
        if method not in self._kinds:
            raise malformed_error()
        admission = self._admission
        call = Call(actor=actor, arrived_s=admission.clock.engine_s())

        async def work() -> bytes:
            request = parse(self._kinds[method], raw)
            validate_request(request)
            reply = await compute(method, request, call)
            admission.charge_reply((actor, method), reply)
            return reply

        share = admission.reads if method in READS else admission.commands
        return await share.run((actor, method), work())

    async def answer_node(self, method: str, raw: bytes, actor: str) -> bytes:
        """What another node's client asked for. Raises NotLeader, or what the handler raises."""
        if not self._coordinator.leading:
            leader = self._coordinator.header().leader or ""
            raise NotLeader(f"node {self._coordinator.name} does not lead", leader=leader)
        return await self._admit(self._answer_here, method, raw, actor)


def _unanswered(request: Message, why: str) -> CoordError:
    if not is_change(request):
        return Unavailable(why)
    return OutcomeUnknown(
        f"{why}; it may have happened: look with coordctl status, or try again with the same "
        f"request id"
    )
