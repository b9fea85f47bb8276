"""Backups and data directories that pass between the previous release and this one."""

import asyncio
import json
import re

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.core.ids import TERM_COUNTER_BITS
from coord.core.levels import FEATURE_LEVEL
from coord.daemon.local import LocalCluster, Place
from tests.support.cluster.coordctl import coordctl
from tests.support.cluster.restore import reconfigure_as_new_cluster
from tests.support.releases.installations import (
    COORDCTL,
    feature_level,
    reaches_level,
    run_from,
    succeeds,
)
from tests.support.releases.recordings import RELEASES, releases_below

pytestmark = pytest.mark.slow

SETTINGS = '[timing]\nlease_max = "3s"\n[[group]]\nname = "payments"\n'


async def test_a_backup_of_the_previous_release_is_restored(tmp_path, previous_release):
    backup = str(tmp_path / "old.backup")
    cluster = LocalCluster(
        tmp_path / "c", nodes=1, settings=SETTINGS, places=[run_from(previous_release)]
    )
    async with asyncio.timeout(100), cluster:
        await coordctl(cluster, "group", "create", "shards", "--slots", "7")
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as a:
            await a.until_primary()
            await succeeds(previous_release, cluster, "-c", COORDCTL, "backup", "save", backup)
        before = json.loads(await coordctl(cluster, "group", "show", "shards", "-o", "json"))
        await cluster.kill("n1")

        reconfigure_as_new_cluster(cluster, 1)
        await coordctl(cluster, "backup", "restore", backup, f"--config={cluster.config}", "--yes")
        cluster.nodes["n1"].place = Place()
        await cluster.start("n1")
        await cluster.ready()
        async with coord.Member("payments", "b", endpoints=cluster.endpoints) as b:
            assert (await b.until_primary()).term >> TERM_COUNTER_BITS > 0
        after = json.loads(await coordctl(cluster, "group", "show", "shards", "-o", "json"))
        for output in (before, after):
            for key in ("warnings", "warning_details", "condition", "summary"):
                del output["group"][key]  # Not stored: each release derives them itself.
        before["group"]["spec"].setdefault("failsafe", "0s")  # Since feature level 5.
        before["group"]["spec"].setdefault("serve_timeout", "0s")  # Since level 8.
        before["group"].setdefault("routers", [])
        for slot in before["group"]["slots"]:
            slot.update(state="vacant", state_detail="")
        assert after["group"] == before["group"]
        assert await feature_level(cluster) == FEATURE_LEVEL


@pytest.mark.parametrize("stored_in", ["journal", "snapshot"])
async def test_earlier_releases_refuse_data_of_a_higher_level(tmp_path, stored_in):
    older = [one.installed for one in RELEASES if one.level < FEATURE_LEVEL]
    cluster = LocalCluster(tmp_path / "c", nodes=1)
    text = cluster.config.read_text()
    cluster.config.write_text(text.replace("[storage]", "[storage]\nsnapshot_every = 100"))
    node, snapshot = cluster.nodes["n1"], cluster.folder / "data/n1/snapshot"
    async with asyncio.timeout(100), cluster:
        await reaches_level(cluster, FEATURE_LEVEL)
        async with grpc.aio.insecure_channel(node.api) as channel:
            admin, count = admin_pb2_grpc.AdminServiceStub(channel), 0
            while stored_in == "snapshot" and not snapshot.exists():
                count += 1
                await admin.CreateGroup(admin_pb2.CreateGroupRequest(name=f"g{count}"))
        await cluster.kill("n1")

        log = cluster.folder / "n1.log"
        for installation in older:
            log.unlink()
            node.place = run_from(installation)
            await cluster.start("n1")
            assert await asyncio.wait_for(node.process.wait(), 20) != 0, installation
            assert re.search("a newer|upgrade this node", log.read_text()), installation

        node.place = Place()
        await cluster.start("n1")
        await cluster.ready()
        assert await feature_level(cluster) == FEATURE_LEVEL


@releases_below(5)  # Later ones have --stale.
async def test_a_survivor_of_the_previous_release_gives_a_backup_from_its_disk(
    tmp_path, previous_release
):
    backup = str(tmp_path / "survivor.backup")
    cluster = LocalCluster(tmp_path / "c", nodes=2, places=[run_from(previous_release)] * 2)
    async with asyncio.timeout(100), cluster:
        await coordctl(cluster, "group", "create", "shards", "-e", cluster.nodes["n1"].api)
        await cluster.kill("n2")
        refusal = await coordctl(cluster, "backup", "save", backup, "--stale", fails=True)
        assert "older release ignores --stale" in refusal
        await cluster.kill("n1")
        await coordctl(cluster, "backup", "save", backup, f"--data-dir={cluster.folder}/data/n1")
        assert "payments, shards" in await coordctl(cluster, "backup", "inspect", backup)
        await succeeds(previous_release, cluster, "-c", COORDCTL, "backup", "inspect", backup)
