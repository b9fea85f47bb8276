"""A real node whose stdout and stderr are a full pipe."""

import asyncio
import os
from contextlib import suppress

import pytest

import coord
from coord.daemon.local import LocalCluster, Place

pytestmark = pytest.mark.slow


async def test_a_node_starts_fails_over_and_stops_with_a_blocked_log(tmp_path):
    os.mkfifo(tmp_path / "log")
    pipe = os.open(tmp_path / "log", os.O_RDWR | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        while True:
            os.write(pipe, b"\n" * 4096)
    place = Place(enter=("/bin/sh", "-c", 'exec "$@" >"$0" 2>&1', str(tmp_path / "log")))
    try:
        async with asyncio.timeout(60), LocalCluster(tmp_path, nodes=1, places=[place]) as cluster:
            async with coord.Member("payments", "a", endpoints=cluster.endpoints) as a:
                await a.until_primary()
                async with coord.Member("payments", "b", endpoints=cluster.endpoints) as b:
                    a.simulate_partition(60_000)
                    await b.until_primary()
            await cluster.stop("n1")
            assert cluster.nodes["n1"].process.returncode == 0
    finally:
        os.close(pipe)
