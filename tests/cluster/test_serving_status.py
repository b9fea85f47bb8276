"""Routing, conditions, alerts and drills follow whether a primary serves, on a real cluster."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

import coord
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import firing_alerts, get, until_page_has
from tools.polling import eventually

pytestmark = pytest.mark.slow


@asynccontextmanager
async def gated_member(cluster, name, gate):
    """A member that serves a term only once `gate` is set."""

    async def on_promote(grant):
        await gate.wait()

    async def work(grant):
        await asyncio.Event().wait()

    options = {"endpoints": cluster.endpoints, "address": f"{name}:80", "on_promote": on_promote}
    async with coord.Member("g", name, **options) as member:
        running = asyncio.create_task(member.run_while_primary(work))
        try:
            yield member
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def group_of(node):
    return json.loads((await get(node, "/v1/groups/g"))[1])["group"]


async def until_state(node, state):
    async def reached():
        group = await group_of(node)
        return group["slots"][0]["state"] == state and group

    return await eventually(reached)


@pytest.mark.needs("promtool")
async def test_a_primary_gets_callers_and_is_ok_only_while_it_serves(tmp_path):
    settings, gate = '[[group]]\nname = "g"\nlease = "30s"\n', asyncio.Event()
    async with (
        LocalCluster(tmp_path, nodes=1, settings=settings) as cluster,
        gated_member(cluster, "a", gate) as member,
    ):
        [node] = cluster.running

        async def assert_no_primary(state, summary):
            group = await until_state(node, state)
            assert (group["condition"], group["summary"]) == ("no_primary", summary)
            assert group["warnings"][0] == summary
            for path in ("/primary/g", "/primary/g/a", "/primary/g/a?slot=0", "/standby/g/a"):
                assert (await get(node, path))[0] == 503, path
            assert "CoordGroupWithoutPrimary" in await firing_alerts(cluster)
            assert (await invoke_coordctl(cluster, "role g")).exit_code == 7
            for command, text in (
                ("status", "0 of 1 group with a primary"),
                ("member list g", f"primary ({state})"),
                ("group show g", f"but {state}"),
                ("explain g", f"It is {state}"),
            ):
                assert text in " ".join((await invoke_coordctl(cluster, command)).stdout.split())

        await assert_no_primary("starting", "a is starting: it does not serve yet")
        gate.set()
        await until_state(node, "serving")
        assert await get(node, "/primary/g") == (200, "a:80\n")
        assert "CoordGroupWithoutPrimary" not in await firing_alerts(cluster)

        member.report("failed", "the disk is full")
        await assert_no_primary("failing", "a is failing: the disk is full")
        member.report("healthy")
        await until_page_has(node, "/primary/g/a", "a is primary of g")


async def test_a_switchover_is_a_warning_and_a_drill_is_timed_until_the_successor_serves(tmp_path):
    ready, gate = asyncio.Event(), asyncio.Event()
    ready.set()
    async with (
        LocalCluster(tmp_path, nodes=1, settings='[[group]]\nname = "g"\n') as cluster,
        gated_member(cluster, "a", ready),
    ):
        [node] = cluster.running
        await until_state(node, "serving")
        async with gated_member(cluster, "b", gate):
            await until_page_has(node, "/standby/g/b", "b is standby")
            running = asyncio.create_task(invoke_coordctl(cluster, "drill run g -o json"))
            assert (await until_state(node, "starting"))["condition"] == "warning"
            await asyncio.sleep(0.5)  # The start takes this long.
            gate.set()
            drill = json.loads((await running).stdout)["drill"]
            assert drill["passed"], drill["detail"]
            assert float(drill["delay"].removesuffix("s")) >= 0.5


async def test_a_drill_fails_if_the_successor_does_not_serve(tmp_path):
    settings = '[[group]]\nname = "g"\nlease = "3s"\nserve_timeout = "2s"\n'
    ready, never = asyncio.Event(), asyncio.Event()
    ready.set()
    async with (
        LocalCluster(tmp_path, nodes=1, settings=settings) as cluster,
        gated_member(cluster, "a", ready),
    ):
        [node] = cluster.running
        await until_state(node, "serving")
        async with gated_member(cluster, "b", never):
            await until_page_has(node, "/standby/g/b", "b is standby")
            result = await invoke_coordctl(cluster, "drill run g -o json")
            drill = json.loads(result.stdout)["drill"]
            assert (result.exit_code, drill["passed"]) == (1, False)
            assert "b did not begin to serve" in drill["detail"]
            assert drill["detail"].endswith("a is primary again")
            assert float(drill["delay"].removesuffix("s")) >= 2
            assert "b lost its slot before it served" in str((await group_of(node))["warnings"])
            assert " never " in (await invoke_coordctl(cluster, "history g")).stdout


async def test_with_serve_timeout_a_hung_on_promote_loses_the_slot(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.client.member.serving.PRESUMED_MS", 10)
    settings = '[[group]]\nname = "g"\nlease = "30s"\nserve_timeout = "1s"\n'
    async with (
        LocalCluster(tmp_path, nodes=1, settings=settings) as cluster,
        coord.Member(
            "g", "a", endpoints=cluster.endpoints, on_promote=lambda _: asyncio.Event().wait()
        ) as hung,
    ):
        await hung.until_primary()
        async with coord.Member("g", "b", endpoints=cluster.endpoints) as standby:
            await eventually(standby.is_primary)
            assert not hung.is_primary()


async def test_a_group_is_not_ok_while_its_primary_is_only_presumed_to_serve(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.client.member.serving.PRESUMED_MS", 10)
    ready, gate = asyncio.Event(), asyncio.Event()
    ready.set()
    async with (
        LocalCluster(tmp_path, nodes=1, settings='[[group]]\nname = "g"\n') as cluster,
        coord.Member("g", "a", endpoints=cluster.endpoints, on_promote=lambda _: gate.wait()),
    ):
        [node] = cluster.running
        await until_state(node, "serving")

        async def is_shown(condition, summary):
            group = await group_of(node)
            return group["condition"] == condition and group["summary"].startswith(summary)

        async with gated_member(cluster, "b", ready):
            await eventually(lambda: is_shown("warning", "a: presumed to serve"))
            gate.set()
            await eventually(lambda: is_shown("ok", "ok"))
