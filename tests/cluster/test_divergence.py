"""A real node whose state differs, although it applied the same commands with the same events."""

import asyncio
import json
import shutil
import signal
import sys
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster, Place, spawn

pytestmark = pytest.mark.slow

CORRUPT_ON_SIGNAL = """
import gc, signal

def corrupt(*_):
    for one in gc.get_objects():
        if type(one).__name__ == "Replica":
            one.state.drained_places["zone:nowhere"] = "a flipped bit"

signal.signal(signal.SIGUSR1, corrupt)
gc.freeze = lambda: None  # get_objects() omits frozen objects.
"""


async def coordctl(cluster, *arguments):
    program = str(Path(sys.executable).with_name("coordctl"))
    log = cluster.folder / "coordctl.log"
    process = await spawn(
        program, *arguments, "-o", "json", log=log, pipe=True, endpoints=cluster.endpoints
    )
    output, _ = await process.communicate()
    return process.returncode, json.loads(output)


@pytest.mark.parametrize("is_leader", [False, True])
async def test_a_diverged_node_is_reported_and_stays_stopped_until_replaced(tmp_path, is_leader):
    (tmp_path / "sitecustomize.py").write_text(CORRUPT_ON_SIGNAL)
    place = Place(enter=("/usr/bin/env", f"PYTHONPATH={tmp_path}"))
    cluster = LocalCluster(tmp_path / "cluster", places=[place] * 3)
    async with asyncio.timeout(100), cluster:
        code, result = await coordctl(cluster, "verify", "--wait", "30s")
        assert (code, result["compared"]) == (0, ["n1", "n2", "n3"])

        leader = await cluster.leader()
        node = next(node for node in cluster.running if (node.name == leader) == is_leader)
        node.process.send_signal(signal.SIGUSR1)
        assert (await coordctl(cluster, "verify", "--wait", "30s"))[0] == 1
        assert await node.process.wait() == 1
        assert len(cluster.running) == 2

        await cluster.start(node.name)
        assert await node.process.wait() == 2
        code, result = await coordctl(cluster, "verify")
        assert code == 1
        assert f"coordctl node replace {node.name}" in result["violations"][0]
        _, result = await coordctl(cluster, "node", "list")
        causes = {one["name"]: one["unreachable_cause"] for one in result["nodes"]}
        assert causes[node.name] == "quarantined"

        assert (await coordctl(cluster, "node", "replace", node.name))[0] == 0
        shutil.rmtree(cluster.folder / "data" / node.name)
        await cluster.start(node.name)
        await cluster.ready()
        code, result = await coordctl(cluster, "verify", "--wait", "30s")
        assert (code, result["history_only"]) == (0, [])
