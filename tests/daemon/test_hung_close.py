"""A node inside another process, where no deadline of the daemon ends a shutdown."""

import threading

import pytest

from coord.config import load
from coord.daemon.local import LocalCluster
from coord.daemon.wiring import start_node
from coord.errors import CoordError
from coord.node import threads
from coord.system import SystemDisk

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("thread", ["_journal_thread", "_snapshot_thread"])
async def test_a_hung_write_ends_the_wait_and_keeps_the_lock(tmp_path, monkeypatch, thread):
    monkeypatch.setattr(threads, "STOP_TIMEOUT_S", 0.1, raising=False)
    cluster, release = LocalCluster(tmp_path, nodes=1), threading.Event()
    config = load(cluster.config)
    node = await start_node(config, "n1")
    getattr(node.coordinator, thread).call(lambda: release.wait(20))
    try:
        with pytest.raises(TimeoutError, match="check the disk"):
            await node.__aexit__()
        with pytest.raises(CoordError, match="in use"):
            SystemDisk(config.data_dir("n1")).lock()
    finally:
        release.set()
        await cluster.close()
