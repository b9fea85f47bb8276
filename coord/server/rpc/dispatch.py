"""Runs admin calls on this node, or forwards them to the leader.

Some calls need what only the leader knows, such as each member's last heartbeat or the expected
successor. Any node accepts them and forwards them transparently, and the leader runs the same
handlers. If no leader answers, status reads fall back to this node's state. Every read from a
state that may be out of date says so in its header.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from google.protobuf import message_factory
from google.protobuf.message import Message

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2, types_pb2
from coord.core.planning.routers import move_allowance_ms
from coord.errors import (
    CoordError,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Rejected,
    Unavailable,
    cause_text,
)
from coord.node.disk_warnings import describe_awaited
from coord.node.freshness import disk_staleness, measure_freshness
from coord.node.interface import Coordinator
from coord.server.monitoring.timing import most_nodes_busy
from coord.server.rpc.admission import CallAdmission
from coord.server.rpc.auth import RPC_PERMISSIONS, Permission, audit_actor
from coord.server.rpc.cache import ReplyCache
from coord.server.rpc.context import ARRIVED_S, Context, handler_timeout_ms, without_reply_margin
from coord.server.rpc.interceptor import Serve
from coord.server.rpc.validation import is_change, malformed_error, parse, validate_request

LEADER_METHODS: Final = frozenset(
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
        "RestartGroup",
        "TransferLeadership",
        "TestNotification",
        "AddNode",
        "RemoveNode",
        "ListAppointments",
        "ReportRouter",
        "Withdraw",
    }
)
"""Forwarded to the leader."""
STALE_READ_METHODS: Final = frozenset(
    {"GetStatus", "GetGroup", "ListGroups", "ListMembers", "ListAppointments"}
)
"""Answered from this node's state, with a warning, if no leader answers."""
READ_METHODS: Final = frozenset(
    path.rpartition("/")[2] for path in RPC_PERMISSIONS if RPC_PERMISSIONS[path] is Permission.READ
)
TIMEOUT_MS: Final = 60_000
"""For callers without a deadline of their own."""
MOVES: Final = {"Switchover": 1, "Failover": 1, "RunDrill": 2}
"""How many planned moves a method may wait for."""
DRILL_LEASES: Final = 4
"""How many leases a drill may wait for: the old primary's, then the watch and the next renewal."""
LEADER_TIMEOUT_MS: Final = 2_000
"""How long a status read waits for the leader. Replacing a frozen leader takes an election, and
until then a stale response is better than none."""
BUSY_FACTOR: Final = 4
"""Nodes that are short of CPU wait longer for `GetStatus`, because their own would be as slow."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminCall:
    """The caller and the deadline of one admin call."""

    actor: str = ""
    timeout_ms: int = TIMEOUT_MS
    arrived_s: float | None = None
    """A read may get a reply that was computed since then. None: now."""
    warning: str = ""
    """Set if this node answers in place of an unreachable leader."""
    staleness: types_pb2.Staleness | None = None
    """For a read: why this node's state may be out of date."""
    request_ids: list[str] = field(default_factory=list)
    """The ids of this call's commands, added by `CommandSubmitter.common_fields`."""


Handler = Callable[[Any, AdminCall], Awaitable[Message]]
Compute = Callable[[str, Message, AdminCall], Awaitable[bytes]]


class Dispatcher:
    """Dispatches every method of AdminService, and those of other services for the leader."""

    def __init__(
        self, coordinator: Coordinator, services: Sequence[object], admission: CallAdmission
    ) -> None:
        """`services`: objects that together have a handler, of the same name, for every rpc."""
        self._coordinator = coordinator
        self._admission = admission
        self._replies = ReplyCache(admission.clock)
        self._request_types: dict[str, type[Message]] = {}
        self._handlers: dict[str, Handler] = {}
        admin = admin_pb2.DESCRIPTOR.services_by_name["AdminService"]
        discovery = discovery_pb2.DESCRIPTOR.services_by_name["DiscoveryService"]
        member = member_pb2.DESCRIPTOR.services_by_name["MemberService"]
        others = (*discovery.methods, *member.methods)
        forwarded = [method for method in others if method.name in LEADER_METHODS]
        for method in (*admin.methods, *forwarded):
            self._request_types[method.name] = message_factory.GetMessageClass(method.input_type)
            self._handlers[method.name] = next(
                getattr(service, method.name)
                for service in services
                if hasattr(service, method.name)
            )
        coordinator.serve_calls(self.serve_forwarded)

    def grpc_handler(self, method: str) -> Serve:
        """The gRPC handler of a method of AdminService."""

        async def serve(request: Message, context: Context) -> bytes:
            call = AdminCall(
                actor=audit_actor(context),
                timeout_ms=handler_timeout_ms(context, self._timeout_ms(method, request)),
                arrived_s=ARRIVED_S.get(),
            )
            return await self.dispatch(method, request, call)

        return serve

    def _timeout_ms(self, method: str, request: Any) -> int:
        timeout_ms = round(TIMEOUT_MS * self._coordinator.timeout_factor)
        if method not in MOVES:
            return timeout_ms
        state = self._coordinator.state
        if method == "RunDrill" and (primary := state.owner_of(request.group)):
            timeout_ms += DRILL_LEASES * primary.ttl_ms
        return timeout_ms + MOVES[method] * move_allowance_ms(state.groups.get(request.group))

    async def dispatch(self, method: str, request: Message, call: AdminCall) -> bytes:
        """The serialized response. Raises CoordError."""
        if method not in LEADER_METHODS or self._coordinator.leading:
            return await self._run_locally(method, request, call)
        allows_stale = method in STALE_READ_METHODS
        if allows_stale and (status := self._coordinator.status()).stalled and status.awaited_disks:
            # This node would read the leader's answer only after its sync.
            warning = describe_awaited(status.awaited_disks)
            return await self._run_locally(method, request, replace(call, warning=warning))
        leader_ms = round(LEADER_TIMEOUT_MS * self._coordinator.timeout_factor)
        if method == "GetStatus" and most_nodes_busy(self._coordinator):
            leader_ms *= BUSY_FACTOR
        wait_ms = min(call.timeout_ms // 2, leader_ms) if allows_stale else call.timeout_ms
        try:
            async with asyncio.timeout(wait_ms / 1000):
                return await self._run_or_share(self._forward_to_leader, method, request, call)
        except TimeoutError:
            failure = _timeout_error(
                request, f"the leader did not answer {method} within {wait_ms} ms"
            )
        except OutcomeUnknown as error:
            failure = error if is_change(request) else Unavailable(error.message, **error.facts)
        except Unavailable as error:
            failure = error
        if not allows_stale:
            cause = describe_awaited(self._coordinator.status().awaited_disks)
            if cause and cause not in failure.message:
                raise type(failure)(f"{cause}: {failure.message}", **failure.facts)
            raise failure
        warning = (
            f"no leader answers: showing the state of node {self._coordinator.name}, which may "
            f"be stale ({failure.message})"
        )
        return await self._run_locally(method, request, replace(call, warning=warning))

    async def _forward_to_leader(self, method: str, request: Message, call: AdminCall) -> bytes:
        raw = request.SerializeToString()
        # The leader gives up first, because only it can say what the change is waiting for.
        timeout_ms = without_reply_margin(call.timeout_ms) if is_change(request) else 0
        return await self._coordinator.call_leader(
            method, raw, actor=call.actor, timeout_ms=timeout_ms
        )

    async def _run_locally(self, method: str, request: Message, call: AdminCall) -> bytes:
        handle = self._handle_read if method in READ_METHODS else self._handle
        return await self._run_or_share(handle, method, request, call)

    async def _run_or_share(
        self, compute: Compute, method: str, request: Message, call: AdminCall
    ) -> bytes:
        """Computes the response, or shares it with equal reads."""
        if method not in READ_METHODS:
            return await compute(method, request, call)
        key = (compute, call.warning, method, request.SerializeToString())
        arrived_s = self._admission.clock.engine_s() if call.arrived_s is None else call.arrived_s
        return await self._replies.get(key, arrived_s, lambda: compute(method, request, call))

    async def _handle_read(self, method: str, request: Message, call: AdminCall) -> bytes:
        freshness = measure_freshness(self._coordinator)
        staleness = freshness.to_proto()
        disks = (self._coordinator.status() if call.warning else freshness).awaited_disks
        if staleness is None and disks:
            # The owners are known, which is enough for routing. The members' health is not.
            staleness = disk_staleness(disks)
        if staleness is None and call.warning:
            staleness = types_pb2.Staleness(cause="no_leader", message=call.warning)
        try:
            response: Any = await self._handlers[method](
                request, replace(call, staleness=staleness)
            )
        except NotFound:
            if staleness is None:
                raise
            # It may have been created since.
            raise Unavailable(staleness.message) from None
        if staleness is not None:
            response.header.staleness.CopyFrom(staleness)
        reply: bytes = response.SerializeToString()
        return reply

    async def _handle(self, method: str, request: Message, call: AdminCall) -> bytes:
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

    async def serve_http(self, method: str, request: bytes, actor: str = "") -> bytes:
        """As `dispatch`, for the HTTP server."""
        return await self._run_metered(self.dispatch, method, request, actor)

    async def _run_metered(
        self, compute: Compute, method: str, raw: bytes, actor: str, timeout_ms: int = 0
    ) -> bytes:
        """Validates and meters a request that did not come through this node's gRPC port."""
        if method not in self._request_types:
            raise malformed_error()
        admission = self._admission
        arrived_s = admission.clock.engine_s()

        async def work() -> bytes:
            request = parse(self._request_types[method], raw)
            validate_request(request)
            limit_ms = timeout_ms or self._timeout_ms(method, request)
            call = AdminCall(actor=actor, timeout_ms=limit_ms, arrived_s=arrived_s)
            reply = await compute(method, request, call)
            admission.charge_reply((actor, method), reply)
            return reply

        if compute != self.dispatch and admission.is_exempt(method):  # The dashboard polls.
            return await admission.run_exempt(work())
        share = admission.reads if method in READ_METHODS else admission.commands
        return await share.run((actor, method), work())

    async def serve_forwarded(
        self, method: str, raw: bytes, actor: str, timeout_ms: int = 0
    ) -> bytes:
        """Serves a call that another node forwarded. Raises NotLeader or the handler's error."""
        if not self._coordinator.leading:
            leader = self._coordinator.header().leader or ""
            raise NotLeader(f"node {self._coordinator.name} is not the leader", leader=leader)
        return await self._run_metered(self._run_locally, method, raw, actor, timeout_ms)


def _timeout_error(request: Message, reason: str) -> CoordError:
    if not is_change(request):
        return Unavailable(reason)
    return OutcomeUnknown(
        f"{reason}; it may have happened: check with coordctl status, or retry with the same "
        f"request id"
    )
