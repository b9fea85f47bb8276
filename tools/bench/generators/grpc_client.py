"""The gRPC client of coord's members in the benchmarks."""

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import grpc
import grpc.aio

from coord.client.channel import metadata_for
from tools.bench.generators.sessions import Connection, Stats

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


class GrpcConnection(Connection):
    """One bidirectional stream that lasts as long as its connection."""

    path: str

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        # A lease has three heartbeats, of at most one message for each member.
        self._unsent: asyncio.Queue[bytes] = asyncio.Queue(5 * len(numbers))

    async def join(self, channel: grpc.aio.Channel) -> None:
        raise NotImplementedError

    def handle(self, message: bytes) -> None:
        raise NotImplementedError

    def send(self, message: bytes) -> None:
        try:
            self._unsent.put_nowait(message)
        except asyncio.QueueFull:
            self.lose("too many unsent messages")

    async def serve(self, address: str) -> None:
        async with open_channel(address) as channel:
            call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream(self.path)()
            writing = asyncio.create_task(write_all(call, self._unsent))
            joining = asyncio.create_task(self._join(channel))
            try:
                async for message in call:
                    self.handle(message)
            except grpc.aio.AioRpcError as error:
                self.lose(f"the stream failed: {error.code().name}")
            finally:
                writing.cancel()
                joining.cancel()

    async def _join(self, channel: grpc.aio.Channel) -> None:
        try:
            await self.join(channel)
        except grpc.aio.AioRpcError as error:
            self.lose(f"joining failed: {error.code().name}")
