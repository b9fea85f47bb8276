"""How long coordctl waits for a connection."""

from contextlib import aclosing

import grpc
import pytest

from coord.cli.rpc import channels
from tests.support.slow_proxy import slow_proxy

pytestmark = pytest.mark.slow


async def test_a_node_whose_handshake_is_slow_is_reachable():
    node = grpc.aio.server()
    port = node.add_insecure_port("127.0.0.1:0")
    await node.start()
    async with slow_proxy(port) as endpoint:
        pool = channels.CliChannels([endpoint])
        try:
            async with aclosing(pool.connect_all()) as results:
                _, channel = await anext(results)
            assert not isinstance(channel, channels.Unreachable), channel
        finally:
            await pool.close()
            await node.stop(None)
