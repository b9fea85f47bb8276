"""Connections to the nodes: all tried at once, used in the order in which they stand."""

import asyncio
import re
from collections.abc import AsyncGenerator, Sequence

import grpc

CONNECT_S = 2.0
"""A node that takes longer to accept a connection is taken for dead."""

OPTIONS = (
    # A node that is stopped or cut off is noticed within two seconds, also in the middle of a call.
    ("grpc.keepalive_time_ms", 1000),
    ("grpc.keepalive_timeout_ms", 1000),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 300),
    ("grpc.max_reconnect_backoff_ms", 500),
    # A group with ten thousand slots and a whole backup are longer than gRPC's usual 4 MiB.
    ("grpc.max_receive_message_length", 1 << 30),
)


HARMLESS = "/coord.api.v1.AdminService/GetStatus"


class Unreachable(Exception):
    """No connection to this endpoint; nothing was sent. The text says why."""


class Links:
    """One channel for each endpoint, opened when first needed."""

    def __init__(
        self, endpoints: Sequence[str], credentials: grpc.ChannelCredentials | None = None
    ) -> None:
        self.endpoints = tuple(endpoints)
        self._credentials = credentials
        self._channels: dict[str, grpc.aio.Channel] = {}

    async def each(self) -> AsyncGenerator[tuple[str, grpc.aio.Channel | Unreachable]]:
        """Every endpoint once, first those that answer first. Close it (`aclosing`) when done."""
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

    async def _connect(self, endpoint: str) -> tuple[str, grpc.aio.Channel | Unreachable]:
        channel = self._channels.get(endpoint)
        if channel is None:
            channel = self._channels[endpoint] = self._open(endpoint)
        try:
            async with asyncio.timeout(CONNECT_S):
                while True:
                    state = channel.get_state(try_to_connect=True)
                    if state is grpc.ChannelConnectivity.READY:
                        return endpoint, channel
                    if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                        return endpoint, Unreachable(await self._why(channel))
                    await channel.wait_for_state_change(state)
        except TimeoutError:
            return endpoint, Unreachable(f"no answer within {CONNECT_S:.0f} s")

    def _open(self, endpoint: str) -> grpc.aio.Channel:
        if self._credentials is None:
            return grpc.aio.insecure_channel(endpoint, options=OPTIONS)
        return grpc.aio.secure_channel(endpoint, self._credentials, options=OPTIONS)

    async def _why(self, channel: grpc.aio.Channel) -> str:
        """Why a channel could not connect: gRPC tells that only to a call, which it does not
        send."""
        try:
            call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(HARMLESS)
            await call(b"", timeout=CONNECT_S)
        except grpc.aio.AioRpcError as error:
            return shortened(error.details() or "", tls=self._credentials is not None)
        return "it came back just now"


def shortened(details: str, *, tls: bool) -> str:
    """What an operator needs of gRPC's account of a failed connection, made with or without TLS."""
    hung_up = (
        "it hung up: it wants a --cert (with --key) of its own authority, and still valid"
        if tls
        else "it hung up: if it speaks TLS, add --ca, and --cert with --key"
    )
    for pattern, meaning in (
        (r"connection refused", "connection refused"),
        (r"wrong_version_number", "it speaks plain text, not TLS: leave --ca, --cert, --key out"),
        (r"certificate_verify_failed|certificate verify failed", "its certificate is not of --ca"),
        (r"socket closed|connection reset|broken pipe", hung_up),
        (r"domain name not found|name or service not known", "no such host"),
        (r"no route to host|network is unreachable", "no route to it"),
    ):
        if re.search(pattern, details, re.IGNORECASE):
            return meaning
    return details.rpartition("last error: ")[2] or "no connection"
