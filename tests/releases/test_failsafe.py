"""Failsafe mode beside the SDK and nodes of releases that lack it."""

import asyncio

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.daemon.local import LocalCluster, Place
from tests.support.cluster.failsafe import admin, group, read_group, set_limit
from tests.support.releases.installations import OLD_SERVICE, python, restart_node, run_from
from tests.support.releases.recordings import releases_below
from tools.polling import eventually

pytestmark = pytest.mark.slow


@releases_below(5)
async def test_a_member_with_the_old_sdk_is_not_eligible(tmp_path, previous_release):
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, settings=group(lease="3s"))
    async with asyncio.timeout(100), cluster:
        old = await python(previous_release, cluster, "-c", OLD_SERVICE)
        try:
            await eventually(lambda: read_group(cluster))
            async with coord.Client(cluster.endpoints) as client:
                await eventually(lambda: client.members("payments"))
            request = admin_pb2.FailoverRequest(group="payments", to="old", now=True)
            with pytest.raises(grpc.aio.AioRpcError, match="has not registered for failsafe"):
                await admin(cluster, "Failover", request)
            assert (await read_group(cluster)).slots[0].term == 0
            await set_limit(cluster, 0)
            assert await old.stdout.readline() == b"promoted 1\n"
        finally:
            old.kill()
            await old.wait()


@releases_below(5)
async def test_the_mode_waits_until_the_last_node_is_upgraded(tmp_path, previous_release):
    cluster = LocalCluster(tmp_path / "cluster")
    # The old node gets a file of its own, because it would refuse the key.
    old_config = cluster.config.with_name("old.toml")
    old_config.write_text(cluster.config.read_text())
    cluster.config.write_text(cluster.config.read_text() + group("orders"))
    cluster.nodes["n3"].place = run_from(previous_release)
    try:
        await cluster.start("n1")
        await cluster.start("n2")
        new_config, cluster.config = cluster.config, old_config
        await cluster.start("n3")
        cluster.config = new_config
        await cluster.ready()
        await eventually(lambda: read_group(cluster))
        with pytest.raises(grpc.aio.AioRpcError, match="feature level 5"):
            await set_limit(cluster, 60)
        assert await read_group(cluster, "orders") is None
        await restart_node(cluster, "n3", Place())
        assert (await eventually(lambda: read_group(cluster, "orders"))).failsafe is not None
        await set_limit(cluster, 60)
    finally:
        await cluster.close()
