"""`coordctl restart` with real agents, measured by callers and by the programs' own records."""

import asyncio
import json
import sys
from collections import Counter
from contextlib import AsyncExitStack, suppress

import aiohttp
import pytest
from click.testing import CliRunner

import coord
from coord.cli.main import cli
from coord.daemon.local import LocalCluster
from tests.support.agent.group import AgentGroup
from tests.support.router import RouterProcess, calling, post, until_more
from tools.polling import eventually

pytestmark = pytest.mark.slow

PROGRAM = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
folder, port, name = sys.argv[1], int(sys.argv[2]), os.environ["COORD_MEMBER"]
if os.path.exists(f"{folder}/broken"):
    sys.exit(7)
with open(f"{folder}/starts", "a") as starts:
    print(name, file=starts)
while not port:
    time.sleep(60)
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        time.sleep(0.02)
        self.send_response(200)
        self.send_header("content-length", len(name))
        self.end_headers()
        self.wfile.write(name.encode())
    def log_message(self, *_):
        pass
ThreadingHTTPServer.request_queue_size = 1024
ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()
"""
"""Records each start, and dies at SIGTERM with whatever requests it has."""
DEMOTES = '[hooks]\non_promote = "true"\non_demote = "true"\n'


async def start(agents, name, settings="", port=0, role="standby"):
    member = (
        f'[member]\ngroup = "{agents.group}"\nid = "{name}"\naddress = "127.0.0.1:{port or 1}"\n'
    )
    check = f'[[check]]\nkind = "tcp"\naddress = "127.0.0.1:{port}"\n' if port else ""
    program = (sys.executable, "-ISc", PROGRAM, str(agents.folder), str(port))
    toml = f'{member}[agent]\nstate = "state"\n{settings}{check}'
    agent = await agents.start(name, toml, "--", *program)
    state = await agent.until(role=role)
    await eventually(lambda: starts(agents)[name] or state["program"] == "down")
    return agent


def starts(agents):
    file = agents.folder / "starts"
    return Counter(file.read_text().split() if file.exists() else ())


async def coordctl(agents, *arguments, input=None):
    """Only one may run at a time, because click replaces the standard streams."""
    arguments = ["-e", ",".join(agents.endpoints), *arguments]
    return await asyncio.to_thread(CliRunner().invoke, cli, arguments, input)


async def restart(agents, *arguments, code=0, input=None):
    result = await coordctl(agents, "restart", agents.group, *arguments, input=input)
    assert result.exit_code == code, result.output
    return " ".join(result.output.split())


async def restarts(agents):
    result = await coordctl(agents, "history", agents.group, "-o", "json")
    return json.loads(result.stdout)["restarts"] if result.exit_code == 0 else []


async def until_detail(agents, text):
    async def reached():
        return next((one for one in (await restarts(agents))[:1] if text in one["detail"]), None)

    return await eventually(reached, timeout_s=60, interval_s=0.1)


async def read_from_standbys(checks, outcomes):
    """Like a load balancer that needs a second to act on the checks of `checks`: port -> URL."""

    async def read(port):
        await asyncio.sleep(1)
        outcomes.append(await post(port))

    async with aiohttp.ClientSession() as http, asyncio.TaskGroup() as reads:
        while True:
            for port, url in checks:
                with suppress(aiohttp.ClientError):
                    async with http.get(url) as response:
                        if response.status == 200:
                            reads.create_task(read(port))
            await asyncio.sleep(0.05)


@pytest.mark.needs("haproxy")
async def test_a_restart_fails_no_request_and_outlasts_its_caller_leader_and_agents(tmp_path):
    async with AsyncExitStack() as stack:
        settings = '[[group]]\nname = "payments"\nlease = "8s"\n'
        cluster = await stack.enter_async_context(LocalCluster(tmp_path / "n", settings=settings))
        agents = AgentGroup(tmp_path, cluster.endpoints, "payments")
        stack.push_async_callback(agents.close)
        front, port_a, port_b, http_a, http_b = cluster.spare_ports[:5]
        router = await stack.enter_async_context(RouterProcess(cluster, front))
        common = DEMOTES + '[process]\nrestarts = 0\n[http]\nlisten = "127.0.0.1:%d"\n'
        await start(agents, "a", common % http_a, port_a, "primary")
        b = await start(agents, "b", common % http_b, port_b)
        await router.until_logged("registered as")
        leader = await cluster.leader()
        follower = next(node for name, node in cluster.nodes.items() if name != leader)
        checks = [(port_a, f"http://127.0.0.1:{http_a}/replica")]
        checks += [(port_b, f"http://127.0.0.1:{http_b}/replica")]
        checks += [(port_b, f"http://{follower.http}/standby/payments/b")]
        reads = []
        reader = asyncio.create_task(read_from_standbys(checks, reads))
        stack.callback(reader.cancel)
        await eventually(lambda: "b" in reads)

        async with calling(front) as outcomes:
            assert "goes on" in await restart(agents, "--timeout", "1s", "--reason", "why", code=5)
            assert "being restarted already" in await restart(agents, code=3)
            await until_detail(agents, "draining b")
            await cluster.kill(leader)
            await eventually(lambda: starts(agents)["b"] == 2, timeout_s=60)
            await b.until(program="ready")
            reloading = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "coord.agent.main", "--config", b.folder / "agent.toml"),
                "reload",
            )
            assert await reloading.wait() == 0
            record = await until_detail(agents, "restarted")
            await until_more(outcomes, "b")

        assert (record["state"], record["detail"]) == ("done", "restarted b, a")
        assert set(outcomes.values()) == {"a", "b"}
        assert not reader.done()
        assert set(reads) <= {"a", "b"}
        assert starts(agents) == {"a": 2, "b": 2}
        history = (await coordctl(agents, "history", "payments")).output
        assert "restart of a: why" in history
        assert "why; restarted b, a" in history


async def test_a_single_member_restarts_in_place_and_only_with_consent(agent_group):
    async with agent_group() as agents:
        a = await start(agents, "a", DEMOTES, role="primary")
        before = await a.status()
        assert "downtime: no other member" in await restart(agents, "--dry-run")
        assert "Nothing was done" in await restart(agents, code=1)
        assert "no member 'x'" in await restart(agents, "--member", "x", code=3)
        assert await restarts(agents) == []

        assert "restarted a." in await restart(agents, "--request-id", "once", input="y\n")
        assert "restarted a." in await restart(agents, "--request-id", "once")
        after = await a.status()
        assert after["role"] == "primary"
        assert after["term"] > before["term"]
        await eventually(lambda: starts(agents) == {"a": 2})

        # A member without an agent is found before anything is restarted.
        async with coord.Member(agents.group, "sdk", endpoints=agents.endpoints):
            assert "sdk cannot be restarted" in await restart(agents, "--yes", code=3)
        assert starts(agents) == {"a": 2}


async def test_programs_that_run_only_under_a_slot_move_once_and_at_the_given_time(agent_group):
    async with agent_group() as agents:
        assert (await coordctl(agents, "group", "set", agents.group, "--slots", "2")).exit_code == 0
        only = '[process]\nrun = "primary"\n'
        await asyncio.gather(*(start(agents, name, only, role="primary") for name in "ab"))
        await start(agents, "c", only)

        later = json.loads(await restart(agents, "--at", "+1h", "-o", "json"))
        assert [step["method"] for step in later["steps"]] == ["switchover"] * 2
        assert "restart all" in (await coordctl(agents, "status")).output
        await coordctl(agents, "agenda", "cancel", later["appointment"]["id"])

        before = {agent.name: (await agent.status())["pid"] for agent in agents.running}
        await restart(agents, "--at", "+1s")
        assert (await until_detail(agents, "restarted"))["state"] == "done"
        after = {(await agent.status())["pid"] for agent in agents.running}
        assert after.isdisjoint({before["a"], before["b"]})
        assert "Nothing is scheduled" in (await coordctl(agents, "agenda", "list")).output


async def test_a_restart_stops_at_a_member_that_does_not_come_back(agent_group):
    async with agent_group() as agents:
        settings = '[process]\nrun = "always"\nrestarts = 0\n'
        a = await start(agents, "a", settings, role="primary")
        b = await start(agents, "b", settings)
        before = await a.status()
        (agents.folder / "broken").touch()

        output = await restart(agents, code=1)
        assert "b did not come back" in output
        assert "not finished: b; not restarted: a; serving: a" in output
        assert (await a.status())["pid"] == before["pid"]

        # Nothing is left behind: the repaired member can take over.
        (agents.folder / "broken").unlink()
        await b.until(role="standby")

        async def switched():
            return (await coordctl(agents, "switchover", agents.group)).exit_code == 0

        await eventually(switched)
