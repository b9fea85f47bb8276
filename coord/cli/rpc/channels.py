"""gRPC channels to the nodes, connected concurrently and used in the order they become ready."""

import asyncio
import re
from collections.abc import AsyncGenerator, Sequence

import grpc

from coord.client.causes import DNS_FAILURE, connection_cause, proxy_option

CONNECT_TIMEOUT_S = 2.0
"""A node that takes longer to accept a connection is treated as unreachable."""

OPTIONS = (
    # Detect a stopped or partitioned node within two seconds, even during a call.
    ("grpc.keepalive_time_ms", 1000),
    ("grpc.keepalive_timeout_ms", 1000),
    ("grpc.initial_reconnect_backoff_ms", 100),
    # Despite its name, this is the timeout for connecting, including the TLS handshake.
    ("grpc.min_reconnect_backoff_ms", round(CONNECT_TIMEOUT_S * 1000)),
    ("grpc.max_reconnect_backoff_ms", 500),
    # A backup, or a group with ten thousand slots, exceeds gRPC's default limit of 4 MiB.
    ("grpc.max_receive_message_length", 1 << 30),
)


PROBE_METHOD = "/coord.api.v1.AdminService/GetStatus"


class Unreachable(Exception):
    """No connection to an endpoint could be made, so nothing was sent. The message says why."""


class ChannelPool:
    """One channel per endpoint, opened on first use."""

    def __init__(
        self, endpoints: Sequence[str], credentials: grpc.ChannelCredentials | None = None
    ) -> None:
        self.endpoints = tuple(endpoints)
        self._credentials = credentials
        self._channels: dict[str, grpc.aio.Channel] = {}

    async def connect_all(self) -> AsyncGenerator[tuple[str, grpc.aio.Channel | Unreachable]]:
        """Yield every endpoint once, fastest first. Close the generator (`aclosing`) after use."""
        connecting = [asyncio.create_task(self._connect(endpoint)) for endpoint in self.endpoints]
        try:
            for connected in asyncio.as_completed(connecting):
                yield await connected
        finally:
            for task in connecting:
                task.cancel()

    async def close(self) -> None:
        for channel in self._channels.values():
            await channel.close()

    def channel(self, endpoint: str) -> grpc.aio.Channel:
        if endpoint not in self._channels:
            self._channels[endpoint] = self._open(endpoint)
        return self._channels[endpoint]

    async def _connect(self, endpoint: str) -> tuple[str, grpc.aio.Channel | Unreachable]:
        channel = self.channel(endpoint)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                while True:
                    state = channel.get_state(try_to_connect=True)
                    if state is grpc.ChannelConnectivity.READY:
                        return endpoint, channel
                    if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                        return endpoint, Unreachable(await self._diagnose(channel))
                    await channel.wait_for_state_change(state)
        except TimeoutError:
            return endpoint, Unreachable(f"no answer within {CONNECT_TIMEOUT_S:.0f} s")

    def _open(self, endpoint: str) -> grpc.aio.Channel:
        options = (*OPTIONS, proxy_option())
        if self._credentials is None:
            return grpc.aio.insecure_channel(endpoint, options=options)
        return grpc.aio.secure_channel(endpoint, self._credentials, options=options)

    async def _diagnose(self, channel: grpc.aio.Channel) -> str:
        """Return why a channel failed to connect.

        gRPC reports the reason only through a failed call, which it does not actually send.
        """
        try:
            call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(PROBE_METHOD)
            await call(b"", timeout=CONNECT_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            return describe_connection_error(
                error.details() or "", tls=self._credentials is not None
            )
        return "the node has only just become reachable"


def describe_connection_error(details: str, *, tls: bool) -> str:
    """Turn gRPC's connection error details into a short message with a remedy."""
    closed_by_peer = (
        "TLS handshake failed: the client certificate (--cert, --key) is missing, expired "
        "or not signed by the cluster's CA"
        if tls
        else "connection closed: if the node uses TLS, add --ca, --cert and --key"
    )
    for pattern, message in (
        (r"connection refused", "connection refused"),
        (r"wrong_version_number", "the node does not use TLS: omit --ca, --cert and --key"),
        (
            r"certificate_verify_failed|certificate verify failed",
            "TLS handshake failed: the node's certificate could not be verified with --ca",
        ),
        (r"socket closed|connection reset|broken pipe", closed_by_peer),
        (DNS_FAILURE.pattern, "DNS lookup failed: no such host"),
        (r"no route to host|network is unreachable", "no route to host"),
    ):
        if re.search(pattern, details, re.IGNORECASE):
            return message
    return connection_cause(details) or details.rpartition("last error: ")[2] or "no connection"
