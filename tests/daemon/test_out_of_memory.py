import asyncio
import signal

import pytest

from coord.daemon.local import LocalCluster, Place

pytestmark = pytest.mark.slow

FAIL_A_TASK_ON_SIGNAL = """
import asyncio, signal

async def allocate():
    raise MemoryError

tasks = []
signal.signal(signal.SIGUSR1, lambda *_: tasks.append(asyncio.create_task(allocate())))
"""


async def test_a_node_exits_when_a_background_task_runs_out_of_memory(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(FAIL_A_TASK_ON_SIGNAL)
    place = Place(enter=("/usr/bin/env", f"PYTHONPATH={tmp_path}"))
    async with LocalCluster(tmp_path / "cluster", nodes=1, places=[place]) as cluster:
        process = cluster.nodes["n1"].process
        process.send_signal(signal.SIGUSR1)
        assert await asyncio.wait_for(process.wait(), 20) == 1
    assert "no memory left" in (cluster.folder / "n1.log").read_text()
