"""gRPC channels to the nodes, connected concurrently and used in the order they become ready."""

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence

import grpc

from coord.client.transport.causes import ConnectFailure, connection_cause, last_error
from coord.client.transport.channel import (
    CONNECT_TIMEOUT_S,
    NEW_CONNECTION,
    OPTIONS,
    open_channel,
    with_longer_timeouts,
)
from coord.client.transport.tls_files import TlsFiles
from coord.tls.expiry import AFTER_EXPIRY

REPLY_BYTES_MAX = 1 << 30
"""A backup holds the whole state."""
TUNNEL_FACTOR = 4
"""Added to the timeout factor, because a connection begins with ssh's login."""
PROBE_METHOD = "/coord.api.v1.AdminService/GetStatus"


class Unreachable(Exception):
    """No connection to an endpoint could be made, so nothing was sent. The message says why."""


class CliChannels:
    """One channel per endpoint, opened on first use."""

    def __init__(
        self,
        endpoints: Sequence[str],
        files: TlsFiles | None = None,
        timeout_factor: float = 1,
        tunnels: Mapping[str, str] | None = None,
    ) -> None:
        """`timeout_factor`: see `config.Timing`. `tunnels`: gRPC's target for an endpoint."""
        self._tunnels = tunnels or {}
        self._connect_factor = timeout_factor + (TUNNEL_FACTOR if tunnels else 0)
        self.timeout_factor = timeout_factor
        self.endpoints = tuple(endpoints)
        self.files = files
        self._credentials = files.credentials() if files else None
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._options = {
            **with_longer_timeouts(OPTIONS, self._connect_factor),
            "grpc.max_receive_message_length": REPLY_BYTES_MAX,
        }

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
            target, options = self._tunnels.get(endpoint, endpoint), self._options
            if target != endpoint:
                options = options | {"grpc.ssl_target_name_override": endpoint}
            self._channels[endpoint] = open_channel(target, self._credentials, options)
        return self._channels[endpoint]

    async def next_round(self) -> None:
        """Call this when every endpoint has failed. Behind a single address, only a new connection
        can lead to another node."""
        if len(self.endpoints) == 1:
            self._options.update(NEW_CONNECTION)
            await self.close()
            self._channels.clear()

    async def _connect(self, endpoint: str) -> tuple[str, grpc.aio.Channel | Unreachable]:
        channel, timeout_s = self.channel(endpoint), CONNECT_TIMEOUT_S * self._connect_factor
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    state = channel.get_state(try_to_connect=True)
                    if state is grpc.ChannelConnectivity.READY:
                        return endpoint, channel
                    if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                        cause = await self._diagnose(channel)
                        if endpoint in self._tunnels:  # It closes the connection for any cause.
                            cause = f"the node cannot be reached through ssh, or: {cause}"
                        return endpoint, Unreachable(cause)
                    await channel.wait_for_state_change(state)
        except TimeoutError:
            return endpoint, Unreachable(f"no answer within {timeout_s:.0f} s")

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
    wording = {
        ConnectFailure.REFUSED: "connection refused",
        ConnectFailure.NODE_WITHOUT_TLS: "the node does not use TLS: omit --ca, --cert and --key",
        ConnectFailure.NODE_NOT_TRUSTED: (
            "TLS handshake failed: the node's certificate could not be verified with --ca. If it "
            f"has expired, {AFTER_EXPIRY}"
        ),
        ConnectFailure.CLOSED: closed_by_peer,
        ConnectFailure.DNS: "DNS lookup failed: no such host",
        ConnectFailure.NO_ROUTE: "no route to host",
    }
    cause = connection_cause(details, wording) or connection_cause(details)
    return cause or last_error(details) or "no connection"
