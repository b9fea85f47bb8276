"""Real nodes whose data is rolled back, copied, or taken away while they run."""

import asyncio
import shutil
import ssl

import aiohttp
import grpc
import pytest

import coord
from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.daemon.local import LocalCluster
from coord.errors import LockTimeout
from coord.wire.identity import RECEIPT_KEY
from tests.support.cluster.coordctl import invoke_coordctl
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

SETTINGS = """
[timing]
lease_default = "30s"
lease_max = "5m"
[[group]]
name = "payments"
[[group]]
name = "job"
"""


async def restart(cluster, copy_from, copy_to):
    await asyncio.gather(*map(cluster.kill, cluster.nodes))
    shutil.rmtree(cluster.folder / copy_to, ignore_errors=True)
    shutil.copytree(cluster.folder / copy_from, cluster.folder / copy_to)
    await asyncio.gather(*map(cluster.start, cluster.nodes))
    await cluster.ready()


async def lock_term(cluster, timeout_ms=60_000):
    async with coord.lock("job", endpoints=cluster.endpoints, timeout_ms=timeout_ms) as grant:
        return grant.term


async def run(cluster, command):
    result = await invoke_coordctl(cluster, command)
    return result.exit_code, " ".join(result.output.split())


async def noticed(cluster):
    status = await cluster.status("n1")
    return status and "rolled back" in str(status.violations)


async def test_clients_reveal_each_rollback_and_terms_continue_above_the_lost_ones(tmp_path):
    state_file = tmp_path / "member.json"
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster:

        def member():
            return coord.Member("payments", "a", endpoints=cluster.endpoints, state_file=state_file)

        async with member():
            await eventually(lambda: "receipt" in state_file.read_text(), ignoring=(OSError,))
        first = await lock_term(cluster)
        await restart(cluster, "data", "copy")
        assert await lock_term(cluster) == first + 1  # A restart is no rollback.

        async with member() as running:
            await eventually(running.is_primary)
            lost = await lock_term(cluster)
            await restart(cluster, "copy", "data")
            await eventually(lambda: noticed(cluster))
            with pytest.raises(LockTimeout, match="rolled back"):
                await lock_term(cluster, timeout_ms=0)
            assert "rolled back" in (await run(cluster, "explain job"))[1]
            assert (await run(cluster, "verify"))[0] == 1
            assert (await run(cluster, "backup end-wait --yes"))[0] == 0
            await eventually(lambda: (running.term() or 0) > lost)
            lost = await lock_term(cluster)

        await restart(cluster, "copy", "data")
        async with member() as restarted:
            await eventually(lambda: noticed(cluster))
            await run(cluster, "backup end-wait --yes")
            assert await eventually(restarted.term) > lost
        code, output = await run(cluster, "verify --wait 1m")
        assert (code, "rolled back" in output) == (0, True)
        assert "rolled back" in (await run(cluster, "status"))[1]


async def show(cluster, role, receipt=b""):
    """Calls n1 with this receipt, and returns the one in its answer."""
    metadata = [("authorization", f"Bearer {cluster.tokens[role]}"), (RECEIPT_KEY, receipt)]
    credentials = grpc.ssl_channel_credentials(cluster.ca.read_bytes())
    async with grpc.aio.secure_channel(cluster.endpoints[0], credentials) as channel:
        call = discovery_pb2_grpc.DiscoveryServiceStub(channel).ListNodes
        return (await call(discovery_pb2.ListNodesRequest(), metadata=metadata)).header.receipt


async def only_warns(cluster, role, receipt):
    async def warned():
        status = await cluster.status("n2")
        return status and any(f"client '{role}' at" in one for one in status.warnings)

    await show(cluster, role, receipt)
    await eventually(warned)
    assert not await noticed(cluster)
    await eventually(lambda: "test copy" in (cluster.folder / "n1.log").read_text())
    url, tls = (
        f"https://{cluster.nodes['n1'].http}/metrics",
        ssl.create_default_context(cafile=cluster.ca),
    )
    async with aiohttp.ClientSession() as client, client.get(url, ssl=tls) as reply:
        assert "coord_unknown_changes_total 1" in await reply.text()


async def test_a_copy_elsewhere_and_a_viewer_cause_only_warnings(tmp_path):
    async def change(cluster):
        access = {"tls": coord.Tls(ca=cluster.ca), "token": cluster.tokens["member"]}
        async with coord.lock("job", endpoints=cluster.endpoints[:1], timeout_ms=60_000, **access):
            return await eventually(lambda: show(cluster, "member"))

    async with SecureCluster(tmp_path / "real", SETTINGS) as real:
        await change(real)
        await restart(real, "data", "../copy/data")
        async with SecureCluster(tmp_path / "copy", SETTINGS) as copy:
            await only_warns(real, "member", await change(copy))
            # For the copy, this is a rollback onto new addresses.
            await only_warns(copy, "viewer", lost := await change(real))
            await show(copy, "member", lost)
            await eventually(lambda: noticed(copy))
            assert "client 'member' at" in (await eventually(lambda: copy.status("n1"))).rollback


async def test_a_node_stops_instead_of_writing_to_a_deleted_journal(tmp_path):
    async with LocalCluster(tmp_path, nodes=1) as cluster:
        for file in tmp_path.glob("data/n1/journal-*"):
            file.unlink()
        assert (await run(cluster, "--timeout 1s group create lost"))[0] != 0
        await eventually(lambda: not cluster.running)
        assert "was deleted or moved" in " ".join((tmp_path / "n1.log").read_text().split())
