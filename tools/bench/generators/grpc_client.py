"""The gRPC client of coord's members in the benchmarks."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import grpc
import grpc.aio

from coord.client.transport.channel import metadata_for
from coord.net.grpc_events import prompt_events

OPTIONS = (
    # Otherwise all channels to one node share a connection.
    ("grpc.use_local_subchannel_pool", 1),
    # As in the SDK. Otherwise a ping follows each reply, and costs as much as the heartbeat.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", 1 << 20),
    # Saves memory and CPU in a process with thousands of channels.
    ("grpc.enable_retries", 0),
    ("grpc.enable_channelz", 0),
)


def credentials_from_environment() -> tuple[
    grpc.ChannelCredentials | None, tuple[tuple[str, str], ...]
]:
    """TLS credentials from COORD_CA and call metadata from COORD_TOKEN, where they are set."""
    ca = os.environ.get("COORD_CA")
    credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes()) if ca else None
    return credentials, metadata_for(os.environ.get("COORD_TOKEN"))


def open_channel(
    address: str, credentials: grpc.ChannelCredentials | None = None
) -> grpc.aio.Channel:
    """Returns a channel with a TCP connection of its own, which the first call opens."""
    with prompt_events():
        if credentials is None:
            return grpc.aio.insecure_channel(address, options=OPTIONS)
        return grpc.aio.secure_channel(address, credentials, options=OPTIONS)


async def write_all(
    call: grpc.aio.StreamStreamCall[bytes, bytes], unsent: asyncio.Queue[bytes]
) -> None:
    """Writes one message at a time, as gRPC requires. The reader reports why a call ended."""
    with suppress(grpc.aio.BaseError, asyncio.InvalidStateError):
        while True:
            await call.write(await unsent.get())
