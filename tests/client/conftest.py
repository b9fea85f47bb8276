"""A fake cluster for tests that block their own thread."""

import asyncio
import threading
from collections.abc import Iterator

import pytest

from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster


@pytest.fixture
def threaded_cluster() -> Iterator[FakeCluster]:
    """Runs in its own thread and event loop."""
    runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    loop = runner.get_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def build() -> FakeCluster:
        return await FakeCluster().__aenter__()

    cluster = asyncio.run_coroutine_threadsafe(build(), loop).result(TIMEOUT_S)
    yield cluster
    # Stopping a gRPC server occasionally takes a minute.
    asyncio.run_coroutine_threadsafe(cluster.__aexit__(), loop).result(TIMEOUT_S + 30)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    runner.close()  # Unlike the loop's own method, it ends gRPC's remaining tasks.
