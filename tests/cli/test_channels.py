"""How long coordctl waits for a connection."""

import asyncio
from contextlib import aclosing

import grpc

from coord.cli.rpc import channels

DELAY_S = 0.8


async def test_a_node_whose_handshake_is_slow_is_reachable():
    node = grpc.aio.server()
    port = node.add_insecure_port("127.0.0.1:0")
    await node.start()

    async def copy(reader, writer):
        while data := await reader.read(65536):
            writer.write(data)
        writer.close()

    async def forward_late(client_reader, client_writer):
        await asyncio.sleep(DELAY_S)
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(
            copy(client_reader, node_writer),
            copy(node_reader, client_writer),
            return_exceptions=True,
        )

    proxy = await asyncio.start_server(forward_late, "127.0.0.1", 0)
    pool = channels.ChannelPool([f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"])
    try:
        async with aclosing(pool.connect_all()) as results:
            _, channel = await anext(results)
        assert not isinstance(channel, channels.Unreachable), channel
    finally:
        await pool.close()
        proxy.close()
        await node.stop(None)
