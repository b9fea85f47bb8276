"""A router with the nodes of an earlier release, which know nothing of routers."""

from contextlib import AsyncExitStack

import pytest

from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import run_from
from tests.support.router import RouterProcess, join, post, until_answers

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


async def test_a_router_follows_old_nodes_without_registering(tmp_path, previous_release):
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, places=[run_from(previous_release)])
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(cluster)
        router = await stack.enter_async_context(RouterProcess(cluster, cluster.spare_ports[0]))
        await join(stack, cluster, "a")
        await router.until_logged("not registered")
        assert await post(router.port) == "a"
        await join(stack, cluster, "b")
        await coordctl(cluster, "switchover", "payments", "--to", "b")
        await until_answers(router.port, "b")
