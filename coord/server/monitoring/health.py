"""grpc.health.v1: is this node of use, and for what?

    ""  and each service's name    it serves calls, and is not about to leave
    "coord.quorum"                 it has contact to a majority: what it says is confirmed
    "coord.leader"                 it leads the cluster

Answered from the node's present state at every question. A status that is set once, when the server
starts, would go on saying SERVING whatever happens.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.errors import NotFound
from coord.node.port import Coordinator
from coord.server.rpc.interceptor import Context

# ruff: noqa: N802 -- rpcs are named as in the .proto files

SERVICES: Final = (
    "coord.api.v1.MemberService",
    "coord.api.v1.DiscoveryService",
    "coord.api.v1.AdminService",
)
LOOK_EVERY_S: Final = 0.25
"""For watchers. A lost majority is no event; it shows only by looking."""

Status = health_pb2.HealthCheckResponse


class HealthService(health_pb2_grpc.HealthServicer):  # type: ignore[misc]
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def _status(self, service: str) -> Any:
        node = self._coordinator
        if service in ("", *SERVICES):
            serving = not node.draining
        elif service == "coord.quorum":
            serving = node.status().quorum
        elif service == "coord.leader":
            serving = node.leading
        else:
            return Status.SERVICE_UNKNOWN
        return Status.SERVING if serving else Status.NOT_SERVING

    async def Check(self, request: health_pb2.HealthCheckRequest, context: Context) -> Any:
        status = self._status(request.service)
        if status == Status.SERVICE_UNKNOWN:
            known = ", ".join(("coord.quorum", "coord.leader", *SERVICES))
            raise NotFound(f"unknown health service; the services are: {known}")
        return Status(status=status)

    async def Watch(
        self, request: health_pb2.HealthCheckRequest, context: Context
    ) -> AsyncIterator[Any]:
        told = None
        while True:
            status = self._status(request.service)
            if status != told:
                yield Status(status=status)
                told = status
            await asyncio.sleep(LOOK_EVERY_S)
