"""Routers, nodes and agents of different releases."""

import os
import shutil
import subprocess
from contextlib import AsyncExitStack

import pytest

from coord.core.levels import SERVING_LEVEL
from coord.daemon.local import LocalCluster, Place
from tests.support.agent.group import AgentGroup
from tests.support.agent.http_members import start_http_agent
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import RELEASES, releases_below
from tests.support.router import RouterProcess, calling, join, post, until_answers, until_more
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


@releases_below(SERVING_LEVEL)
async def test_a_router_follows_old_nodes_without_registering(tmp_path, previous_release):
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, places=[run_from(previous_release)])
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(cluster)
        router = await stack.enter_async_context(RouterProcess(cluster, cluster.spare_ports[0]))
        a = await join(stack, cluster, "a")
        await eventually(lambda: a.serving)
        await router.until_logged("not registered")
        assert await post(router.port) == "a"
        await join(stack, cluster, "b")
        await coordctl(cluster, "switchover", "payments", "--to", "b")
        await until_answers(router.port, "b")


def has_haproxy_2():
    program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
    return b"version 2." in subprocess.check_output([program, "-v"])


@pytest.mark.parametrize("old", ["router", "nodes"])
@pytest.mark.parametrize(
    "release", [one for one in RELEASES if one.level >= SERVING_LEVEL], ids=lambda one: one.commit
)
async def test_planned_moves_fail_no_request_beside_an_earlier_release(tmp_path, release, old):
    """The primary moves from an old agent to a new one, and back."""
    if old == "router" and release.commit == "546d071" and not has_haproxy_2():
        pytest.skip("with HAProxy 3, a router of 0.2.0 never releases the requests that it holds")
    previous = release.installed
    settings = '[[group]]\nname = "payments"\nlease = "20s"\n'
    places = [run_from(previous) if old == "nodes" else Place()]
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, settings=settings, places=places)
    router = RouterProcess(cluster, cluster.spare_ports[0])
    if old == "router":
        router.prelude = (
            f"import os; os.chdir({str(previous)!r}); import coord\n"
            "assert coord.__file__.startswith(os.getcwd())"
        )
    agents = AgentGroup(tmp_path, cluster.endpoints, "payments")
    async with cluster, router, AsyncExitStack() as stack:
        stack.push_async_callback(agents.close)
        await start_http_agent(agents, "a", cluster.spare_ports[1], run_from(previous))
        await router.until_logged("registered as")
        await until_answers(router.port, "a")
        b = await start_http_agent(agents, "b", cluster.spare_ports[2])
        await b.until(role="standby")
        async with calling(router.port) as outcomes:
            await coordctl(cluster, "switchover", "payments")
            await until_more(outcomes, "b")
            b.process.terminate()
            await until_more(outcomes, "a")
        assert set(outcomes.values()) == set("ab")
        assert "did not drain" not in await coordctl(cluster, "history", "payments", "-o", "json")
