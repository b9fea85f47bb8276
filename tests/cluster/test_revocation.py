"""A reload ends the open streams of a revoked credential, and no others."""

import asyncio
import signal
import ssl

import aiohttp
import grpc
import pytest

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.config import load
from coord.config.access import token_digest
from tests.support.directories import edit
from tools.harness.secure_cluster import SecureCluster

pytestmark = pytest.mark.slow


async def test_a_reload_ends_the_streams_of_a_replaced_token(tmp_path):
    async with SecureCluster(tmp_path, "", pages="token") as cluster:
        node = load(tmp_path / "cluster.toml").node("n1")
        headers = {
            role: [("authorization", f"Bearer {one}")] for role, one in cluster.tokens.items()
        }
        credentials = grpc.ssl_channel_credentials(cluster.ca.read_bytes())
        tls = ssl.create_default_context(cafile=cluster.ca)
        async with (
            asyncio.timeout(40),
            grpc.aio.secure_channel(node.api, credentials) as channel,
            aiohttp.ClientSession(headers=headers["viewer"]) as browser,
            browser.get(f"https://{node.http}/events", ssl=tls, raise_for_status=True) as events,
        ):
            watch, request = (
                discovery_pb2_grpc.DiscoveryServiceStub(channel).Watch,
                discovery_pb2.WatchRequest(),
            )
            revoked, kept = (watch(request, metadata=headers[role]) for role in ("viewer", "admin"))
            await asyncio.gather(revoked.read(), kept.read())
            edit(tmp_path / "cluster.toml", token_digest(cluster.tokens["viewer"]), "0" * 64)
            cluster.nodes["n1"].process.send_signal(signal.SIGHUP)
            with pytest.raises(grpc.aio.AioRpcError, match="access rules"):
                await read_to_end(revoked)
            await events.read()
            assert not kept.done()


async def read_to_end(stream):
    while await stream.read():
        pass
