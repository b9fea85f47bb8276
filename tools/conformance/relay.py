"""A gRPC proxy between one process and the nodes. It records, drops, changes and adds messages."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TextIO

import grpc.aio
from google.protobuf import message_factory, text_format
from google.protobuf.message import Message

from coord.api.v1 import discovery_pb2, member_pb2
from coord.api.v1.member_pb2 import HeartbeatRequest, SessionRequest, SessionResponse
from coord.api.v1.types_pb2 import NodeList, ResponseHeader
from coord.daemon.local import LOOPBACK
from tools.conformance.credentials import Credentials
from tools.conformance.nodes import connect
from tools.conformance.record import Record, now

SERVICES = (
    member_pb2.DESCRIPTOR.services_by_name["MemberService"],
    discovery_pb2.DESCRIPTOR.services_by_name["DiscoveryService"],
)
GONE = (grpc.aio.BaseError, asyncio.InvalidStateError)
"""What a write to a call that has ended raises."""


@dataclass(eq=False)
class Stream:
    position: int
    context: Any
    writing: asyncio.Lock = field(default_factory=asyncio.Lock)
    replacements: int = 0
    """How many replaced nodes it has been told of."""


class Relay:
    """Has one endpoint for each node. A scenario injects faults by setting the attributes."""

    def __init__(self, nodes: Sequence[str], record: Record, log: TextIO) -> None:
        self.nodes = list(nodes)
        """Where new calls to each endpoint go."""
        self.endpoints = [f"{LOOPBACK}:0"] * len(nodes)
        self.cut = False
        """Nothing passes any more, not even the end of a call. Only `reconnect` undoes it."""
        self.only_node = ""
        """If set, the endpoints of the other nodes refuse sessions."""
        self.term_offset = 0
        """The process sees every term higher by this much."""
        self.passes_identity = True
        """If not, a node serves members of any cluster, as the oldest nodes do."""
        self.to_node: Callable[[SessionRequest], bool] = lambda _: True
        self.to_member: Callable[[SessionResponse], bool] = lambda _: True
        """Whether a stream's message passes. They may change it."""
        self.contacted = False
        self.unary = False
        """Whether the process uses Heartbeat in place of a stream."""
        self.position = 0
        """Of the endpoint that has last passed an acknowledgement."""
        self._record, self._log = record, log
        self._positions = {node: position for position, node in enumerate(nodes)}
        self._header = ResponseHeader()
        self._node_list = NodeList()
        """The latest, as a node sent it."""
        self._replaced: dict[int, int] = {}
        """The position of each replaced node's endpoint, and that of its replacement."""
        self._stopped: set[int] = set()
        """The positions of the endpoints that refuse every call."""
        self._token = ""
        self._servers: dict[int, grpc.aio.Server] = {}
        self._streams: set[Stream] = set()
        """The open streams that have carried a request."""

    async def listen(self, credentials: Credentials | None = None, only: int | None = None) -> None:
        """Starts the endpoints. A further call restarts them, which breaks their connections."""
        self._token = credentials.token if credentials else ""
        before = set(self._servers.values())
        for position in range(len(self.nodes)) if only is None else [only]:
            server = grpc.aio.server(handlers=[self._handler(s, position) for s in SERVICES])
            address = self.endpoints[position]  # Shared with the old server, so it is never free.
            port = (
                server.add_secure_port(address, credentials.server)
                if credentials
                else server.add_insecure_port(address)
            )
            self.endpoints[position] = f"{LOOPBACK}:{port}"
            await server.start()
            self._servers[position] = server
        await asyncio.gather(*(old.stop(None) for old in before - set(self._servers.values())))

    async def reconnect(self) -> None:
        """Ends a cut. The connections break, since their streams have lost messages."""
        self.cut = False
        await self.listen()

    async def stop_node(self, position: int) -> None:
        """The endpoint keeps its port, which another relay could get otherwise."""
        self._stopped.add(position)
        await self.listen(only=position)

    async def replace_node(self, position: int) -> None:
        """To the process, a node with a new name and address takes the place of this one."""
        new = len(self.nodes)
        self.nodes.append(self.nodes[position])
        self.endpoints.append(f"{LOOPBACK}:0")
        await self.listen(only=new)
        self._replaced[position] = new
        await self.stop_node(position)

    async def close(self) -> None:
        for server in self._servers.values():
            await server.stop(None)

    @property
    def has_stream(self) -> bool:
        return bool(self._streams)

    async def send(self, **kind: Any) -> None:
        """Sends a message that no node has sent, on every stream in use."""
        for stream in list(self._streams):
            await self._deliver(stream, SessionResponse(header=self._header, **kind))

    def _handler(self, service: Any, position: int) -> grpc.GenericRpcHandler:
        handlers = {}
        for method in service.methods:
            kind: Any = grpc.unary_unary_rpc_method_handler
            serve: Any = self._unary
            if method.client_streaming:
                kind, serve = grpc.stream_stream_rpc_method_handler, self._session
            elif method.server_streaming:
                kind, serve = grpc.unary_stream_rpc_method_handler, self._watch
            handlers[method.name] = kind(
                partial(serve, position, method), _parser(method.input_type), _serialize
            )
        return grpc.method_handlers_generic_handler(service.full_name, handlers)

    @asynccontextmanager
    async def _upstream(
        self, position: int, method: Any, kind: str, context: Any
    ) -> AsyncIterator[Any]:
        """Yields a function that makes the same call to the node, and passes its error on."""
        self.contacted = True
        metadata = dict(context.invocation_metadata())
        if self._token and metadata.get("authorization") != f"Bearer {self._token}":
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, "the token is not valid")
        if position in self._stopped:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the node is stopped")
        node = self.nodes[position]
        if self.only_node not in ("", node) and method.name in ("Session", "Heartbeat"):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "use another node")
        passed = [i for i in metadata.items() if i[0].startswith("coord-") and self.passes_identity]
        path = f"/{method.containing_service.full_name}/{method.name}"
        async with connect(node) as channel:
            call = getattr(channel, kind)(path, _serialize, _parser(method.output_type))
            try:
                yield partial(call, metadata=passed)
            except grpc.aio.AioRpcError as error:
                await self._hang_if_cut()
                self._note(position, "<-", f"{error.code().name}: {error.details()}")
                await context.abort(
                    error.code(), error.details() or "", tuple(error.trailing_metadata() or ())
                )
        await self._hang_if_cut()

    async def _unary(self, position: int, method: Any, request: Any, context: Any) -> Any:
        heartbeat = isinstance(request, HeartbeatRequest)
        async with self._upstream(position, method, "unary_unary", context) as call:
            self._note(position, f"-> {method.name}", request)
            if heartbeat:
                self.unary |= request.HasField("open")
                self._record.sent_call(request)
            await self._hang_if_cut()
            _shift_terms(request, -self.term_offset)
            response = await call(request)
        self._translate(position, response)
        self._note(position, "<-", response)
        if heartbeat:
            self._record.received_reply(response)
        return response

    async def _watch(self, position: int, method: Any, request: Any, context: Any) -> None:
        async with self._upstream(position, method, "unary_stream", context) as call:
            async for response in call(request):
                await self._hang_if_cut()
                self._translate(position, response)
                await context.write(response)

    async def _session(self, position: int, method: Any, requests: Any, context: Any) -> None:
        stream = Stream(position, context)
        async with self._upstream(position, method, "stream_stream", context) as start:
            call = start()
            forwarding = asyncio.create_task(self._forward(stream, requests, call))
            try:
                async for response in call:
                    if stream.replacements < len(self._replaced):
                        stream.replacements = len(self._replaced)
                        response.header.node_list.CopyFrom(self._node_list)
                    self._translate(position, response)
                    self._header = response.header
                    if not self.cut and self.to_member(response):
                        await self._deliver(stream, response)
            finally:
                forwarding.cancel()
                self._streams.discard(stream)

    async def _forward(self, stream: Stream, requests: Any, call: Any) -> None:
        with suppress(*GONE):
            async for request in requests:
                self._streams.add(stream)
                self._record.sent(request)
                passes = not self.cut and self.to_node(request)
                self._note(stream.position, "->" if passes else "-> (dropped)", request)
                if passes:
                    _shift_terms(request, -self.term_offset)
                    await call.write(request)
            await call.done_writing()

    async def _deliver(self, stream: Stream, response: SessionResponse) -> None:
        async with stream.writing:
            if response.HasField("acks"):
                self.position = stream.position
            self._record.received(response)
            self._note(stream.position, "<-", response)
            with suppress(*GONE):
                await stream.context.write(response)

    def _translate(self, position: int, response: Any) -> None:
        """The process must not learn a node's own address, by which it would avoid the relay."""
        _shift_terms(response, self.term_offset)
        header = response.header
        if position in self._replaced.values():
            header.node = f"n{position + 1}"
        if header.node_list.nodes:
            self._node_list.CopyFrom(header.node_list)
            header.node_list.epoch += len(self._replaced)
        known = self._positions | {api: self.nodes.index(api) for api in self.nodes}
        for node in header.node_list.nodes:
            listed = known[node.api]
            if listed in self._replaced:
                listed = self._replaced[listed]
                node.name = f"n{listed + 1}"
            node.api = self.endpoints[listed]

    async def _hang_if_cut(self) -> None:
        task = asyncio.current_task()
        if task and task.cancelling():  # gRPC's read can end normally when it is cancelled.
            raise asyncio.CancelledError
        if self.cut:
            await asyncio.Future()

    def _note(self, position: int, direction: str, message: Message | str) -> None:
        if isinstance(message, SessionResponse) and (kind := message.WhichOneof("kind")):
            direction, message = f"{direction} {kind}", getattr(message, kind)
        if isinstance(message, Message):
            message = text_format.MessageToString(message, as_one_line=True)
        if not self._log.closed:
            print(f"{now():.0f} n{position + 1} {direction} {message}", file=self._log)


def _parser(descriptor: Any) -> Callable[[bytes], Message]:
    return message_factory.GetMessageClass(descriptor).FromString


def _serialize(message: Message) -> bytes:
    return message.SerializeToString()


def _shift_terms(message: Any, offset: int) -> None:
    for descriptor, value in message.ListFields() if offset else ():
        if descriptor.name == "term":
            message.term = max(0, value + offset)
        elif descriptor.message_type and not descriptor.message_type.GetOptions().map_entry:
            for part in [value] if isinstance(value, Message) else value:
                _shift_terms(part, offset)
