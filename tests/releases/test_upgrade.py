"""A rolling upgrade of real nodes from the previous release to this one."""

import asyncio
from pathlib import Path

import pytest

import coord
from coord.core.levels import FEATURE_LEVEL, MIN_LEVEL
from coord.daemon.local import LocalCluster, Place
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import (
    COORDCTL,
    OLD_SERVICE,
    feature_level,
    python,
    reaches_level,
    restart_node,
    run_from,
    succeeds,
)
from tests.support.releases.recordings import PREVIOUS, RELEASES
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def test_an_upgrade_disturbs_no_primary_and_old_clients_work_after_it(
    tmp_path: Path, previous_release: Path
) -> None:
    cluster = LocalCluster(tmp_path / "cluster")
    for node in cluster.nodes.values():
        node.place = run_from(previous_release)
    async with cluster:
        await upgrade_under_a_primary(cluster)
        await switch_over_with_old_clients(cluster, previous_release)


async def upgrade_under_a_primary(cluster: LocalCluster) -> None:
    demoted: list[coord.Grant] = []
    member = coord.Member("payments", "a", endpoints=cluster.endpoints, on_demote=demoted.append)
    async with member as a:
        term = (await a.until_primary()).term
        await reaches_level(cluster, PREVIOUS.level)
        for name in cluster.nodes:
            assert await feature_level(cluster) == PREVIOUS.level
            await restart_node(cluster, name, Place())
            # Old and new nodes apply the same commands and reach the same state.
            await coordctl(cluster, "group", "create", f"since-{name}")
            await coordctl(cluster, "verify", "--wait", "30s")
        await reaches_level(cluster, FEATURE_LEVEL)
        assert (a.term(), demoted) == (term, [])
        async with coord.Member("payments", "b", endpoints=cluster.endpoints):
            await coordctl(cluster, "switchover", "payments", "--to", "b")
            assert not a.is_primary()


async def switch_over_with_old_clients(cluster: LocalCluster, installation: Path) -> None:
    old = await python(installation, cluster, "-c", OLD_SERVICE)
    try:
        async with asyncio.timeout(100):
            term = int((await old.stdout.readline()).removeprefix(b"promoted "))
            async with coord.Member("payments", "new", endpoints=cluster.endpoints) as new:
                await succeeds(installation, cluster, "-c", COORDCTL, "switchover", "payments")
                assert await old.stdout.readline() == b"demoted %d\n" % term
                assert (await new.until_primary()).term == term + 1
                await succeeds(installation, cluster, "-c", COORDCTL, "status")
            assert await old.stdout.readline() == b"promoted %d\n" % (term + 2)
    finally:
        old.kill()
        await old.wait()


def test_the_minimum_level_is_that_of_the_previous_release() -> None:
    assert PREVIOUS.level == MIN_LEVEL


async def test_a_node_refuses_older_peers_and_keeps_running(tmp_path: Path) -> None:
    *_, older = (one for one in RELEASES if one.level < MIN_LEVEL)
    cluster = LocalCluster(tmp_path / "cluster", places=[run_from(older.installed)] * 3)
    async with cluster:
        await reaches_level(cluster, older.level)
        await cluster.stop("n1")
        cluster.nodes["n1"].place = Place()
        await cluster.start("n1")
        for name in cluster.nodes:
            log = cluster.folder / f"{name}.log"
            await eventually(lambda log=log: "0.7.0 first, or stop all nodes" in log.read_text())
        await coordctl(cluster, "group", "create", "shards", "-e", cluster.nodes["n2"].api)

        await cluster.stop("n2")
        cluster.nodes["n2"].place = Place()
        await cluster.start("n2")
        async with coord.Member("shards", "a", endpoints=cluster.endpoints[:2]) as member:
            await member.until_primary()
        assert await feature_level(cluster) == MIN_LEVEL
        assert [node.process.returncode for node in cluster.nodes.values()] == [None] * 3
