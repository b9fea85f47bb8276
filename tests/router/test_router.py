"""Routers as real processes, with real nodes, members and HAProxy."""

import asyncio
import os
import signal
import sys
from contextlib import AsyncExitStack, suppress

import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.client.transport.directory import NodeDirectory
from coord.daemon.local import LocalCluster, spawn
from coord.router.nodes import Nodes
from tests.support.cluster.coordctl import coordctl
from tests.support.cluster.failsafe import admin, group, until_ready
from tests.support.directories import edit
from tests.support.router import (
    RouterProcess,
    calling,
    children_of,
    has_ended,
    join,
    post,
    until_answers,
    until_more,
)
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


async def switch_to(cluster, name):
    await admin(cluster, "Switchover", admin_pb2.SwitchoverRequest(group="payments", to=name))


async def registered(cluster):
    found = await admin(cluster, "GetGroup", admin_pb2.GetGroupRequest(name="payments"))
    return [router.id for router in found.group.routers]


async def until_registered(cluster, *names):
    async def all_are_listed():
        return await registered(cluster) == list(names)

    await eventually(all_are_listed)


async def test_two_routers_fail_no_request_in_switchovers_and_outages(tmp_path):
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(SecureCluster(tmp_path, group(lease="3s")))
        one, two = [
            await stack.enter_async_context(
                RouterProcess(cluster, port, "--id", name, variables=cluster.variables("member"))
            )
            for name, port in zip(("one", "two"), cluster.spare_ports, strict=False)
        ]
        security = {"tls": coord.Tls(ca=cluster.ca), "token": cluster.tokens["member"]}
        a = await join(stack, cluster, "a", **security)
        await eventually(lambda: a.serving)
        b = await join(stack, cluster, "b", **security)
        await until_registered(cluster, "one", "two")
        await until_ready(cluster, successors=2)
        async with calling(one.port, two.port) as outcomes:
            for name in "baba":
                await switch_to(cluster, name)
                await until_more(outcomes, name)
            await until_ready(cluster, successors=2)
            for name in cluster.nodes:
                await cluster.kill(name)
            await until_more(outcomes, "a")
        assert set(outcomes.values()) == {"a", "b"}
        assert sorted(a.executed + b.executed) == sorted(outcomes)

        # A dead proxy is replaced, and a killed router takes its proxy along.
        [proxy] = children_of(one.process.pid)
        os.kill(proxy, signal.SIGKILL)
        await eventually(lambda: has_ended(proxy))
        assert await post(one.port) == "a"
        [proxy] = children_of(one.process.pid)
        one.process.kill()
        await one.process.wait()  # It holds the listening socket too.
        await eventually(lambda: has_ended(proxy))
        assert await post(one.port) == "refused"

        # In failsafe mode the primary still serves, and the restarted router remembers it.
        await one.start()
        await one.until_logged("listening on")
        assert await post(one.port) == "a"

        for name in cluster.nodes:
            await cluster.start(name)
        await cluster.ready()
        for router in (one, two):
            await eventually(router.reaches_nodes)
        await eventually(lambda: two.is_registered)
        two.process.terminate()
        assert await two.process.wait() == 0
        assert await registered(cluster) == ["one"]


async def test_a_switchover_waits_for_a_long_request_and_holds_nobody_for_it(tmp_path):
    settings = '[[group]]\nname = "payments"\nrelease_timeout = "1m"\nlease = "10s"\n'
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(
            LocalCluster(tmp_path, nodes=1, settings=settings)
        )
        router = await stack.enter_async_context(RouterProcess(cluster, cluster.spare_ports[0]))
        a = await join(stack, cluster, "a")
        await router.until_logged("registered as")
        slow = asyncio.create_task(post(router.port, "/slow"))
        await eventually(lambda: a.executed)
        await join(stack, cluster, "b")
        moving = asyncio.create_task(coordctl(cluster, "switchover", "payments"))
        await router.until_logged("a is draining")
        await asyncio.wait({moving, slow}, timeout=6)  # Longer than the wait for a silent router.
        assert await post(router.port) == "a"
        a.finish.set()
        assert await slow == "a"
        await moving
        assert await post(router.port) == "b"


async def test_a_router_follows_a_move_while_any_one_node_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.router.nodes.SILENCE_S", 3600)
    monkeypatch.setattr("coord.client.discovery.SILENCE_S", 3600)
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(tmp_path))
        endpoints, views = tuple(cluster.endpoints), []
        nodes = Nodes(
            "payments", endpoints, tls=None, token=None, directory=NodeDirectory(endpoints)
        )
        stack.push_async_callback(nodes.close)
        following = asyncio.create_task(nodes.follow(views.append))
        stack.callback(following.cancel)
        await eventually(lambda: len(views) >= 3)  # One from each node.
        leader = await cluster.leader()
        hung = next(node for node in cluster.nodes.values() if node.name != leader)
        hung.process.send_signal(signal.SIGSTOP)
        await join(stack, cluster, "a")
        await eventually(lambda: any(view.owner == "a" for view in views))


HOURLY_REPORTS = """
from coord.router.nodes import Nodes

async def report(*arguments, real=Nodes.report, **options):
    response = await real(*arguments, **options)
    response.lease.seconds = 3 * 3600
    return response

Nodes.report = report
"""


async def test_a_router_reports_at_once_to_a_new_leader(tmp_path):
    async with LocalCluster(tmp_path) as cluster:
        router = RouterProcess(cluster, cluster.spare_ports[0], "--id", "one")
        router.prelude = HOURLY_REPORTS
        async with router:
            await router.until_logged("registered as")
            await until_registered(cluster)  # Its registration has expired.
            await admin(cluster, "TransferLeadership", admin_pb2.TransferLeadershipRequest())
            await until_registered(cluster, "one")


async def test_a_router_that_is_stopped_passes_on_its_held_requests(tmp_path):
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1))
        router = RouterProcess(cluster, cluster.spare_ports[0])
        router.prelude = "import coord.router.run as run; run.STOP_HOLD_S = 60"
        await stack.enter_async_context(router)
        await router.until_logged("has no primary")
        held = asyncio.create_task(post(router.port))
        await router.until_logged("registered as")
        router.process.terminate()
        await join(stack, cluster, "a")
        assert (await held, await router.process.wait()) == ("a", 0)


async def test_a_router_forwards_nothing_while_its_access_rule_is_revoked(tmp_path):
    def rename_rule(old, new):
        edit(tmp_path / "cluster.toml", f'name = "{old}"', f'name = "{new}"')
        for node in cluster.nodes.values():
            node.process.send_signal(signal.SIGHUP)

    async with AsyncExitStack() as stack:
        cluster = SecureCluster(tmp_path, group(lease="3s"), require_client_cert=True)
        await stack.enter_async_context(cluster)
        files = {"ca": "ca.crt", "cert": "member.crt", "key": "member.key"}
        variables = {f"COORD_{key.upper()}": str(cluster.certs / one) for key, one in files.items()}
        router = RouterProcess(
            cluster, cluster.spare_ports[0], "--hold-timeout", "1s", variables=variables
        )
        await stack.enter_async_context(router)
        cert, key = (cluster.certs / f"admin.{end}" for end in ("crt", "key"))
        tls = coord.Tls(ca=cluster.ca, cert=cert, key=key)
        await join(stack, cluster, "a", tls=tls)
        await until_answers(router.port, "a")
        rename_rule("member", "successor")
        await until_answers(router.port, 503)
        rename_rule("successor", "member")
        await until_answers(router.port, "a")


async def test_a_router_that_cannot_work_says_why(tmp_path):
    settings = '[[group]]\nname = "shards"\nslots = 4\n'
    async with LocalCluster(tmp_path, nodes=1, settings=settings) as cluster:
        first, second = cluster.spare_ports[:2]
        async with (
            RouterProcess(cluster, first, group="shards") as sharded,
            RouterProcess(cluster, second, group="later") as early,
        ):
            assert await sharded.process.wait() == 2
            await sharded.until_logged("active-active")
            await early.until_logged("waiting for it")
            async with RouterProcess(cluster, second, "--state", str(tmp_path / "x")) as same_port:
                assert await same_port.process.wait() == 1
                await same_port.until_logged(f"cannot listen on 127.0.0.1:{second}")


AGENT_TOML = """
[member]
group = "payments"
id = "standby"
endpoints = {endpoints}
nofailover = true
[process]
command = "sleep 600"
[router]
listen = "127.0.0.1:{port}"
id = "{name}"
"""


async def test_the_router_of_an_agent_outlives_reloads_and_ends_with_the_agent(tmp_path):
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1))
        port, config, log = cluster.spare_ports[0], tmp_path / "a.toml", tmp_path / "agent.log"

        def configure(endpoints, name):
            config.write_text(AGENT_TOML.format(endpoints=endpoints, port=port, name=name))

        async def run_agent(*arguments):
            command = (sys.executable, "-m", "coord.agent.main", "--config", str(config))
            return await spawn(*command, *arguments, log=log)

        configure(cluster.endpoints, "first")
        agent = await run_agent()
        stack.callback(lambda: agent.returncode is None and agent.kill())
        await join(stack, cluster, "a")
        await until_answers(port, "a")
        async with calling(port) as outcomes:
            configure([cluster.endpoints[0].replace("127.0.0.1", "localhost")], "first")
            assert await (await run_agent("reload")).wait() == 0
            await eventually(lambda: "using the reloaded settings" in log.read_text())
            await join(stack, cluster, "b")
            await switch_to(cluster, "b")
            await until_more(outcomes, "b")
        assert set(outcomes.values()) == {"a", "b"}

        async with calling(port) as outcomes:
            configure(cluster.endpoints, "second")
            config.write_text(config.read_text() + 'hold_timeout = "20s"\n')
            agent.send_signal(signal.SIGHUP)
            await until_registered(cluster, "second")
            await until_more(outcomes, "b")
        assert set(outcomes.values()) == {"b"}

        agent.terminate()
        assert await agent.wait() == 0
        assert await post(port) == "refused"
        assert await registered(cluster) == []


async def test_the_router_of_an_agent_continues_if_its_member_cannot_join(tmp_path):
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(SecureCluster(tmp_path, group(limit="off")))
        port, config, log = cluster.spare_ports[0], tmp_path / "a.toml", tmp_path / "agent.log"
        text = AGENT_TOML.format(endpoints=cluster.endpoints, port=port, name="r")
        # A viewer may watch, but neither join nor register a router.
        credentials = f'ca = "{cluster.ca}"\ntoken = "{cluster.tokens["viewer"]}"'
        config.write_text(text.replace("nofailover = true", credentials))
        command = (sys.executable, "-m", "coord.agent.main", "--config", str(config))
        agent = await spawn(*command, log=log)
        stack.callback(lambda: agent.returncode is None and agent.kill())
        await eventually(lambda: "is no longer supervised" in log.read_text())
        await eventually(lambda: "not registered" in log.read_text())
        security = {"tls": coord.Tls(ca=cluster.ca), "token": cluster.tokens["member"]}
        await join(stack, cluster, "a", **security)
        assert await post(port) == "a"

        agent.kill()

        async def refuses():
            return await post(port) == "refused"

        await eventually(refuses)


@pytest.mark.parametrize("slow", [True, False])
async def test_a_router_is_patient_with_stalled_nodes_only_on_slow_hosts(tmp_path, slow):
    timing = '[timing]\nlease_default = "45s"\nelection_min = "3s"\nelection_max = "6s"\n'
    settings = '[[group]]\nname = "payments"\n' + timing * slow
    async with (
        LocalCluster(tmp_path, nodes=1, settings=settings) as cluster,
        RouterProcess(cluster, cluster.spare_ports[0], "--to", "standbys") as router,
    ):
        await router.until_logged("registered as")
        node = cluster.nodes["n1"].process
        node.send_signal(signal.SIGSTOP)
        with suppress(TimeoutError):
            async with asyncio.timeout(3.5 if slow else None):  # The length of the stall.
                await eventually(lambda: not router.is_registered)
        assert router.is_registered == slow
