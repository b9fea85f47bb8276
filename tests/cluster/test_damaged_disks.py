"""Real nodes whose disks lose acknowledged entries."""

import asyncio
import shutil
from contextlib import suppress

import grpc.aio
import pytest

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import LocalCluster, Place
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import restart_node, run_from
from tests.support.releases.recordings import PREVIOUS
from tools.polling import eventually

pytestmark = pytest.mark.slow


def data(cluster, name):
    return cluster.folder / "data" / name


def zero_last_block(cluster, name):
    journal = max(data(cluster, name).glob("journal-*"))
    content = journal.read_bytes()
    start = (len(content) - 1) // 4096 * 4096
    journal.write_bytes(content[:start].ljust(len(content), b"\0"))


def put_back(cluster, name, copy):
    shutil.rmtree(data(cluster, name))
    shutil.copytree(copy, data(cluster, name))


async def create_group(cluster, name):
    """Retries, because a loaded machine causes elections."""
    request = admin_pb2.CreateGroupRequest(name=name, request_id=f"create-{name}")

    async def created():
        async with grpc.aio.insecure_channel(cluster.nodes[await cluster.leader()].api) as channel:
            with suppress(grpc.aio.AioRpcError):
                return await admin_pb2_grpc.AdminServiceStub(channel).CreateGroup(request)

    await eventually(created)


async def status_with(cluster, name, condition):
    async def reached():
        status = await cluster.status(name)
        return status if status and condition(status) else None

    return await eventually(reached)


async def raft_term(cluster, name):
    return (await eventually(lambda: cluster.status(name))).header.raft_term


def roles(status):
    return {node.name: node.role for node in status.nodes}


def has_group(name):
    return lambda status: name in [group.name for group in status.groups]


async def exit_code(cluster, name):
    await cluster.start(name)
    return await cluster.nodes[name].process.wait()


async def test_a_node_with_a_zeroed_block_abstains_until_it_is_refilled(tmp_path):
    async with asyncio.timeout(90), LocalCluster(tmp_path) as cluster:
        await cluster.kill("n2")
        await create_group(cluster, "kept")
        await asyncio.gather(cluster.kill("n1"), cluster.kill("n3"))
        zero_last_block(cluster, "n3")
        await asyncio.gather(cluster.start("n2"), cluster.start("n3"))

        status = await status_with(cluster, "n2", lambda one: roles(one)["n3"] == "abstaining")
        assert not status.quorum
        assert any("n3 has lost acknowledged entries" in text for text in status.warnings)
        assert "abstains from elections" in (tmp_path / "n3.log").read_text()

        await cluster.start("n1")
        await status_with(cluster, "n3", lambda one: roles(one)["n3"] != "abstaining")
        await cluster.kill("n1")
        await create_group(cluster, "later")
        await status_with(cluster, "n2", has_group("kept"))


async def test_a_node_that_abstains_under_the_previous_release_is_refilled_under_this_one(tmp_path):
    cluster = LocalCluster(
        tmp_path / "cluster", places=[Place(), Place(), run_from(PREVIOUS.installed)]
    )
    async with asyncio.timeout(90), cluster:
        await create_group(cluster, "kept")
        await status_with(cluster, "n3", has_group("kept"))
        await asyncio.gather(cluster.kill("n2"), cluster.kill("n3"))
        zero_last_block(cluster, "n3")
        log = cluster.folder / "n3.log"
        await cluster.start("n3")
        await eventually(lambda: "abstains from elections" in log.read_text())
        await eventually(lambda: cluster.status("n3"))  # It has replaced its damaged journal.
        await cluster.kill("n3")
        assert (data(cluster, "n3") / "diverged").exists()

        cluster.nodes["n3"].place = Place()
        await asyncio.gather(cluster.start("n2"), cluster.start("n3"))
        await eventually(lambda: "votes again" in log.read_text())
        assert not (data(cluster, "n3") / "diverged").exists()
        await status_with(cluster, "n3", has_group("kept"))


async def test_a_rollback_is_found_after_an_election_and_ends_with_the_original_disk(tmp_path):
    async with asyncio.timeout(90), LocalCluster(tmp_path / "cluster") as cluster:
        await cluster.kill("n3")
        old = shutil.copytree(data(cluster, "n3"), tmp_path / "old")
        await create_group(cluster, "kept")
        await cluster.start("n3")
        index = (await status_with(cluster, "n3", has_group("kept"))).header.applied_index
        for name in ("n1", "n2"):
            await status_with(cluster, name, lambda one: one.nodes[2].applied_index >= index)
        await cluster.kill("n3")
        original = shutil.copytree(data(cluster, "n3"), tmp_path / "original")
        leader = await cluster.leader()
        await restart_node(cluster, leader, Place())

        put_back(cluster, "n3", old)
        assert [await exit_code(cluster, "n3") for _ in range(2)] == [1, 2]
        await status_with(cluster, "n1", lambda one: one.violations)

        # The finding outlives the node's own marker, and every process that knew of it.
        await asyncio.gather(cluster.kill("n1"), cluster.kill("n2"))
        await asyncio.gather(cluster.start("n1"), cluster.start("n2"))
        await status_with(cluster, "n1", lambda one: "rolled back" in str(one.violations))
        put_back(cluster, "n3", old)
        assert await exit_code(cluster, "n3") == 1

        put_back(cluster, "n3", original)
        await cluster.start("n3")
        await cluster.ready()
        await status_with(cluster, "n1", lambda one: not one.violations)


async def test_a_contradicted_node_keeps_the_last_copy_for_a_backup(tmp_path):
    async with asyncio.timeout(90), LocalCluster(tmp_path / "cluster") as cluster:
        await asyncio.gather(cluster.kill("n2"), cluster.kill("n3"))
        old = shutil.copytree(data(cluster, "n3"), tmp_path / "old")
        await cluster.start("n3")
        # The later writes record the first as committed. They also make n1's log the longer one:
        # the others may reuse its term, and only an entry of a later term shows the conflict.
        for group in ("precious", *(f"later-{number}" for number in range(30))):
            await create_group(cluster, group)
        lost_term = await raft_term(cluster, "n1")
        await asyncio.gather(cluster.kill("n1"), cluster.kill("n3"))
        put_back(cluster, "n3", old)
        await asyncio.gather(cluster.start("n2"), cluster.start("n3"))
        # Otherwise n1 would win the next election, and contradict the other two.
        while await raft_term(cluster, leader := await cluster.leader()) <= lost_term:
            await restart_node(cluster, leader, Place())

        assert [await exit_code(cluster, "n1") for _ in range(2)] == [1, 2]
        await status_with(cluster, "n2", lambda one: "contradicts" in str(one.violations))
        backup = str(tmp_path / "n1.backup")
        await coordctl(cluster, "backup", "save", backup, f"--data-dir={data(cluster, 'n1')}")
        assert "precious" in await coordctl(cluster, "backup", "inspect", backup)


LOG_SYNCS = """
import os

def fdatasync(file, real=os.fdatasync):
    real(file)
    with open({log!r}, "a") as log:
        print(os.path.basename(os.readlink(f"/proc/self/fd/{{file}}")), file=log)

os.fdatasync = fdatasync
"""


@pytest.mark.parametrize("setting", ["", "fsync = false"])
async def test_a_node_syncs_each_commit_unless_that_is_turned_off(tmp_path, setting):
    syncs = tmp_path / "syncs"
    (tmp_path / "sitecustomize.py").write_text(LOG_SYNCS.format(log=str(syncs)))
    place = Place(enter=("/usr/bin/env", f"PYTHONPATH={tmp_path}"))
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, places=[place])
    text = cluster.config.read_text()
    cluster.config.write_text(text.replace("[storage]", f"[storage]\n{setting}"))
    async with asyncio.timeout(60), cluster:
        syncs.write_text("")
        await create_group(cluster, "kept")
        assert set(syncs.read_text().split()) == (
            set() if setting else {"journal-0000000001", "synced"}
        )
