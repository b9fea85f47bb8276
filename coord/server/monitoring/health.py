"""The standard gRPC health service (grpc.health.v1). A service name reports SERVING when:

    "" and each API service    the node serves calls and is not stopping
    "coord.quorum"             the node follows a majority, or waits for disks together with it
    "coord.leader"             the same, and the node is the Raft leader

The status is computed from the node's current state for each request, so it cannot go stale.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.errors import NotFound
from coord.node.interface import Coordinator
from coord.server.rpc.context import Context

# ruff: noqa: N802 -- rpcs are named as in the .proto files

SERVICES: Final = (
    "coord.api.v1.MemberService",
    "coord.api.v1.DiscoveryService",
    "coord.api.v1.AdminService",
)
POLL_INTERVAL_S: Final = 0.25
"""Watch polls, because the loss of the majority produces no event."""

Status = health_pb2.HealthCheckResponse


class HealthService(health_pb2_grpc.HealthServicer):  # type: ignore[misc]
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def _status(self, service: str) -> Any:
        node = self._coordinator
        if service in ("", *SERVICES):
            serving = not node.draining
        elif service == "coord.quorum":
            serving = node.status().is_current
        elif service == "coord.leader":
            serving = node.leading and node.status().is_current
        else:
            return Status.SERVICE_UNKNOWN
        return Status.SERVING if serving else Status.NOT_SERVING

    async def Check(self, request: health_pb2.HealthCheckRequest, context: Context) -> Any:
        status = self._status(request.service)
        if status == Status.SERVICE_UNKNOWN:
            names = ", ".join(("coord.quorum", "coord.leader", *SERVICES))
            raise NotFound(f"unknown health service; the services are: {names}")
        return Status(status=status)

    async def Watch(
        self, request: health_pb2.HealthCheckRequest, context: Context
    ) -> AsyncIterator[Any]:
        last_sent = None
        while True:
            status = self._status(request.service)
            if status != last_sent:
                yield Status(status=status)
                last_sent = status
            await asyncio.sleep(POLL_INTERVAL_S)
