"""Restores a cluster of real nodes from a backup after it has lost its quorum."""

import asyncio
import sys
from pathlib import Path

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.cli.backup_file import read_backup
from coord.core.ids import TERM_COUNTER_BITS
from coord.core.state import State
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable
from tests.support.cluster.restore import SETTINGS, reconfigure_as_new_cluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

TIMEOUT_S = 60
LEASE_MAX_S = 2


async def coordctl(folder: Path, *arguments: str) -> str:
    """Runs coordctl, asserts that it succeeds, and returns its output."""
    log = folder / "coordctl.log"
    program = await spawn(
        *(sys.executable, "-c", "from coord.cli.main import main; main()", *arguments),
        log=log,
        pipe=True,
    )
    async with asyncio.timeout(TIMEOUT_S):
        output, _ = await program.communicate()
    assert program.returncode == 0, log.read_text()
    return output.decode()


def logs(folder: Path) -> str:
    return "".join(log.read_text() for log in folder.glob("n?.log"))


async def test_a_surviving_member_gets_a_higher_term_after_a_restore(
    tmp_path: Path,
) -> None:
    backup = str(tmp_path / "last.backup")
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:
        endpoints_option = ("-e", ",".join(cluster.endpoints))
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as member:
            old = await member.until_primary()
            await coordctl(tmp_path, "backup", "save", backup, *endpoints_option)
            await asyncio.gather(*(cluster.kill(name) for name in cluster.nodes))

            reconfigure_as_new_cluster(cluster, 1)
            restore = ("backup", "restore", backup, "--config", str(cluster.config), "--yes")
            await coordctl(tmp_path, *restore)
            for name in cluster.nodes:
                await cluster.start(name)
            started_s = asyncio.get_running_loop().time()
            # The next leader starts the wait again.
            await cluster.kill(await cluster.leader())
            async with asyncio.timeout(TIMEOUT_S):
                while (member.term() or 0) <= old.term:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            assert asyncio.get_running_loop().time() - started_s > LEASE_MAX_S
            assert (member.term() or 0) >> TERM_COUNTER_BITS > old.term >> TERM_COUNTER_BITS
        assert "restored" in await coordctl(tmp_path, "history", "payments", *endpoints_option)


async def test_nodes_with_different_initial_states_form_no_cluster(tmp_path: Path) -> None:
    backup = str(tmp_path / "last.backup")
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:
        await coordctl(tmp_path, "backup", "save", backup, "-e", ",".join(cluster.endpoints))
        for name in cluster.nodes:
            await cluster.kill(name)
        reconfigure_as_new_cluster(cluster, 1)
        only_one = ("--config", str(cluster.config), "--yes", "--node", "n1")
        await coordctl(tmp_path, "backup", "restore", backup, *only_one)
        for name in cluster.nodes:
            await cluster.start(name)
        async with asyncio.timeout(TIMEOUT_S):
            while "its initial state differs" not in logs(tmp_path):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        with pytest.raises(Unavailable):
            await cluster.ready(timeout_s=1)


@pytest.mark.parametrize("snapshots", [False, True])
async def test_a_lone_survivor_gives_a_backup_with_every_acknowledged_change(
    tmp_path: Path, snapshots: bool
) -> None:
    cluster = LocalCluster(tmp_path, settings=SETTINGS)
    if snapshots:
        text = cluster.config.read_text()
        cluster.config.write_text(text.replace("[storage]", "[storage]\nsnapshot_every = 100"))
    data, groups = tmp_path / "data/n1", {"payments"}

    async def save(name: str, *options: str) -> State:
        endpoints = ",".join(cluster.endpoints)
        await coordctl(tmp_path, "backup", "save", str(tmp_path / name), "-e", endpoints, *options)
        return read_backup(tmp_path / name)[1]

    async with asyncio.timeout(2 * TIMEOUT_S), cluster:
        async with grpc.aio.insecure_channel(cluster.nodes["n1"].api) as channel:
            admin, done = admin_pb2_grpc.AdminServiceStub(channel), False
            while not done:
                done = not snapshots or (data / "snapshot").exists()
                groups.add(name := f"g{len(groups)}")
                await admin.CreateGroup(admin_pb2.CreateGroupRequest(name=name))
        await asyncio.gather(cluster.kill("n2"), cluster.kill("n3"))
        assert (await save("running", "--stale")).groups.keys() == groups

        await cluster.kill("n1")
        from_disk = await save("stopped", "--data-dir", str(data))
        assert from_disk.groups.keys() == groups

        await cluster.start("n1")
        while not await cluster.status("n1"):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert await save("restarted", "--stale") == from_disk
        # The entries that the backup replayed are still not applied on the node.
        status = await eventually(lambda: cluster.status("n1"))
        assert status.header.applied_index < from_disk.applied
