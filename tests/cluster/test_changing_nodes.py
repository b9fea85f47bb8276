"""Adds, removes and replaces real nodes while a primary keeps its term."""

import asyncio
import re
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import coord
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import until_page_has
from tests.support.cluster.resizable import ResizableCluster

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


async def test_membership_changes_do_not_disturb_a_primary(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(ResizableCluster(tmp_path))
        endpoints = [api for _, api, _ in cluster.addresses.values()]
        demoted: list[coord.Grant] = []
        member = await stack.enter_async_context(
            coord.Member("payments", "a", endpoints=endpoints, on_demote=demoted.append)
        )
        term = (await member.until_primary()).term

        await cluster.add("n4")
        await cluster.add("n5")
        await cluster.until_voting("n1", "n2", "n3", "n4", "n5")

        if await cluster.leader() != "n1":
            await cluster.make_leader("n1")
        await cluster.coordctl("node", "remove", "n1")
        await cluster.until_voting("n2", "n3", "n4", "n5")
        removed = cluster.nodes["n1"].process
        assert removed is not None
        async with asyncio.timeout(TIMEOUT_S):
            assert await removed.wait() != 0
        assert "removed from the cluster" in (tmp_path / "n1.log").read_text()

        await cluster.kill("n2")
        shutil.rmtree(tmp_path / "data" / "n2")
        await cluster.coordctl("node", "replace", "n2")
        await cluster.join("n2")
        await cluster.until_voting("n2", "n3", "n4", "n5")

        assert member.term() == term
        assert not demoted


async def test_status_says_why_a_node_takes_no_part_only_if_that_is_known(tmp_path):
    async def until_shown(cause):
        for name in ("n1", "n2"):
            series = f'coord_node_unreachable_cause{{cause="{cause}",node="n3"}} 1'
            await until_page_has(cluster.nodes[name], "/metrics", series)

    async with ResizableCluster(tmp_path) as cluster:
        n1, _, n3 = cluster.nodes.values()
        await cluster.stop("n3")
        await until_shown("stopped")

        shutil.rmtree(tmp_path / "data" / "n3")
        await cluster.start("n3")
        await until_shown("refused")
        await until_page_has(n3, "/v1/status", "node n1 refuses n3")
        for command in ("status", "node list"):
            text = (await invoke_coordctl(cluster, f"{command} --timeout 30s")).stdout
            assert re.search(r"^n3 +refused", text, re.M)
            assert "coordctl node replace n3" in " ".join(text.split())

        await cluster.kill("n3")
        await cluster.coordctl("node", "replace", "n3")
        await until_shown("added")
        await cluster.start("n3")
        await cluster.until_voting("n1", "n2", "n3")

        await cluster.kill("n3")
        await until_page_has(n1, "/v1/status", "node n3 has not reported for")
