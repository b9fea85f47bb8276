"""DiscoveryService: lets the clients of a service find its primary and check fencing terms."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

from collections.abc import AsyncIterator, Callable
from typing import Final

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.core.ids import GroupName
from coord.core.keys import slot_for
from coord.core.state import Group
from coord.errors import NotFound, PermissionDenied
from coord.node.freshness import measure_freshness
from coord.node.interface import Coordinator
from coord.server.admin.queries import find_group
from coord.server.rpc.auth import ROLE_PERMISSIONS, Permission, audit_actor, current_caller
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.client_certificates import ClientCertificates
from coord.server.rpc.context import Context, handler_timeout_ms
from coord.server.rpc.dispatch import TIMEOUT_MS, AdminCall, Dispatcher
from coord.server.rpc.headers import Headers
from coord.server.watch import ISOLATED_MS, WatchHub
from coord.system.timeouts import scaled
from coord.wire.api import slot_to_proto

CONFIRM_TIMEOUT_MS: Final = 5_000


class DiscoveryServicer(discovery_pb2_grpc.DiscoveryServiceServicer):
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        dispatcher: Dispatcher,
        groups: GroupCache,
        certificates: ClientCertificates,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._dispatcher = dispatcher
        self._certificates = certificates
        self.watches = WatchHub(coordinator, headers, groups)
        self.on_stale_term: Callable[[], None] = lambda: None
        """Called when CheckTerm receives a term that has been superseded."""

    async def GetPrimary(
        self, request: discovery_pb2.GetPrimaryRequest, context: Context
    ) -> discovery_pb2.GetPrimaryResponse:
        await self._ensure_consistency(request.consistency, context)
        state = self._coordinator.state
        group = find_group(state, request.group)
        slot = slot_for(request.key, group.spec.slots) if request.key else request.slot
        check_slot(group, slot)
        current = group.slots[slot]
        header = self._headers.with_nodes()
        local = request.consistency == discovery_pb2.CONSISTENCY_LOCAL
        if local and (staleness := measure_freshness(self._coordinator).to_proto()):
            header.staleness.CopyFrom(staleness)
        return discovery_pb2.GetPrimaryResponse(
            header=header,
            slot=slot_to_proto(slot, current, state.sessions.get(current.owner)),
        )

    async def ListMembers(
        self, request: discovery_pb2.ListMembersRequest, context: Context
    ) -> object:
        if request.logins:
            caller = current_caller()
            if Permission.ROUTE not in ROLE_PERMISSIONS[caller.role]:
                raise PermissionDenied(
                    f"'{caller.identity}' may not read the members' login rules: that needs the "
                    f"role router, member or admin in its [[access]] entry"
                )
            caller.check_group(request.group)
        await self._ensure_consistency(request.consistency, context)
        call = AdminCall(
            actor=audit_actor(context), timeout_ms=handler_timeout_ms(context, scaled(TIMEOUT_MS))
        )
        response = await self._dispatcher.dispatch("ListMembers", request, call)
        # The response is already serialized. Protobuf merges concatenated messages.
        nodes = discovery_pb2.ListMembersResponse()
        nodes.header.node_list.CopyFrom(self._headers.node_list)
        return response + nodes.SerializeToString()

    async def ListNodes(
        self, request: discovery_pb2.ListNodesRequest, context: Context
    ) -> discovery_pb2.ListNodesResponse:
        if request.renewed_certificate:
            self._certificates.note_renewal(context, request.renewed_certificate)
        header = self._headers.with_nodes()
        if not self._coordinator.status().quorum:
            # A follower remembers a lost leader, and clients stay with a cluster that names one.
            header.leader = ""
        return discovery_pb2.ListNodesResponse(header=header)

    async def CheckTerm(
        self, request: discovery_pb2.CheckTermRequest, context: Context
    ) -> discovery_pb2.CheckTermResponse:
        await self._ensure_consistency(discovery_pb2.CONSISTENCY_LINEARIZABLE, context)
        state = self._coordinator.state
        group = find_group(state, request.group)
        check_slot(group, request.slot)
        slot = group.slots[request.slot]
        owner = state.sessions.get(slot.owner)
        if request.term < slot.term:
            self.on_stale_term()
        return discovery_pb2.CheckTermResponse(
            header=self._headers.with_nodes(),
            current=owner is not None and slot.term == request.term,
            newest_term=slot.term,
            owner=owner.member if owner else "",
        )

    async def ReportRouter(
        self, request: discovery_pb2.ReportRouterRequest, context: Context
    ) -> object:
        current_caller().check_group(request.group)
        call = AdminCall(
            actor=audit_actor(context),
            timeout_ms=handler_timeout_ms(context, scaled(CONFIRM_TIMEOUT_MS)),
        )
        return await self._dispatcher.dispatch("ReportRouter", request, call)

    async def Watch(
        self, request: discovery_pb2.WatchRequest, context: Context
    ) -> AsyncIterator[bytes]:
        state = self._coordinator.state
        unknown = bool(request.group) and GroupName(request.group) not in state.groups
        if request.after_index > state.applied or (unknown and not request.after_index):
            # The client may come from a node that was further ahead, and must not see older state
            # here. A node that has just started may also not have applied the group's creation yet,
            # and must not report it as missing. A watch has no deadline, so on slow hosts a longer
            # wait would keep its client at an isolated node.
            await self._coordinator.read_barrier(
                timeout_ms=handler_timeout_ms(context, CONFIRM_TIMEOUT_MS)
            )
        elif not self._coordinator.status().is_current:
            # This node's state may be outdated. The wait covers an election.
            await self._coordinator.read_barrier(
                timeout_ms=handler_timeout_ms(context, ISOLATED_MS)
            )
        if request.group and not request.after_index:
            find_group(self._coordinator.state, request.group)
        watcher, message = await self.watches.add(
            GroupName(request.group), request.after_index, progress=request.progress
        )
        try:
            while True:
                yield message
                message = await watcher.next()
        finally:
            self.watches.remove(watcher)

    async def _ensure_consistency(self, consistency: int, context: Context) -> None:
        """Waits for a majority to confirm this node's state, unless a local read was requested."""
        if consistency != discovery_pb2.CONSISTENCY_LOCAL:
            await self._coordinator.read_barrier(
                timeout_ms=handler_timeout_ms(context, scaled(CONFIRM_TIMEOUT_MS))
            )


def check_slot(group: Group, slot: int) -> None:
    if slot >= len(group.slots):
        raise NotFound(
            f"group '{group.name}' has slots 0 to {len(group.slots) - 1}, not {slot}",
            group=group.name,
            slot=slot,
            slots=len(group.slots),
        )
