"""Routers, nodes and agents of different releases."""

from contextlib import AsyncExitStack

import pytest

from coord.daemon.local import LocalCluster, Place
from tests.support.agent.group import AgentGroup
from tests.support.agent.http_members import start_http_agent
from tests.support.cluster.coordctl import coordctl
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import PREVIOUS
from tests.support.router import RouterProcess, calling, until_answers, until_more

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


@pytest.mark.parametrize("old", ["router", "nodes"])
async def test_planned_moves_fail_no_request_beside_the_previous_release(tmp_path, old):
    """The primary moves from an old agent to a new one, and back."""
    previous = PREVIOUS.installed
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
