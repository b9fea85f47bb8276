"""The coordinator in memory, for tests that block."""

import asyncio
import threading
from collections.abc import Iterator

import pytest

from tests.client.cluster import TIMEOUT_S, Cluster


@pytest.fixture
def cluster_aside() -> Iterator[Cluster]:
    """Runs in a thread of its own."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def build() -> Cluster:
        return await Cluster().__aenter__()

    cluster = asyncio.run_coroutine_threadsafe(build(), loop).result(TIMEOUT_S)
    yield cluster
    asyncio.run_coroutine_threadsafe(cluster.__aexit__(), loop).result(TIMEOUT_S)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()
