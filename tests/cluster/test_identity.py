"""Members, agents, clients and coordctl stay with their cluster. Both clusters have the same ID."""

import asyncio
import json
import shutil
import sys
from contextlib import AsyncExitStack, aclosing

import pytest

import coord
from coord.client.transport import survey
from coord.daemon.local import LocalCluster, spawn
from coord.errors import Conflict, Unavailable
from tests.support.agent.group import AgentGroup
from tests.support.cluster.identity import identity
from tests.support.cluster.restore import SETTINGS
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import PREVIOUS
from tools.polling import eventually

pytestmark = pytest.mark.slow

PATIENT = "import coord.client.transport.survey as survey; survey.STRAGGLERS_S = 60; "
"""On a loaded machine, the second cluster may answer much later than the first."""


async def coordctl(folder, *arguments, enter=()):
    log = folder / "coordctl.log"
    log.unlink(missing_ok=True)
    code = f"{'' if enter else PATIENT}from coord.cli.main import main; main()"
    command = (*enter, sys.executable, "-c", code)
    program = await spawn(*command, *map(str, arguments), log=log, pipe=True)
    output, _ = await program.communicate()
    return program.returncode, " ".join((output.decode() + log.read_text()).split())


async def members(cluster):
    status = await eventually(lambda: cluster.status("n1"))
    return [member.id for member in status.groups[0].members]


async def rebuild(cluster):
    await cluster.kill("n1")
    shutil.rmtree(cluster.folder / "data")
    await cluster.start("n1")
    await cluster.ready()


async def restore(cluster, backup, new_id, epoch, enter=()):
    await cluster.kill("n1")
    lines = [line for line in cluster.config.read_text().splitlines() if not line.startswith("id ")]
    lines.insert(lines.index("[cluster]") + 1, f'id = "{new_id}"')
    cluster.config.write_text("\n".join(lines) + "\n")
    shutil.rmtree(cluster.folder / "data", ignore_errors=True)
    options = ("--config", cluster.config, "--yes", "--epoch", epoch)
    code, text = await coordctl(cluster.folder, "backup", "restore", backup, *options, enter=enter)
    assert code == 0, text
    await cluster.start("n1")


@pytest.fixture
async def own(tmp_path):
    async with LocalCluster(tmp_path / "own", nodes=1, settings=SETTINGS) as cluster:
        await identity(cluster)
        yield cluster


@pytest.fixture
async def twin(tmp_path):
    async with LocalCluster(tmp_path / "twin", nodes=1, settings=SETTINGS) as cluster:
        await identity(cluster)
        yield cluster


async def test_endpoints_that_disagree_need_the_identity(own, twin, tmp_path, monkeypatch):
    monkeypatch.setattr(survey, "STRAGGLERS_S", 60)
    both, name = own.endpoints + twin.endpoints, await identity(own)
    with pytest.raises(Conflict, match=f"different clusters .*'{name}' at {own.endpoints[0]}"):
        await coord.Member("payments", "a", endpoints=both).start()
    async with coord.Client(both) as client:
        with pytest.raises(Conflict, match="COORD_CLUSTER"):
            await client.primary("payments")
    code, text = await coordctl(tmp_path, "-e", ",".join(both), "pause", "payments")
    assert (code, "different clusters" in text) == (3, True), text

    async with coord.Member("payments", "a", endpoints=both, cluster=name) as member:
        await member.until_primary()
        code, text = await coordctl(tmp_path, "-e", ",".join(both), "--cluster", name, "status")
        assert (code, f"Identity: {name}" in text) == (0, True), text
    lock = ("-e", ",".join(both), "--cluster", name, "lock", "payments", "--", "echo", "locked")
    assert "locked" in (await coordctl(tmp_path, *lock))[1]
    assert (len(await members(own)), await members(twin)) == (1, [])
    code, text = await coordctl(tmp_path, "-e", twin.endpoints[0], "--cluster", name, "status")
    assert (code, "as after a rebuild" in text) == (3, True), text


async def test_nobody_moves_to_a_cluster_that_appears_at_an_endpoint(own, twin):
    both = own.endpoints + twin.endpoints
    await twin.kill("n1")
    shared = coord.SharedConnection(endpoints=both)
    async with (
        coord.Member("payments", "a", endpoints=both, discover=False) as first,
        shared.member("payments", "b"),
        coord.Client(both, timeout_ms=2000) as client,
    ):
        old = await first.until_primary()
        await eventually(lambda: coord_primary(client))
        await twin.start("n1")
        await twin.ready()
        await own.kill("n1")
        with pytest.raises(Unavailable, match="does not belong to the cluster"):
            await client.primary("payments")
        assert await members(twin) == []
        await own.start("n1")

        async def promoted_again():
            primary = await coord_primary(client)
            return primary and primary.term > old.term

        await eventually(promoted_again)


async def coord_primary(client):
    try:
        return await client.primary("payments")
    except Unavailable:
        return None


async def test_a_rebuilt_cluster_is_refused_until_it_is_named(own, tmp_path):
    def member(**options):
        state_file = tmp_path / "member.json"
        return coord.Member(
            "payments", "a", endpoints=own.endpoints, state_file=state_file, **options
        )

    agents = AgentGroup(tmp_path, own.endpoints, "payments")
    settings = (
        f'[process]\ncommand = "sleep 600"\n[agent]\nstate = "state"\n'
        f'[member]\ngroup = "payments"\nid = "b"\nendpoints = {json.dumps(own.endpoints)}\n'
        "discover = false\n"
    )
    async with AsyncExitStack() as stack:
        stack.push_async_callback(agents.close)
        client = await stack.enter_async_context(coord.Client(own.endpoints))
        changes = await stack.enter_async_context(aclosing(client.watch()))
        await anext(changes)
        async with member():
            agent = await agents.start("b", settings)
            await agent.until(role="standby", cluster=await identity(own))
        agent.process.terminate()
        await agent.process.wait()

        await rebuild(own)
        name = await identity(own)
        agent = await agents.start("b", settings)
        with pytest.raises(Conflict, match=f"'{name}' at .* as after a rebuild"):
            await member().start()
        with pytest.raises(Conflict, match="as after a rebuild"):
            async for _ in changes:
                pass
        await eventually(lambda: "as after a rebuild" in agent.log())
        assert await members(own) == []

        agent.process.terminate()
        await agent.process.wait()
        agent = await agents.start("b", f'{settings}cluster = "{name}"\n')
        await agent.until(role="primary", cluster=name)
        async with member(cluster=name):
            assert sorted(await members(own)) == ["a", "b"]


async def test_a_follower_that_outlives_its_cluster_keeps_nobody_from_the_restored_one(tmp_path):
    new, backup = LocalCluster(tmp_path / "new", nodes=1, settings=SETTINGS), tmp_path / "backup"
    async with AsyncExitStack() as stack:
        stack.push_async_callback(new.close)
        old = await stack.enter_async_context(
            LocalCluster(tmp_path / "old", nodes=2, settings=SETTINGS)
        )
        client = coord.Client(old.endpoints + new.endpoints, timeout_ms=60_000)
        await stack.enter_async_context(client)
        assert await client.members("payments") == []
        await coordctl(tmp_path, "backup", "save", backup, "-e", old.endpoints[0])
        await old.kill(await old.ready())
        await restore(new, backup, "local-2", 1)
        await new.ready()
        async with coord.Member("payments", "a", endpoints=new.endpoints):
            assert len(await client.members("payments")) == 1


@pytest.mark.parametrize("release", [None, PREVIOUS], ids=lambda one: one.commit if one else "now")
async def test_a_member_and_a_watch_follow_two_restores_of_one_backup(tmp_path, release):
    places, enter, backup = None, (), tmp_path / "one.backup"
    if release:
        places = [run_from(release.installed)]
        enter = places[0].enter
    async with (
        asyncio.timeout(100),
        LocalCluster(tmp_path / "own", nodes=1, settings=SETTINGS, places=places) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
        coord.Client(cluster.endpoints) as client,
        aclosing(client.watch("payments")) as changes,
    ):
        term = (await member.until_primary()).term
        await anext(changes)
        await coordctl(tmp_path, "backup", "save", backup, "-e", cluster.endpoints[0], enter=enter)
        for epoch in (1,) if release else (1, 2):
            await restore(cluster, backup, f"local-{epoch}", epoch, enter)
            term = await eventually(lambda old=term: (member.term() or 0) > old and member.term())
            async for change in changes:
                if any(primary.term == term for primary in change.primaries.values()):
                    break
