"""The backups and data directories of every release open in this one."""

import asyncio
import json

import pytest

import coord
from coord.core.ids import TERM_COUNTER_BITS
from coord.core.levels import FEATURE_LEVEL, MIN_LEVEL
from coord.daemon.local import LocalCluster, Place
from tests.support.cluster.coordctl import coordctl
from tests.support.cluster.restore import reconfigure_as_new_cluster
from tests.support.releases.cases import release_cases
from tests.support.releases.installations import (
    COORDCTL,
    OLD_SERVICE,
    feature_level,
    python,
    reaches_level,
    run_from,
    succeeds,
)
from tests.support.releases.recordings import RELEASES

pytestmark = pytest.mark.slow

SETTINGS = '[timing]\nlease_max = "3s"\n[[group]]\nname = "payments"\n'


@pytest.mark.parametrize("release", release_cases(RELEASES))
async def test_a_backup_is_restored(tmp_path, release):
    backup, old = str(tmp_path / "old.backup"), release.installed
    cluster = LocalCluster(tmp_path / "c", nodes=1, settings=SETTINGS, places=[run_from(old)])
    async with asyncio.timeout(100), cluster:
        await coordctl(cluster, "group", "create", "shards", "--slots", "7")
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as a:
            await a.until_primary()
            await succeeds(old, cluster, "-c", COORDCTL, "backup", "save", backup)
        before = json.loads(await coordctl(cluster, "group", "show", "shards", "-o", "json"))
        before["group"]["spec"].setdefault("by_progress", False)  # Older nodes send no false one.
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


@pytest.mark.parametrize("release", release_cases(RELEASES))
async def test_two_of_three_nodes_serve_after_a_full_stop(tmp_path, release):
    backup, old = str(tmp_path / "survivor.backup"), release.installed
    cluster = LocalCluster(tmp_path / "c", settings=SETTINGS, places=[run_from(old)] * 3)
    async with asyncio.timeout(150), cluster:
        await reaches_level(cluster, release.level_in_state)
        await succeeds(old, cluster, "-c", COORDCTL, "group", "create", "shards", "--slots", "7")
        primary = await python(old, cluster, "-c", OLD_SERVICE)
        try:
            old_term = int((await primary.stdout.readline()).removeprefix(b"promoted "))
            await succeeds(old, cluster, "-c", COORDCTL, "pause", "shards", "--reason", "holidays")
            await coordctl(cluster, "group", "show", "shards", "-e", cluster.nodes["n3"].api)
        finally:
            primary.kill()
            await primary.wait()
        for name, node in cluster.nodes.items():
            await cluster.kill(name)
            node.place = Place()

        await coordctl(cluster, "backup", "save", backup, f"--data-dir={cluster.folder}/data/n3")
        assert "payments, shards" in await coordctl(cluster, "backup", "inspect", backup)
        await cluster.start("n1")
        await cluster.start("n2")
        async with coord.Member("payments", "new", endpoints=cluster.endpoints) as member:
            assert (await member.until_primary()).term == old_term + 1
            assert await feature_level(cluster) == MIN_LEVEL
            shown = json.loads(await coordctl(cluster, "group", "show", "shards", "-o", "json"))
            assert (len(shown["group"]["slots"]), shown["group"]["pause"]["reason"]) == (
                7,
                "holidays",
            )
            await cluster.start("n3")
            await coordctl(cluster, "verify", "--wait", "30s")
            assert member.term() == old_term + 1
