"""Everything that is configured with one endpoint outlives the replacement of all nodes."""

import asyncio
import json
import signal
import sys
from contextlib import AsyncExitStack, aclosing

import pytest

import coord
from coord.daemon.local import spawn
from tests.support.client.sessions import session_of
from tests.support.cluster.resizable import ResizableCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

GROUPS = ("own", "shared", "agent")


async def test_clients_follow_the_replacement_of_all_nodes(tmp_path):
    cluster = ResizableCluster(tmp_path)
    cluster.addresses["n6"] = tuple(f"127.0.0.1:{port}" for port in cluster.spare_ports[6:9])
    with cluster.config.open("a") as config:
        config.writelines(f'[[group]]\nname = "{name}"\nlease = "10s"\n' for name in GROUPS)
    first = cluster.nodes["n1"].api
    (tmp_path / "agent.toml").write_text(
        f'[member]\ngroup = "agent"\nid = "a"\nendpoints = "http://{first}"\n'
        f'[agent]\nstate = "state"\n[process]\ncommand = "sleep 600"\n'
    )

    async def start_agent():
        process = await spawn(
            *(sys.executable, "-m", "coord.agent.main"),
            *("--config", str(tmp_path / "agent.toml")),
            log=tmp_path / "agent.log",
        )
        stack.push_async_callback(stop, process)
        return process

    async def stop(process):
        if process.returncode is None:
            process.send_signal(signal.SIGTERM)
            await process.wait()

    async def record(changes):
        async for change in changes:
            indexes.append(change.index)
            terms[change.group] = change.primary() and change.primary().term

    def agent_knows(*names):
        file = tmp_path / "state" / "nodes.json"
        known = json.loads(file.read_text())["reachable"] if file.exists() else []
        return set(known) == {cluster.addresses[name][1] for name in names}

    indexes, terms = [], {}
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(cluster)
        agent = await start_agent()
        shared = coord.SharedConnection(endpoints=first)
        members = [coord.Member("own", "a", endpoints=first), shared.member("shared", "a")]
        for member in members:
            await stack.enter_async_context(member)
        client = await stack.enter_async_context(coord.Client(first, timeout_ms=20_000))
        watching = asyncio.create_task(
            record(await stack.enter_async_context(aclosing(client.watch())))
        )
        stack.push_async_callback(asyncio.wait, [watching])
        stack.callback(watching.cancel)
        await eventually(lambda: all(map(terms.get, GROUPS)))
        before = dict(terms)

        await cluster.kill("n1")
        await cluster.coordctl("node", "remove", "n1")
        for name in ("n4", "n5", "n6"):
            await cluster.add(name)
        await cluster.until_voting("n2", "n3", "n4", "n5", "n6")
        await eventually(lambda: agent_knows("n2", "n3", "n4", "n5", "n6"))
        # A session learns of new nodes with its next heartbeat.
        directories = session_of(members[0])._connector.directory, shared._shared.directory
        new = {cluster.addresses[name][1] for name in ("n4", "n5", "n6")}
        await eventually(lambda: all(new.issubset(one.reachable) for one in directories))
        await cluster.make_leader("n4")
        for name in ("n2", "n3"):
            await cluster.coordctl("node", "remove", name)
            await cluster.kill(name)
        await eventually(lambda: agent_knows("n4", "n5", "n6"))
        assert terms == before

        # A release needs a connection, and the watch must see it.
        for member in members:
            assert member.term() == before[member.group]
            await member.close()
        await stop(agent)
        assert [await client.primary(group) for group in GROUPS] == [None] * 3
        await eventually(lambda: not any(terms.values()))
        await start_agent()
        await eventually(lambda: terms["agent"])
        assert indexes == sorted(indexes)
