"""Go programs from outside the checkout, with real nodes, Python members and a router."""

import asyncio
import re
import shutil
import signal
import sys
from asyncio.subprocess import PIPE, STDOUT
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.config import certs
from coord.daemon.local import LocalCluster
from coord.errors import LockTimeout
from coord.wire.states import decode_state
from tests.support.cluster.failsafe import admin
from tests.support.cluster.identity import identity
from tests.support.cluster.restore import SETTINGS, reconfigure_as_new_cluster
from tests.support.cluster.routes import open_route
from tests.support.go import MODULE, build, go
from tests.support.recipes import PIPELINE, http_status, until_pipeline_runs, wrote_again
from tests.support.releases.sdk_programs import code_blocks
from tests.support.router import RouterProcess, calling, join, until_answers, until_more
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("go")]

EVENTS = Path(__file__).parents[1] / "support/sdk_events"
GROUP = '[[group]]\nname = "payments"\n'
LONG_LEASE = '[timing]\nlease_default = "20s"\n'
SERVER = """
func init() { go http.ListenAndServe(os.Getenv("ADDRESS"), http.HandlerFunc(handle)) }

func save(*http.Request, uint64) error {
	log.Println("saving")
	os.Stdin.Read(make([]byte, 1))
	return nil
}
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """The README's programs and the examples, in a module of their own."""
    folder = tmp_path_factory.mktemp("go")
    shutil.copytree(MODULE / "examples", folder, dirs_exist_ok=True)
    shutil.copytree(EVENTS, folder / "events")
    first, handler, command, _ = code_blocks((MODULE / "README.md").read_text(), "go")
    main = first.partition("func work")[0].replace('"time"', '"net/http"; "sync"')
    for name, source in {
        ".": first,
        "handler": main + handler + SERVER,
        "command": command,
    }.items():
        (folder / name).mkdir(exist_ok=True)
        (folder / name / "main.go").write_text(source)
    shutil.copy(MODULE / "go.sum", folder)  # Saves looking the checksums up.
    go("mod", "init", "readme", cwd=folder)
    go("mod", "edit", f"-replace=coord.invalid/coord={MODULE}", cwd=folder)
    go("mod", "tidy", cwd=folder)
    return build("...", tmp_path_factory.mktemp("bin"), cwd=folder)


@pytest.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


@pytest.fixture
def start(programs, stack):
    async def start(cluster, name, *arguments, **variables):
        variables.setdefault("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        process = await asyncio.create_subprocess_exec(
            programs / name, *arguments, env=variables, stdin=PIPE, stdout=PIPE, stderr=STDOUT
        )
        stack.push_async_callback(process.communicate)
        stack.callback(lambda: process.returncode is None and process.kill())
        return process

    return start


async def until_printed(process, text):
    """Returns the term in that line, or 0."""
    async with asyncio.timeout(60):
        async for line in process.stdout:
            print(process.pid, line)
            if text in line.decode():
                return int((re.findall(rb"term (\d+)", line) or [0])[0])
    raise AssertionError(f"it exited without printing {text!r}")


async def test_the_program_of_the_readme_fails_over_and_a_watch_follows(tmp_path, stack, start):
    cluster = await stack.enter_async_context(SecureCluster(tmp_path, GROUP + 'lease = "5s"\n'))
    access = cluster.variables("member")
    watch = await start(cluster, "watch", "payments", **access)
    await until_printed(watch, "nobody serves")
    await until_printed(await start(cluster, "watch", "ledger", **access), "no such group")
    stranger = await start(cluster, "readme", "c", **access | {"COORD_TOKEN": "wrong"})
    await until_printed(stranger, "access denied")
    assert await stranger.wait() == 1

    first = await start(cluster, "readme", "a", **access)
    term = await until_printed(watch, "a serves")
    second = await start(cluster, "readme", "b", **access)
    first.kill()
    assert await until_printed(second, "working under") > term
    assert await until_printed(watch, "b serves") > term


async def test_locks_in_go_and_python_exclude_each_other(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=LONG_LEASE))
    name, options = "/Müller" * 20, {"endpoints": cluster.endpoints, "create": True}
    async with coord.lock(name, **options) as first:
        waiter = await start(cluster, "lock", name)
        await until_printed(await start(cluster, "lock", "-no-wait", name), "the lock is not free")
    term = await until_printed(waiter, "locked")
    with pytest.raises(LockTimeout):
        await stack.enter_async_context(coord.lock(name, timeout_ms=0, **options))
    waiter.stdin.close()
    async with coord.lock(name, **options) as last:
        assert first.term < term < last.term
    assert await waiter.wait() == 0


async def test_the_readmes_command_ends_before_its_lock(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=LONG_LEASE))
    process = await start(cluster, "command", PIPELINE, FOLDER=str(tmp_path))
    await until_pipeline_runs(tmp_path)
    process.terminate()
    async with coord.lock("invoices", endpoints=cluster.endpoints, create=True):
        assert not await wrote_again(tmp_path)
    assert await process.wait() == 1
    assert await (await start(cluster, "command", "true")).wait() == 0


async def test_the_readmes_handler_holds_up_a_handover(tmp_path, stack, start):
    settings = LONG_LEASE + GROUP + 'release_timeout = "1m"\n'
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=settings))
    port, options = cluster.spare_ports[0], {"endpoints": cluster.endpoints, "group": "payments"}
    async with coord.Member(member="b", **options) as first:
        await eventually(first.terms)
        process = await start(cluster, "handler", "a", ADDRESS=f"127.0.0.1:{port}")
        await until_printed(process, "joined the group")
        assert await http_status(port) == 503
    await until_printed(process, "starting the work")
    successor = await stack.enter_async_context(coord.Member(member="c", **options))
    await eventually(successor.lease_left_ms)
    write = asyncio.create_task(http_status(port))
    await until_printed(process, "saving")
    request = admin_pb2.SwitchoverRequest(group="payments", to="c")
    switchover = asyncio.create_task(admin(cluster, "Switchover", request))
    await until_printed(process, "stopping the work")
    assert not (await asyncio.wait([switchover], timeout=0.5))[0]
    process.stdin.close()
    assert await write == 200
    await switchover
    await eventually(successor.terms)
    assert await http_status(port) == 503


def extended(*values):
    return pytest.param(*values, marks=pytest.mark.extended)


@pytest.mark.parametrize(
    ("kind", "event", "result", "cause", "evidence"),
    [
        # The leader may get the member's report of its failure before the release, and act on it.
        ("member", "failure", "", "released unhealthy", ": the work r"),
        extended("member", "switchover", "", "switchover", ""),
        extended("member", "freeze", "", "expired", "its process stalled for"),
        extended("member", "stuck", "", "switchover", "so it exits with status 70"),
        ("lock", "switchover", {"go": "lost", "python": "done"}, None, None),
        ("lock", "nested", "locked", None, None),
        extended("lock", "timeout", "locked", None, None),
        extended("lock", "failure", "", None, None),
        extended("lock", "freeze", "lost", "expired", "its process stalled for"),
    ],
)
async def test_an_event_has_the_same_outcome_in_both_languages(
    tmp_path, stack, start, kind, event, result, cause, evidence
):
    # With this hold, nobody takes over from an owner that has not released its slot.
    options = 'release_timeout = "2s"\n' + 'hold = "5m"\n' * (event not in ("freeze", "stuck"))
    commands = {"go": ["events"], "python": [sys.executable, EVENTS / "main.py"]}
    settings = "".join(f'[[group]]\nname = "{name}"\nlease = "6s"\n{options}' for name in commands)
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=settings))

    async def check(group):
        process = await start(cluster, *commands[group], group, kind, event)
        await until_printed(process, "working")
        successor = coord.Member(endpoints=cluster.endpoints, group=group, member="b")
        await stack.enter_async_context(successor)
        await eventually(successor.lease_left_ms)
        if event == "failure":
            process.stdin.close()
        elif event == "freeze":
            process.send_signal(signal.SIGSTOP)
        elif event in ("switchover", "stuck"):
            await admin(cluster, "Switchover", admin_pb2.SwitchoverRequest(group=group, to="b"))
        await eventually(successor.terms)
        if event == "freeze":
            process.send_signal(signal.SIGCONT)
        if result:
            # Go has cancelled the job. Python has only asked, and its block chose to end.
            expected = result[group] if isinstance(result, dict) else result
            await until_printed(process, f"result: {expected}")

        async def is_recorded():
            request = admin_pb2.ListTransitionsRequest(group=group)
            history = (await admin(cluster, "ListTransitions", request)).transitions
            print(group, [(one.cause, one.evidence) for one in history])
            return any(one.cause in cause.split() and evidence in one.evidence for one in history)

        if evidence is not None:
            await eventually(is_recorded)

    await asyncio.gather(*map(check, commands))


async def test_a_lock_chooses_its_lease(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1))
    await until_printed(await start(cluster, "events", "a", "lock", "", LEASE="99h"), "lease_max")
    await until_printed(await start(cluster, "events", "a", "lock", "", LEASE="9s"), "working")
    state = decode_state((await admin(cluster, "Backup", admin_pb2.BackupRequest())).state)
    assert [session.ttl_ms for session in state.sessions.values()] == [9000]


@pytest.mark.extended
async def test_a_watch_learns_the_other_nodes_with_tls(tmp_path, stack, start):
    cluster = await stack.enter_async_context(SecureCluster(tmp_path, GROUP))
    access = cluster.variables("member") | {"COORD_ENDPOINTS": cluster.endpoints[0]}
    watch = await start(cluster, "watch", "payments", **access)
    await until_printed(watch, "nobody serves")
    await cluster.kill("n1")
    await start(cluster, "readme", "a", **access | {"COORD_ENDPOINTS": cluster.endpoints[1]})
    assert await until_printed(watch, "a serves")


@pytest.mark.needs("haproxy")
async def test_planned_moves_between_go_and_python_fail_no_request(tmp_path, stack, start):
    cluster = LocalCluster(tmp_path, nodes=1, settings=LONG_LEASE + GROUP)
    await stack.enter_async_context(cluster)
    front, back, *_ = cluster.spare_ports
    router = await stack.enter_async_context(RouterProcess(cluster, front))
    service = await start(cluster, "service", "payments", "go", f"127.0.0.1:{back}")
    await eventually(lambda: router.is_registered)
    await until_answers(front, "go")
    await join(stack, cluster, "python")
    async with calling(front) as outcomes:
        for name in ("python", "go"):
            request = admin_pb2.SwitchoverRequest(group="payments", to=name)
            await admin(cluster, "Switchover", request)
            await until_more(outcomes, name)
        service.terminate()
        assert await service.wait() == 0
        await until_more(outcomes, "python")
    assert set(outcomes.values()) == {"go", "python"}


@pytest.mark.extended
async def test_a_watch_leaves_a_frozen_node(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path))
    # With a named cluster, it begins at the first endpoint.
    name = await identity(cluster)
    watch = await start(cluster, "watch", "payments", COORD_CLUSTER=name)
    await until_printed(watch, "nobody serves")
    node = cluster.nodes["n1"].process
    node.send_signal(signal.SIGSTOP)
    stack.callback(node.send_signal, signal.SIGCONT)
    await start(cluster, "readme", "a", COORD_CLUSTER=name)
    assert await until_printed(watch, "a serves")


@pytest.mark.extended
async def test_members_share_the_slots_of_a_group(tmp_path, stack, start):
    settings = LONG_LEASE + GROUP + "slots = 4\n"
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, nodes=1, settings=settings))
    client = await stack.enter_async_context(coord.Client(cluster.endpoints))

    async def owners_are(names):
        owners = [await client.primary("payments", slot=slot) for slot in range(4)]
        return sorted(owner.member for owner in owners if owner) == list(names)

    first = await start(cluster, "readme", "a")
    await eventually(lambda: owners_are("aaaa"))
    await start(cluster, "readme", "b")
    await eventually(lambda: owners_are("aabb"))
    first.terminate()
    await eventually(lambda: owners_are("bbbb"))
    assert await first.wait() == 0


@pytest.mark.extended
async def test_a_member_and_a_watch_follow_a_restore(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, settings=SETTINGS))

    async def backup(verb, *options):
        command = (sys.executable, "-c", "from coord.cli.main import main; main()", "backup", verb)
        arguments = (tmp_path / "backup", "--config", cluster.config, *options)
        assert await (await asyncio.create_subprocess_exec(*command, *arguments)).wait() == 0

    watch = await start(cluster, "watch", "payments")
    await start(cluster, "readme", "a")
    term = await until_printed(watch, "a serves")
    await backup("save")
    await asyncio.gather(*map(cluster.kill, cluster.nodes))
    reconfigure_as_new_cluster(cluster, 1)
    await backup("restore", "--yes")
    await asyncio.gather(*map(cluster.start, cluster.nodes))
    while term < 2**40:
        term = await until_printed(watch, "a serves")


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["certificate", "nginx"])
async def test_a_member_joins_and_leaves_on_other_routes(tmp_path, stack, start, kind):
    route = await stack.enter_async_context(open_route(tmp_path, kind))
    member = await start(route, "readme", "a", **route.variables)
    assert await until_printed(member, "working under")
    member.terminate()
    assert await member.wait() == 0


@pytest.mark.parametrize(
    ("kind", "has_ca", "message"),
    [
        ("node", False, "this client has no TLS:"),
        ("node", True, "this client has no TLS certificate"),
        ("server", True, "not that of a node"),
    ],
)
async def test_a_failed_handshake_is_explained(tmp_path, stack, start, kind, has_ca, message):
    ca, server = certs.create_authority(tmp_path), grpc.aio.server()
    cert, key = map(Path.read_bytes, certs.issue(tmp_path, "n1", kind=kind, hosts=["127.0.0.1"]))
    own = grpc.ssl_server_credentials([(key, cert + ca.read_bytes())], ca.read_bytes(), True)
    nodes = SimpleNamespace(endpoints=[f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', own)}"])
    await server.start()
    stack.push_async_callback(server.stop, None)
    await until_printed(await start(nodes, "lock", "a", COORD_CA=str(ca) * has_ca), message)
