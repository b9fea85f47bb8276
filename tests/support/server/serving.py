"""A real gRPC server on loopback, backed by an in-memory node."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace
from typing import Any

import grpc

from coord.api.v1 import admin_pb2_grpc, discovery_pb2_grpc, member_pb2_grpc
from coord.server.serve import ApiServer, start_server
from tests.support.server.member_stream import SessionClient
from tests.support.server.one_node import OneNode, RandomSource


@asynccontextmanager
async def serving(
    node: OneNode | None = None, address: str = "127.0.0.1:0", **options: Any
) -> AsyncIterator[Any]:
    """A real gRPC server on loopback with a client for each service."""
    node = node or OneNode()
    server: ApiServer = await start_server(
        node, address=address, clock=node.clock, rng=RandomSource(), **options
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(server.stop)

        async def channel(*settings: tuple[str, int]) -> grpc.aio.Channel:
            target = f"127.0.0.1:{server.port}"
            return await stack.enter_async_context(grpc.aio.insecure_channel(target, settings))

        shared = await channel()
        members = member_pb2_grpc.MemberServiceStub(shared)
        yield SimpleNamespace(
            node=node,
            server=server,
            channel=shared,
            members=members,
            discovery=discovery_pb2_grpc.DiscoveryServiceStub(shared),
            admin=admin_pb2_grpc.AdminServiceStub(shared),
            connect=lambda: SessionClient(members),
            new_channel=channel,
        )
