"""A cluster whose majority is lost begins anew from its backup, with real nodes."""

import asyncio
import sys
from pathlib import Path

import pytest

import coord
from coord.core.ids import TERM_COUNTER_BITS
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable

SETTINGS = """
[timing]
lease_default = "1s"
lease_max = "2s"
[[group]]
name = "payments"
"""
TIMEOUT_S = 60
LEASE_MAX_S = 2


async def coordctl(folder: Path, *words: str) -> str:
    """What it printed. It must succeed."""
    log = folder / "coordctl.log"
    program = await spawn(
        *(sys.executable, "-c", "from coord.cli.main import main; main()", *words),
        log=log,
        pipe=True,
    )
    async with asyncio.timeout(TIMEOUT_S):
        told, _ = await program.communicate()
    assert program.returncode == 0, log.read_text()
    return told.decode()


def logs(folder: Path) -> str:
    return "".join(log.read_text() for log in folder.glob("n?.log"))


def as_new_cluster(cluster: LocalCluster, epoch: int) -> None:
    """Gives the nodes another id and another folder."""
    text = cluster.config.read_text()
    text = text.replace('name = "local"', f'name = "local"\nid = "local-{epoch}"', 1)
    cluster.config.write_text(text.replace('/data"', f'/data-{epoch}"'))


async def test_a_member_that_outlives_its_cluster_goes_on_with_a_higher_term(
    tmp_path: Path,
) -> None:
    saved = str(tmp_path / "last.backup")
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:
        at = ("-e", ",".join(cluster.endpoints))
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as member:
            old = await member.until_primary()
            await coordctl(tmp_path, "backup", "save", saved, *at)
            await asyncio.gather(*(cluster.kill(name) for name in cluster.nodes))

            as_new_cluster(cluster, 1)
            restore = ("backup", "restore", saved, "--config", str(cluster.config), "--yes")
            await coordctl(tmp_path, *restore)
            for name in cluster.nodes:
                await cluster.start(name)
            begun_s = asyncio.get_running_loop().time()
            # The next leader waits anew.
            await cluster.kill(await cluster.leader())
            async with asyncio.timeout(TIMEOUT_S):
                while (member.term() or 0) <= old.term:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            assert asyncio.get_running_loop().time() - begun_s > LEASE_MAX_S
            assert (member.term() or 0) >> TERM_COUNTER_BITS > old.term >> TERM_COUNTER_BITS
        assert "restored" in await coordctl(tmp_path, "history", "payments", *at)


async def test_nodes_that_begin_unlike_each_other_never_take_part(tmp_path: Path) -> None:
    saved = str(tmp_path / "last.backup")
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:
        await coordctl(tmp_path, "backup", "save", saved, "-e", ",".join(cluster.endpoints))
        for name in cluster.nodes:
            await cluster.kill(name)
        as_new_cluster(cluster, 1)
        only_one = ("--config", str(cluster.config), "--yes", "--node", "n1")
        await coordctl(tmp_path, "backup", "restore", saved, *only_one)
        for name in cluster.nodes:
            await cluster.start(name)
        async with asyncio.timeout(TIMEOUT_S):
            while "its initial state differs" not in logs(tmp_path):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        with pytest.raises(Unavailable):
            await cluster.ready(timeout_s=1)
