"""All nodes of a real cluster agree that a standby does not replicate."""

import asyncio
import sys
from dataclasses import replace
from pathlib import Path

import aiohttp
import dns.asyncquery
import dns.message
import pytest

from coord import Member, Replication, ReplicationState, SyncMode
from coord.daemon.local import LocalCluster, _reserve_ports
from tools.polling import eventually

pytestmark = pytest.mark.slow

STREAMING = Replication(
    state=ReplicationState.STREAMING, sync=SyncMode.SYNC, timeline=3, lag=4096, lag_ms=1500
)
BROKEN = replace(STREAMING, state=ReplicationState.DISCONNECTED, detail="cause " * 60 + "remedy")


async def get(node, path):
    async with aiohttp.request("GET", f"http://{node.http}{path}") as response:
        return response.status, await response.text()


async def coordctl(node, *arguments):
    program = Path(sys.executable).with_name("coordctl")
    process = await asyncio.create_subprocess_exec(
        program, "-e", node.api, *arguments, stdout=asyncio.subprocess.PIPE
    )
    return " ".join((await process.communicate())[0].decode().split())


async def test_a_standby_that_does_not_replicate_is_unfit_on_every_node(tmp_path, request):
    reservation, first = _reserve_ports()
    request.addfinalizer(reservation.close)
    cluster = LocalCluster(tmp_path, settings='[[group]]\nname = "g"\nlease = "20s"\n')
    dns_ports = {name: port for port, name in enumerate(cluster.nodes, first + 1)}
    config = cluster.config.read_text()
    for name, port in dns_ports.items():
        config = config.replace(f'name = "{name}"', f'name = "{name}"\ndns = "127.0.0.1:{port}"')
    cluster.config.write_text(config)

    async def all_nodes_agree(*, served):
        query = dns.message.make_query("standby.g.coord.internal", "A")
        for node in cluster.running:
            code, _ = await get(node, "/standby/g/b")
            found = await dns.asyncquery.tcp(query, "127.0.0.1", 30, dns_ports[node.name])
            if found.rcode() or (code == 200, bool(found.answer)) != (served, served):
                return False
        return True

    async with cluster, Member("g", "a", endpoints=cluster.endpoints) as a:
        await a.until_primary()
        async with Member("g", "b", endpoints=cluster.endpoints, address="127.0.0.1:1") as b:
            await eventually(lambda: all_nodes_agree(served=True))  # After its first heartbeat.
            b.report("failed")
            await eventually(lambda: all_nodes_agree(served=False))
            b.report(replication=STREAMING)
            await eventually(lambda: all_nodes_agree(served=True))
            b.report(replication=BROKEN)
            await eventually(lambda: all_nodes_agree(served=False))

            leader = cluster.nodes[await cluster.leader()]
            follower = next(node for node in cluster.running if node is not leader)
            status = await coordctl(follower, "status")
            assert "0 of 1" in status
            assert "g/b 127.0.0.1:1 standby disconnected sync 3 4.0 KiB 1.5 s" in status
            for text in (status, await coordctl(follower, "explain", "g")):
                assert f"b is unfit: it does not replicate (disconnected): {BROKEN.detail}" in text
            _, metrics = await get(follower, "/metrics")
            assert 'coord_standbys_unfit{group="g"} 1.0' in metrics
            _, metrics = await get(cluster.nodes[await cluster.leader()], "/metrics")
            assert 'coord_replication_lag_seconds{group="g",member="b"} 1.5' in metrics

            async def still_unfit():
                for node in cluster.running:
                    assert (await get(node, "/standby/g/b"))[0] == 503
                return electing.done()

            await cluster.kill(leader.name)
            electing = asyncio.create_task(cluster.ready())
            await eventually(still_unfit)
            await eventually(lambda: all_nodes_agree(served=False))

            # Every standby disconnects when its primary dies, so it must still be promotable.
            await a.step_down()
            await eventually(b.is_primary)
