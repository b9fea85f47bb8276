"""A fake node that returns canned responses over real gRPC."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import json_format, message_factory
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.errors import CoordError

RESPONSES = Path(__file__).parents[2] / "cli/responses"
SERVICES = (
    admin_pb2.DESCRIPTOR.services_by_name["AdminService"],
    discovery_pb2.DESCRIPTOR.services_by_name["DiscoveryService"],
)

Reply = Message | CoordError | grpc.StatusCode | Callable[[Any], Any]


class FakeNode:
    """Records every request and returns `responses[rpc]`, else responses/RPC.json, else an empty
    message."""

    def __init__(self, credentials: grpc.ServerCredentials | None = None, port: int = 0) -> None:
        self.responses: dict[str, Reply | list[Reply]] = {}
        self.requests: list[Any] = []
        self.metadata: list[dict[str, str | bytes]] = []
        # Like a real node, it must not disconnect a client that pings during a slow answer.
        options = [("grpc.so_reuseport", 0), ("grpc.http2.max_ping_strikes", 0)]
        self._server = grpc.server(ThreadPoolExecutor(8), options=options)
        for service in SERVICES:
            handlers = {method.name: self._handler(method) for method in service.methods}
            self._server.add_generic_rpc_handlers(
                [grpc.method_handlers_generic_handler(service.full_name, handlers)]
            )
        address = f"127.0.0.1:{port}"
        port = (
            self._server.add_secure_port(address, credentials)
            if credentials
            else self._server.add_insecure_port(address)
        )
        self.endpoint = f"127.0.0.1:{port}"
        self._server.start()

    def _handler(self, method: Any) -> grpc.RpcMethodHandler:
        request_type = message_factory.GetMessageClass(method.input_type)
        response_type = message_factory.GetMessageClass(method.output_type)

        def unary(request: Any, context: grpc.ServicerContext) -> Any:
            if method.name != "ListNodes":  # Every command with several endpoints starts with it.
                self.requests.append(request)
                self.metadata.append(dict(context.invocation_metadata()))
            reply = self.responses.get(method.name)
            if isinstance(reply, list):
                reply = reply.pop(0)
            if reply is None:
                return load_canned(method.name, response_type)
            return self._resolve(reply, request, context)

        def stream(request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
            self.requests.append(request)
            # One inner list per call, so that several nodes can share one sequence.
            for reply in self.responses[method.name].pop(0):
                yield self._resolve(reply, request, context)

        make = (
            grpc.unary_stream_rpc_method_handler
            if method.server_streaming
            else grpc.unary_unary_rpc_method_handler
        )
        return make(
            stream if method.server_streaming else unary,
            request_deserializer=request_type.FromString,
            response_serializer=response_type.SerializeToString,
        )

    def _resolve(self, reply: Any, request: Any, context: grpc.ServicerContext) -> Any:
        if isinstance(reply, CoordError):
            abort_with(context, reply)
        if isinstance(reply, grpc.StatusCode):
            context.abort(reply, "")
        return reply(request) if callable(reply) else reply

    def stop(self) -> None:
        self._server.stop(None).wait()


def load_canned(name: str, kind: type[Message]) -> Message:
    file = RESPONSES / f"{name}.json"
    return json_format.Parse(file.read_text(), kind()) if file.exists() else kind()


def abort_with(context: grpc.ServicerContext, error: CoordError) -> None:
    """Abort the call with the error details that a real node sends."""
    code = grpc.StatusCode[error.code]
    status = status_pb2.Status(code=code.value[0], message=error.message)
    info = error_details_pb2.ErrorInfo(reason=error.reason, domain="coord", metadata=error.facts)
    status.details.add().Pack(info)
    context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
    context.abort(code, error.message)
