"""What a stream to a node that is down leaves behind in gRPC."""

import asyncio
import gc

import pytest

from coord.client.transport.paths import Paths
from coord.client.transport.stream import StreamFactory
from coord.system import SystemClock
from tests.support.randomness import FixedRandom
from tools.polling import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_collection():
    gc.disable()
    yield
    gc.enable()


async def test_a_spare_stream_that_could_not_connect_stops_trying():
    loop, attempts = asyncio.get_running_loop(), []

    def refuse(_, writer):
        attempts.append(loop.time())
        writer.close()

    def ended(stream, _):
        paths.close_spare(paths.of(stream))

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        endpoint = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        pool = StreamFactory(
            [endpoint], tls=None, token=None, clock=SystemClock(), rng=FixedRandom()
        )
        paths = Paths(pool, None, ended)
        try:
            paths.open_spare(endpoint)
            await eventually(lambda: attempts and not paths.spares)
            # gRPC tries twice a second.
            await eventually(lambda: loop.time() > attempts[-1] + 1, timeout_s=9)
        finally:
            await pool.close()
