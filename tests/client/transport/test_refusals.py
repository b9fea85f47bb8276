"""While access rules change, some nodes refuse a caller that others accept."""

import asyncio
from contextlib import aclosing

import grpc
import pytest

from coord import Client, Member
from coord.client.transport.endpoints import Endpoints
from coord.errors import PermissionDenied, Unauthenticated
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def endpoints_in_order(monkeypatch):
    append = Endpoints._append_shuffled
    monkeypatch.setattr(
        Endpoints, "_append_shuffled", lambda self, names: [append(self, [one]) for one in names]
    )


def refusing(count, kind):
    async def refuse(request, context):
        await context.abort(grpc.StatusCode[kind.code], "not known here")

    cluster = FakeCluster()
    for node in cluster.nodes[:count]:
        node.Session = node.GetPrimary = node.Watch = refuse
    return cluster


async def read(cluster):
    async with Client(cluster.endpoints, timeout_ms=2000 * TIMEOUT_S) as client:
        return await client.primary("payments") is None


async def watch(cluster):
    async with Client(cluster.endpoints) as client, aclosing(client.watch("payments")) as changes:
        return (await anext(changes)).group == "payments"


async def join(cluster):
    options = {"endpoints": cluster.endpoints, "open_timeout_ms": 2000 * TIMEOUT_S}
    async with Member("payments", "a", **options):
        return len(cluster.sessions) == 1


@pytest.mark.parametrize("kind", [Unauthenticated, PermissionDenied])
@pytest.mark.parametrize("use", [read, watch, join])
async def test_one_node_that_accepts_is_enough(use, kind):
    async with refusing(2, kind) as cluster, asyncio.timeout(TIMEOUT_S):
        assert await use(cluster)


@pytest.mark.parametrize("stopped", [0, 1])
@pytest.mark.parametrize("use", [read, watch, join])
async def test_a_refusal_by_all_running_nodes_is_raised_before_the_timeout(use, stopped):
    async with refusing(3, Unauthenticated) as cluster, asyncio.timeout(TIMEOUT_S):
        for node in cluster.nodes[:stopped]:
            await node.stop()
        with pytest.raises(Unauthenticated):
            await use(cluster)
