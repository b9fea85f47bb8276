"""A node stops although a part of it hangs."""

import asyncio
import signal

import pytest

from coord.daemon.local import LocalCluster, Place
from tools.polling import eventually

pytestmark = pytest.mark.slow

FAULT_ON_SIGNAL = """
import asyncio, gc, pathlib, signal, threading
from coord.daemon import stopping

stopping.TIMEOUT_S = 1

def hang():
    pathlib.Path(__file__).with_name("hangs").touch()
    threading.Event().wait()

def inject(*_):
    gc.unfreeze()
    [node] = [one for one in gc.get_objects() if type(one).__name__ == "RunningNode"]
    coordinator = node.coordinator
    {fault}

signal.signal(signal.SIGUSR1, inject)
"""
HUNG_SNAPSHOT = "coordinator._snapshot_thread.call(hang)"


@pytest.mark.parametrize(
    ("fault", "asked"),
    [
        pytest.param("coordinator._journal_thread.call(hang)", True, id="journal"),
        pytest.param("asyncio.get_running_loop().call_soon(hang)", True, id="event loop"),
        pytest.param(f"{HUNG_SNAPSHOT}; coordinator._engine.close()", False, id="after a failure"),
    ],
)
async def test_a_node_that_hangs_exits_and_says_where(tmp_path, fault, asked):
    (tmp_path / "sitecustomize.py").write_text(FAULT_ON_SIGNAL.format(fault=fault))
    place = Place(enter=("/usr/bin/env", f"PYTHONPATH={tmp_path}"))
    async with LocalCluster(tmp_path / "cluster", nodes=1, places=[place]) as cluster:
        process = cluster.nodes["n1"].process
        process.send_signal(signal.SIGUSR1)
        await eventually((tmp_path / "hangs").exists)
        if asked:
            process.terminate()
        assert await asyncio.wait_for(process.wait(), 20) == 1
    log = (cluster.folder / "n1.log").read_text()
    assert "did not stop in time" in log
    assert "hang (sitecustomize.py" in log
