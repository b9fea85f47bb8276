"""The unary Heartbeat call, for a member whose event loop is blocked or gone."""

from functools import lru_cache
from typing import NamedTuple

import grpc

from coord.api.v1 import member_pb2
from coord.api.v1.member_pb2_grpc import MemberServiceStub
from coord.client.transport.causes import proxy_option

_credentials = lru_cache(maxsize=4)(grpc.ssl_channel_credentials)
"""Concurrent calls share a connection only if they have the same object."""


class BlockingCaller(NamedTuple):
    """A copy of what a pool knows. It reads no file, and can be pickled."""

    endpoints: tuple[str, ...]
    tls: tuple[bytes, bytes | None, bytes | None] | None
    """The CAs, the key and the certificate."""
    metadata: tuple[tuple[str, str | bytes], ...]

    def call(
        self, endpoint: str, request: member_pb2.HeartbeatRequest, timeout_s: float
    ) -> member_pb2.HeartbeatResponse | None:
        """None if the call has failed. The response is empty if the session has ended."""
        options = [proxy_option()]
        with (
            grpc.insecure_channel(endpoint, options)
            if self.tls is None
            else grpc.secure_channel(endpoint, _credentials(*self.tls), options)
        ) as channel:
            try:
                response: member_pb2.HeartbeatResponse = MemberServiceStub(channel).Heartbeat(
                    request, timeout=timeout_s, metadata=self.metadata
                )
            except grpc.RpcError as error:
                ended = error.code() is grpc.StatusCode.ABORTED
                return member_pb2.HeartbeatResponse() if ended else None
        return response

    def __repr__(self) -> str:
        """Error reporters record local variables, and the other fields are secret."""
        return f"BlockingCaller({self.endpoints})"
