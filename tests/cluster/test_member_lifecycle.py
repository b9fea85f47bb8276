"""Restarts, failed starts and promotions, and unknown slots, on real nodes."""

import asyncio
import re
import sys
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

import coord
from coord.api.v1 import member_pb2
from coord.daemon.local import LocalCluster, spawn
from coord.errors import AlreadyExists, InvalidArgument, NotFound
from tests.support.client.sessions import session_of
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]

README = Path(__file__).parent.parent.parent / "README.md"
TIMEOUT_S = 60
GROUPS = "".join(
    f'[[group]]\nname = "{name}"\nlease = "2s"\n' for name in ("payments", "twice", "failing")
)
GROUPS += '[[group]]\nname = "hanging"\nserve_timeout = "3s"\n'
GROUPS += "".join(f'[[group]]\nname = "{name}"\nslots = 40\n' for name in ("large", "resized"))
LONG_LEASE_S = 30
GROUPS += f'[[group]]\nname = "long"\nlease = "{LONG_LEASE_S}s"\n'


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


@asynccontextmanager
async def losing_replies(endpoint, after):
    """Yields a proxy on which a connection gets no reply once it has sent the bytes `after`. A new
    one can complete its handshake, without which a client could not even send."""
    muted = set()

    async def copy(reader, writer, replies):
        with suppress(ConnectionError), closing(writer):
            while data := await reader.read(65536):
                if after in data:
                    muted.add(replies)
                if writer not in muted:
                    writer.write(data)

    async def forward(reader, writer):
        node_reader, node_writer = await asyncio.open_connection(*endpoint.split(":"))
        await asyncio.gather(copy(reader, node_writer, writer), copy(node_reader, writer, writer))

    async with await asyncio.start_server(forward, "127.0.0.1", 0) as proxy:
        yield f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"


async def test_a_start_that_never_sees_opened_leaves_no_session(cluster):
    async with (
        losing_replies(cluster.endpoints[0], after=b"deaf-member") as proxy,
        coord.Client(cluster.endpoints) as client,
    ):
        member = coord.Member("long", "deaf-member", endpoints=proxy, discover=False)
        starting = asyncio.create_task(member.start())
        await eventually(partial(client.primary, "long"), ignoring=(NotFound,))
        starting.cancel()
        await asyncio.wait({starting})
    async with coord.Member("long", "b", endpoints=cluster.endpoints) as successor:
        await asyncio.wait_for(successor.until_primary(), LONG_LEASE_S / 2)


async def resize(cluster, group, slots):
    command = [Path(sys.executable).with_name("coordctl"), "-e", ",".join(cluster.endpoints)]
    process = await asyncio.create_subprocess_exec(
        *command, "group", "set", group, "--slots", str(slots)
    )
    assert await process.wait() == 0


async def idle(grant):
    await asyncio.Future()


@pytest.mark.parametrize(("group", "slots"), [("payments", 1), ("large", 40)])
async def test_a_slot_that_the_group_lacks_is_an_error(cluster, group, slots, caplog):
    async with (
        asyncio.timeout(TIMEOUT_S),
        coord.Member(group, "slots", endpoints=cluster.endpoints) as member,
        coord.Client(cluster.endpoints) as client,
    ):
        for call in (
            member.step_down,
            member.until_primary,
            partial(member.run_while_primary, idle),
            partial(client.primary, group),
            partial(client.check_term, group, 1),
        ):
            with pytest.raises(NotFound, match=f"has slots 0 to {slots - 1}, not {slots}"):
                await call(slots)
            for malformed in (-1, "0", 2**32):
                with pytest.raises(InvalidArgument, match="slot must be"):
                    await call(malformed)
        assert (await member.until_primary(slots - 1)).slot == slots - 1
        assert not member.is_primary(slots)
        assert member.primary(-1) is None
        await eventually(lambda: f"not {slots}, so no member is its primary" in caplog.text)


async def test_a_removed_slot_ends_a_wait_but_not_the_service(cluster):
    member = coord.Member("resized", "a", endpoints=cluster.endpoints, nofailover=True)
    async with asyncio.timeout(TIMEOUT_S), member:
        waiting = asyncio.create_task(member.until_primary(39))
        running = asyncio.create_task(member.run_while_primary(idle, 39))
        await resize(cluster, "resized", 30)
        with pytest.raises(NotFound, match="0 to 29, not 39"):
            await waiting
        assert not running.done()
    await running


async def test_roles_that_lag_behind_a_new_slot_cause_no_error(cluster):
    async with asyncio.timeout(TIMEOUT_S):
        async with coord.Member("large", "a", endpoints=cluster.endpoints, capacity=1) as member:
            await eventually(member.terms)
            session_of(member).runner.slots.follow_roles(member_pb2.Roles(slot_count=1))
            await member.step_down(max({38, 39} - member.terms().keys()))
            assert session_of(member).runner.slots.reported == 40
