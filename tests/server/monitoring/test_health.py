"""The gRPC health service and reflection."""

from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

SERVING = health_pb2.HealthCheckResponse.SERVING
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING


async def test_health_statuses_follow_the_node_state(serving: Any) -> None:
    async with serving() as env:
        health = health_pb2_grpc.HealthStub(env.channel)

        async def check(service: str) -> Any:
            return (await health.Check(health_pb2.HealthCheckRequest(service=service))).status

        names = ("", "coord.api.v1.MemberService", "coord.quorum", "coord.leader")
        assert [await check(name) for name in names] == [SERVING] * 4
        env.node.leading = False
        assert [await check(name) for name in names] == [SERVING] * 3 + [NOT_SERVING]
        env.node.quorum = False
        assert await check("coord.quorum") == NOT_SERVING
        env.node.draining = True
        assert [await check(name) for name in names] == [NOT_SERVING] * 4
        with pytest.raises(grpc.aio.AioRpcError, match=r"coord\.quorum"):
            await check("coord.qourum")


async def test_a_health_watch_reports_a_lost_majority(serving: Any) -> None:
    async with serving() as env:
        watching = health_pb2_grpc.HealthStub(env.channel).Watch(
            health_pb2.HealthCheckRequest(service="coord.quorum")
        )
        assert (await watching.read()).status == SERVING
        env.node.quorum = False
        assert (await watching.read()).status == NOT_SERVING


async def test_reflection_lists_the_services(serving: Any) -> None:
    async with serving() as env:
        reflection = reflection_pb2_grpc.ServerReflectionStub(env.channel)
        call = reflection.ServerReflectionInfo()
        await call.write(reflection_pb2.ServerReflectionRequest(list_services=""))
        services = {s.name for s in (await call.read()).list_services_response.service}
        assert "coord.api.v1.AdminService" in services
        call.cancel()
