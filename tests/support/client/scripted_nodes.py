"""gRPC servers that send a member exactly the messages that a test chooses."""

import asyncio
from collections import defaultdict
from contextlib import AsyncExitStack

import grpc.aio

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc, member_pb2, member_pb2_grpc, types_pb2
from tools.polling import TIMEOUT_S


class Stream:
    def __init__(self, node, context):
        self.node = node
        # Connections to different nodes can have the same source port.
        self.connection = (context.peer(), node.endpoint)
        self.metadata = dict(context.invocation_metadata())
        self.outbox = asyncio.Queue()

    def send(self, **kind):
        self.outbox.put_nowait(member_pb2.SessionResponse(header=self.node.header, **kind))

    def end(self):
        self.outbox.put_nowait(None)


class Node(member_pb2_grpc.MemberServiceServicer, discovery_pb2_grpc.DiscoveryServiceServicer):
    """Answers ListNodes, and acknowledges heartbeats while `acknowledges` is set."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.header = types_pb2.ResponseHeader(cluster_id="shop", cluster_uid="a1", leader="n1")
        self.acknowledges = True
        self.endpoint = ""

    async def ListNodes(self, request, context):  # noqa: N802
        return discovery_pb2.ListNodesResponse(header=self.header)

    async def Session(self, requests, context):  # noqa: N802
        stream = Stream(self, context)
        self.nodes.streams.append(stream)
        reading = asyncio.create_task(self._read(requests, stream))
        try:
            while (response := await stream.outbox.get()) is not None:
                yield response
        finally:
            reading.cancel()

    async def _read(self, requests, stream):
        async for request in requests:
            kind = request.WhichOneof("kind")
            self.nodes.received[kind].put_nowait((stream, getattr(request, kind)))
            for beat in request.beats.beats if self.acknowledges else ():
                ack = {"session_id": beat.session_id, "sequence": beat.sequence}
                stream.send(acks={"acks": [ack]})


class ScriptedNodes(AsyncExitStack):
    def __init__(self, count):
        super().__init__()
        self.all = [Node(self) for _ in range(count)]
        self.streams = []
        self.received = defaultdict(asyncio.Queue)
        """By kind: the requests that `next` has not returned yet, with their streams."""

    async def __aenter__(self):
        for node in self.all:
            server = grpc.aio.server()
            member_pb2_grpc.add_MemberServiceServicer_to_server(node, server)
            discovery_pb2_grpc.add_DiscoveryServiceServicer_to_server(node, server)
            node.endpoint = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
            await server.start()
            self.push_async_callback(server.stop, None)
        return self

    async def next(self, kind):
        """The oldest request of this kind, with its stream."""
        return await asyncio.wait_for(self.received[kind].get(), TIMEOUT_S)

    async def fresh(self, kind):
        """Like `next`, but skips the requests that have arrived already."""
        self.received.pop(kind, None)
        return await self.next(kind)
