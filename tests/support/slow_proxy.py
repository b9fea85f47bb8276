"""A TCP proxy that delays each new connection, as a distant or busy node would."""

import asyncio
from contextlib import asynccontextmanager

DELAY_S = 0.8


@asynccontextmanager
async def slow_proxy(port, delay_s=DELAY_S):
    """Yields the endpoint of a proxy for this local port."""

    async def copy(reader, writer):
        while data := await reader.read(65536):
            writer.write(data)
        writer.close()

    async def forward_late(client_reader, client_writer):
        await asyncio.sleep(delay_s)
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(
            copy(client_reader, node_writer),
            copy(node_reader, client_writer),
            return_exceptions=True,
        )

    proxy = await asyncio.start_server(forward_late, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
    finally:
        proxy.close()
