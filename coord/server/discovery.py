"""DiscoveryService: for clients of the services, who ask who is primary."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

from collections.abc import AsyncIterator, Callable
from typing import Final

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.core.ids import GroupName
from coord.core.keys import slot_for
from coord.core.state import Group
from coord.errors import NotFound
from coord.node.port import Coordinator
from coord.server.admin.queries import group_named
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.dispatch import TIMEOUT_MS, Call, Calls
from coord.server.rpc.headers import Headers
from coord.server.rpc.interceptor import Context, caller, handler_timeout_ms
from coord.server.watch import Feed
from coord.wire.api import slot_to_proto

CONFIRM_MS: Final = 5_000


class DiscoveryService(discovery_pb2_grpc.DiscoveryServiceServicer):
    def __init__(
        self, coordinator: Coordinator, headers: Headers, calls: Calls, groups: GroupCache
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._calls = calls
        self._feed = Feed(coordinator, headers, groups)
        self.on_stale_term: Callable[[], None] = lambda: None
        """Called when somebody asks about a term that is not the newest any more."""

    async def GetPrimary(
        self, request: discovery_pb2.GetPrimaryRequest, context: Context
    ) -> discovery_pb2.GetPrimaryResponse:
        await self._confirm(request.consistency, context)
        state = self._coordinator.state
        group = group_named(state, request.group)
        slot = slot_for(request.key, group.spec.slots) if request.key else request.slot
        check_slot(group, slot)
        now = group.slots[slot]
        return discovery_pb2.GetPrimaryResponse(
            header=self._headers.now(), slot=slot_to_proto(slot, now, state.sessions.get(now.owner))
        )

    async def ListMembers(
        self, request: discovery_pb2.ListMembersRequest, context: Context
    ) -> object:
        await self._confirm(request.consistency, context)
        call = Call(actor=caller(context), timeout_ms=handler_timeout_ms(context, TIMEOUT_MS))
        return await self._calls.answer("ListMembers", request, call)

    async def CheckTerm(
        self, request: discovery_pb2.CheckTermRequest, context: Context
    ) -> discovery_pb2.CheckTermResponse:
        await self._confirm(discovery_pb2.CONSISTENCY_LINEARIZABLE, context)
        state = self._coordinator.state
        group = group_named(state, request.group)
        check_slot(group, request.slot)
        slot = group.slots[request.slot]
        owner = state.sessions.get(slot.owner)
        if request.term < slot.term:
            self.on_stale_term()
        return discovery_pb2.CheckTermResponse(
            header=self._headers.now(),
            current=owner is not None and slot.term == request.term,
            newest_term=slot.term,
            owner=owner.member if owner else "",
        )

    async def Watch(
        self, request: discovery_pb2.WatchRequest, context: Context
    ) -> AsyncIterator[bytes]:
        state = self._coordinator.state
        unknown = bool(request.group) and GroupName(request.group) not in state.groups
        if request.after_index > state.applied or (unknown and not request.after_index):
            # The caller comes from a node that was ahead: this one must not tell it the past. And a
            # node that has just started may not have heard of a group yet: it must not deny it.
            await self._confirm(discovery_pb2.CONSISTENCY_LINEARIZABLE, context)
        if request.group and not request.after_index:
            group_named(self._coordinator.state, request.group)
        watcher, message = self._feed.join(GroupName(request.group), request.after_index)
        try:
            while True:
                yield message
                message = await watcher.next()
        finally:
            self._feed.leave(watcher)

    async def _confirm(self, consistency: int, context: Context) -> None:
        """Unless the caller is content with what this node knows: asks a majority first."""
        if consistency != discovery_pb2.CONSISTENCY_LOCAL:
            await self._coordinator.read_barrier(timeout_ms=handler_timeout_ms(context, CONFIRM_MS))


def check_slot(group: Group, slot: int) -> None:
    if slot >= len(group.slots):
        raise NotFound(
            f"group '{group.name}' has slots 0 to {len(group.slots) - 1}, not {slot}",
            group=group.name,
            slot=slot,
        )
