"""ReportRouter, which runs on the leader: only the leader knows when a router last reported."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

from coord.api.v1 import discovery_pb2
from coord.core.commands import ReportRouter
from coord.core.fsm import routers
from coord.core.ids import GroupName, Term
from coord.core.planning.routers import DRAIN_TIMEOUT_MS, LEASE_MS
from coord.core.state import SERVING_LEVEL, Router, State
from coord.errors import Conflict, error_from_name
from coord.interfaces import RandomSource
from coord.node.interface import Coordinator
from coord.server.admin.queries import find_group
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.wire.api import check_name, duration_to_proto


class Routers:
    def __init__(self, coordinator: Coordinator, headers: Headers, rng: RandomSource) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._rng = rng

    async def ReportRouter(
        self, request: discovery_pb2.ReportRouterRequest, call: AdminCall
    ) -> discovery_pb2.ReportRouterResponse:
        check_name("router.id", request.router.id)
        state = self._coordinator.leader_view().state
        check_level(state)
        group = find_group(state, request.group)
        command = ReportRouter(
            request_id=f"router/{self._rng.token(12).hex()}",
            group=GroupName(request.group),
            router=Router(
                id=request.router.id,
                address=request.router.address,
                protocol=request.router.protocol,
            ),
            drained_term=Term(request.drained_term),
            leave=request.leave,
        )
        if refusal := routers.why_refused(group, command):
            raise error_from_name(refusal.error, refusal.message)
        self._coordinator.renew_router(group.name, command.router.id)
        if not routers.is_renewal(group, command):
            await self._coordinator.submit(command, timeout_ms=call.timeout_ms)
        return discovery_pb2.ReportRouterResponse(
            header=self._headers.with_nodes(),
            lease=duration_to_proto(LEASE_MS),
            drain_timeout=duration_to_proto(DRAIN_TIMEOUT_MS),
        )


def check_level(state: State) -> None:
    if state.feature_level < SERVING_LEVEL:
        raise Conflict(
            f"routers can register once every node has run with feature level {SERVING_LEVEL}: "
            f"upgrade and start all nodes. Until then, planned moves do not wait for routers",
            needed_level=SERVING_LEVEL,
        )
