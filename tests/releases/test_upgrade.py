"""A rolling upgrade of real nodes from the previous release to this one."""

import asyncio
import re
from pathlib import Path

import pytest

import coord
from coord.core.levels import FEATURE_LEVEL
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
from tests.support.releases.recordings import Release, releases_below

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


async def test_an_upgrade_disturbs_no_primary_and_old_clients_work_after_it(
    tmp_path: Path, release: Release, previous_release: Path
) -> None:
    cluster = LocalCluster(tmp_path / "cluster")
    for node in cluster.nodes.values():
        node.place = run_from(previous_release)
    async with cluster:
        await upgrade_under_a_primary(cluster, release)
        await switch_over_with_old_clients(cluster, previous_release)


async def upgrade_under_a_primary(cluster: LocalCluster, release: Release) -> None:
    demoted: list[coord.Grant] = []
    member = coord.Member("payments", "a", endpoints=cluster.endpoints, on_demote=demoted.append)
    async with member as a:
        term = (await a.until_primary()).term
        await reaches_level(cluster, release.level_in_state)
        for name in cluster.nodes:
            assert await feature_level(cluster) == release.level_in_state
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


@releases_below(3)
async def test_a_new_feature_waits_for_old_nodes_and_then_excludes_them(
    tmp_path: Path, release: Release
) -> None:
    previous_release = release.unpack(tmp_path / "previous")
    level = previous_release / "coord/core/nodes.py"
    text = level.read_text()
    level.write_text(text.replace("\nFEATURE_LEVEL = 2\n", "\nFEATURE_LEVEL = 1\n"))
    assert level.read_text() != text
    new = ("n9", "--peer", "127.0.0.1:1", "--api", "127.0.0.1:2", "--http", "127.0.0.1:3")
    add = ("node", "add", *new, "--observer")

    cluster = LocalCluster(tmp_path / "cluster")
    cluster.nodes["n3"].place = run_from(previous_release)
    async with cluster:
        output = await coordctl(cluster, *add, fails=True)
        # The wording is that of the leader's release.
        assert re.search("n3 cannot (apply membership changes|follow such a change)", output)

        await restart_node(cluster, "n3", Place())
        await coordctl(cluster, *add)

        await cluster.stop("n3")
        cluster.nodes["n3"].place = run_from(previous_release)
        await cluster.start("n3")
        refused = "knows 1: upgrade"  # From a peer or from its own log, whichever is first.
        async with asyncio.timeout(TIMEOUT_S):
            while refused not in (cluster.folder / "n3.log").read_text():  # noqa: ASYNC110
                await asyncio.sleep(0.05)
