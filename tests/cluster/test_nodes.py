"""Real node processes: crashes, quorum loss, a duplicate process and invalid peer traffic."""

import asyncio
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Unavailable

pytestmark = pytest.mark.slow

TIMEOUT_S = 30


async def test_killing_every_node_at_once_preserves_terms(tmp_path: Path) -> None:
    async with LocalCluster(tmp_path) as cluster:
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as member:
            before = (await member.until_primary()).term
        await asyncio.gather(*(cluster.kill(name) for name in cluster.nodes))
        for name in cluster.nodes:
            await cluster.start(name)
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as member:
            assert (await member.until_primary()).term > before


async def test_a_node_without_a_majority_rejects_primary_lookups(tmp_path: Path) -> None:
    async with (
        LocalCluster(tmp_path) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        await member.until_primary()
        await asyncio.gather(cluster.kill("n2"), cluster.kill("n3"))
        minority = [cluster.nodes["n1"].api]
        async with coord.Client(minority, timeout_ms=1000) as client:
            with pytest.raises(Unavailable):
                await client.primary("payments")


async def test_a_second_process_for_the_same_node_exits_with_an_error(tmp_path: Path) -> None:
    async with LocalCluster(tmp_path) as cluster:
        log = tmp_path / "second.log"
        second = await spawn(
            *(sys.executable, "-m", "coord.daemon.main"),
            *("--config", str(cluster.config), "--node", "n1"),
            log=log,
        )
        async with asyncio.timeout(TIMEOUT_S):
            assert await second.wait() != 0
        assert "in use" in log.read_text()
        await cluster.ready()


async def test_garbage_on_the_peer_port_only_closes_that_connection(tmp_path: Path) -> None:
    huge_length = b"\xff" * 5000
    browser = b"GET / HTTP/1.1\r\nHost: n1\r\n\r\n"
    pickle = b"\x80\x04cposix\nsystem\n(X\x02\x00\x00\x00idtR."
    async with LocalCluster(tmp_path) as cluster:
        leader = await cluster.leader()
        host, port = cluster.nodes[leader].peer.split(":")
        for garbage in (huge_length, browser, pickle):
            reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(garbage)
            async with asyncio.timeout(TIMEOUT_S):
                with suppress(ConnectionError):
                    while await reader.read(1000):
                        pass
            writer.close()
        assert await cluster.ready() == leader
