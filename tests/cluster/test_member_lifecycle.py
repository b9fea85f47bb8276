"""Restarts under the same member id, and failed promotions, on real nodes."""

import asyncio
import re
import sys
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

import coord
from coord.daemon.local import LocalCluster, spawn
from coord.errors import AlreadyExists
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]

README = Path(__file__).parent.parent.parent / "README.md"
TIMEOUT_S = 60
GROUPS = "".join(
    f'[[group]]\nname = "{name}"\nlease = "2s"\n' for name in ("payments", "twice", "failing")
)
GROUPS += '[[group]]\nname = "hanging"\nserve_timeout = "3s"\n'


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory):
    async with LocalCluster(tmp_path_factory.mktemp("nodes"), settings=GROUPS) as running:
        yield running


async def test_an_id_whose_holder_keeps_renewing_is_refused(cluster):
    async with coord.Member("twice", "a", endpoints=cluster.endpoints) as first:
        await first.until_primary()
        with pytest.raises(AlreadyExists, match=r"live elsewhere.*lease of 2000 ms"):
            await coord.SharedConnection(endpoints=cluster.endpoints).member("twice", "a").start()


async def test_a_member_whose_start_hangs_gives_its_slot_to_one_that_serves(cluster):
    async def hang(grant):
        await asyncio.Event().wait()

    async def shows(owner, state):
        status = await eventually(partial(cluster.status, "n1"))
        (slot,) = next(group.slots for group in status.groups if group.name == "hanging")
        return (slot.owner, slot.state) == (owner, state)

    options = {"endpoints": cluster.endpoints}
    async with asyncio.timeout(TIMEOUT_S), coord.Member("hanging", "a", on_promote=hang, **options):
        await eventually(partial(shows, "a", "starting"))
        async with coord.Member("hanging", "b", **options):
            await eventually(partial(shows, "b", "serving"))


async def test_a_healthy_member_takes_over_from_two_that_fail_slowly(cluster):
    attempts = []

    async def fail(grant):
        attempts.append(grant)
        await asyncio.sleep(0.7)  # Longer than the first backoff.
        raise ConnectionError("the database is down")

    async with AsyncExitStack() as members, asyncio.timeout(TIMEOUT_S):
        for name, on_promote in [("a", fail), ("b", fail), ("c", None)]:
            member = coord.Member(
                "failing", name, endpoints=cluster.endpoints, on_promote=on_promote
            )
            await members.enter_async_context(member)
        await member.until_primary()
    assert len(attempts) <= 4


async def test_the_readme_program_survives_its_restart_even_if_all_nodes_restart(cluster, tmp_path):
    program = re.search(r"^```python\n(.*?)^```", README.read_text(), re.M | re.S)[1]
    program = re.sub(r"127\.0\.0\.1:710(\d)", lambda m: cluster.endpoints[int(m[1]) - 1], program)
    (tmp_path / "gateway.py").write_text(program)
    terms = []
    for run in ("first", "restart", "restart of the nodes"):
        log = tmp_path / f"{run}.log"
        command = (sys.executable, "-u", str(tmp_path / "gateway.py"), "gateway-1")
        gateway = await spawn(*command, log=log, pipe=True)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                if run == "restart of the nodes":
                    await restart_nodes_during_the_wait(cluster, gateway, log)
                async for line in gateway.stdout:
                    if line.startswith(b"primary"):
                        terms.append(int(line.split()[1]))
                        break
                else:
                    pytest.fail(f"the program exited: {log.read_text()}")
        finally:
            if gateway.returncode is None:
                gateway.terminate()
            await gateway.wait()
    assert terms[0] < terms[1] < terms[2]


async def restart_nodes_during_the_wait(cluster, gateway, log):
    """Restarted nodes count the old lease from its start. On a slow machine it has ended before."""
    for _ in range(100):
        if "waiting for its lease" in log.read_text() or gateway.returncode is not None:
            break
        await asyncio.sleep(0.02)
    for name in cluster.nodes:
        await cluster.kill(name)
    for name in cluster.nodes:
        await cluster.start(name)
    await cluster.ready()
