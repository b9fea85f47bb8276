"""Adds, removes and replaces real nodes while a primary keeps its term."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import coord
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
            await cluster.coordctl("node", "transfer-leader", "n1")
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
