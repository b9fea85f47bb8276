"""Programs that have installed the Node.js SDK outside the checkout, with real nodes."""

import asyncio
import os
import re
import shutil
import signal
import sys
from asyncio.subprocess import PIPE, STDOUT
from contextlib import AsyncExitStack, suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.config import certs
from coord.daemon.local import LocalCluster
from coord.errors import LockTimeout
from tests.support.cluster.failsafe import admin
from tests.support.cluster.restore import SETTINGS, reconfigure_as_new_cluster
from tests.support.cluster.routes import open_route
from tests.support.node_sdk import SDK, install_newest_node, install_sdk
from tests.support.requirements import ROOT
from tests.support.router import RouterProcess, calling, join, until_answers, until_more
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("npm")]

GROUP = '[[group]]\nname = "payments"\n'
LONG_LEASE = '[timing]\nlease_default = "20s"\n'
PRELUDE = """
import { execSync, spawn } from 'node:child_process'
import { getEventListeners, once } from 'node:events'
import fs from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, configFromEnv } from 'coordSDK'

const client = new Client(configFromEnv())
const member = { group: 'payments', id: 'a' }, lock = { name: 'payments', create: true }
const say = (...words) => fs.writeSync(1, `${words.join(' ')}\\n`)
const report = (call) => call.then(
  (value) => say('result:', value), (error) => say('result:', error.code ?? error, error.message))
const untilStopped = async ({ signal, term }) => {
  say('working under term', term)
  if (!signal.aborted) await once(signal, 'abort')
}
const input = () => once(process.stdin.resume(), 'end')
const blockUntilInput = () => execSync('cat', { stdio: 'inherit' })
"""
WATCH = """
for await (const one of client.watchPrimary(process.argv[2] ?? 'payments')) {
  say(one?.serving ? `${one.member} serves under term ${one.term}` : 'nobody serves')
}
"""
MEMBER = "await report(client.run(member, untilStopped))"
LOCK = "await report(client.withLock(lock, untilStopped))"
NUMBERS = count()


def extended(*values, **options):
    return pytest.param(*values, marks=pytest.mark.extended, **options)


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    project = install_sdk(tmp_path_factory.mktemp("node"))
    source = re.search(r"```js\n(.*?)```", (SDK / "README.md").read_text(), re.DOTALL)[1]
    (project / "readme.mjs").write_text(source)
    shutil.copy(ROOT / "examples/javascript/service.js", project / "example.cjs")
    return project


@pytest.fixture(scope="module", params=["installed", extended("newest")])
def nodejs(request, tmp_path_factory):
    if request.param == "installed":
        return shutil.which("node")
    return install_newest_node(tmp_path_factory.mktemp("nodejs"))


@pytest.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


@pytest.fixture
def start(project, nodejs, stack):
    def kill(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    async def start(cluster, program, *arguments, prefix=(), **variables):
        """`program` is a file of the project, or the source that follows PRELUDE."""
        if not re.fullmatch(r"\w+\.[cm]js", program):
            source, program = PRELUDE + program, f"{next(NUMBERS)}.mjs"
            (project / program).write_text(source)
        variables.setdefault("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        process = await asyncio.create_subprocess_exec(
            *(*prefix, nodejs, project / program, *arguments),
            env=variables | {"PATH": os.environ["PATH"]},
            stdin=PIPE,
            stdout=PIPE,
            stderr=STDOUT,
            start_new_session=True,
        )
        stack.push_async_callback(process.communicate)
        stack.callback(kill, process)
        return process

    return start


@pytest.fixture
def one_node(tmp_path, stack):
    async def one_node(settings):
        cluster = LocalCluster(tmp_path, nodes=1, settings=settings)
        await stack.enter_async_context(cluster)
        return await with_group(cluster) if GROUP in settings else cluster

    return one_node


async def with_group(cluster):
    """The leader creates the configured groups a moment after its election."""

    async def has_group():
        return (await cluster.status(await cluster.ready())).groups

    await eventually(has_group)
    return cluster


async def until_printed(process, text):
    """Returns the term in that line, or 0."""
    async with asyncio.timeout(60):
        async for line in process.stdout:
            print(process.pid, line)
            assert b"Warning" not in line
            if text in line.decode():
                return int((re.findall(rb"term (\d+)", line) or [0])[0])
    raise AssertionError(f"it exited without printing {text!r}")


def exit_status(process):
    return asyncio.wait_for(process.wait(), 60)


async def standby(stack, cluster):
    member = coord.Member(endpoints=cluster.endpoints, group="payments", member="b")
    await stack.enter_async_context(member)
    await eventually(member.lease_left_ms)
    return member


def switch_over(cluster, to="b"):
    return admin(cluster, "Switchover", admin_pb2.SwitchoverRequest(group="payments", to=to))


async def until_recorded(cluster, causes, evidence=""):
    async def is_recorded():
        request = admin_pb2.ListTransitionsRequest(group="payments")
        history = (await admin(cluster, "ListTransitions", request)).transitions
        print([(one.cause, one.evidence) for one in history])
        return any(one.cause in causes.split() and evidence in one.evidence for one in history)

    await eventually(is_recorded)


async def test_programs_with_import_and_require_fail_over_with_tls(tmp_path, stack, start):
    cluster = await stack.enter_async_context(SecureCluster(tmp_path, GROUP + 'lease = "5s"\n'))
    await with_group(cluster)
    access = cluster.variables("member")
    watch = await start(cluster, WATCH, **access)
    lost = await start(cluster, "await report(client.primary('ledger'))", **access)
    stranger = await start(cluster, MEMBER, **access | {"COORD_TOKEN": "wrong"})
    await until_printed(watch, "nobody serves")
    await until_printed(lost, "result: NOT_FOUND")
    await until_printed(stranger, "result: DENIED")

    first = await start(cluster, "readme.mjs", "a", **access)
    term = await until_printed(watch, "a serves")
    second = await start(cluster, "example.cjs", "b", **access)
    first.kill()
    assert await until_printed(second, "b is primary") > term
    next_term = await until_printed(watch, "b serves")
    asker = await start(cluster, "say('term', (await client.primary('payments')).term)", **access)
    assert await until_printed(asker, "term") == next_term
    second.terminate()
    await until_printed(second, "no longer primary: the term has ended: the member is leaving")
    assert [await exit_status(one) for one in (second, asker, lost, stranger)] == [0] * 4


async def test_locks_in_node_and_python_exclude_each_other(one_node, stack, start):
    cluster = await one_node(LONG_LEASE)
    name = "/Müller 🔒" * 20
    options = {"endpoints": cluster.endpoints, "create": True}
    program = """
        lock.name = process.argv[2]
        await report(client.withLock({ ...lock, noWait: true }, say))
        await report(client.withLock({ ...lock, timeoutMs: 3000 }, say))
        await report(client.withLock(lock, async ({ term }) => {
          await report(client.withLock(lock, say))
          say('locked under term', term)
          await input()
          return 42
        }))
    """
    async with coord.lock(name, **options) as first:
        waiter = await start(cluster, program, name)
        await until_printed(waiter, "result: LOCKED the lock is not free:")
        await until_printed(waiter, "result: LOCKED the lock is not free, and the time")
    await until_printed(waiter, "result: LOCKED")  # It is not reentrant.
    term = await until_printed(waiter, "locked under")
    with pytest.raises(LockTimeout):
        await stack.enter_async_context(coord.lock(name, timeout_ms=0, **options))
    waiter.stdin.close()
    await until_printed(waiter, "result: 42")
    async with coord.lock(name, timeout_ms=0, **options) as last:
        assert first.term < term < last.term
    assert await exit_status(waiter) == 0


async def test_what_a_caller_gets(one_node, start):
    """Each line of the program asserts one outcome. It must then end by itself."""
    cluster = await one_node(LONG_LEASE + GROUP)
    program = """
        import assert from 'node:assert/strict'
        import { AsyncLocalStorage } from 'node:async_hooks'
        import { createRequire } from 'node:module'
        import { Term } from 'coordSDK/testing'

        assert.equal(createRequire(import.meta.url)('coordSDK').Client, Client)
        assert.equal(new Term({ term: 7n }).grant.term, 7n)
        const own = new RangeError('own'), isOwn = (error) => error === own
        const job = { name: 'job', create: true }, unused = () => assert.fail('it ran')
        await assert.rejects(client.withLock(job, () => { throw own }), isOwn)
        await assert.rejects(client.withLock(job, () => Promise.reject()), (error) => !error)
        await assert.rejects(client.withLock({ name: 'job2' }, unused), { code: 'NOT_FOUND' })
        await assert.rejects(client.withLock({ ...job, leaseMs: 1e9 }, unused), /lease_max/)
        assert.equal((await client.withLock(job, (grant) => grant)).valid(), false)
        assert.equal(await client.withLock({ ...job, timeoutMs: Infinity }, () => 1), 1)
        const storage = new AsyncLocalStorage()
        assert.equal(await storage.run(5, () => client.withLock(job, () => storage.getStore())), 5)
        await client.withLock({ ...job, name: 'cron', minHoldMs: 60_000 }, () => {})
        const again = client.withLock({ ...job, name: 'cron', noWait: true }, unused)
        await assert.rejects(again, { code: 'LOCKED' })

        const caller = new AbortController()
        assert.equal(await client.withLock({ ...job, signal: caller.signal }, (grant) => {
          caller.abort(own)
          return [grant.valid(), grant.signal.reason.message].join()
        }), 'false,own')
        await assert.rejects(client.withLock({ ...job, signal: caller.signal }, unused), isOwn)

        const { signal } = new AbortController()
        let holders = 0
        await Promise.all(Array.from({ length: 15 }, () =>
          client.withLock({ ...job, signal }, async () => {
            assert.equal(++holders, 1)
            await sleep(1)
            holders--
          })))
        assert.deepEqual(getEventListeners(signal, 'abort'), [])

        // An abort at any moment around the grant leaves no lock behind.
        for (let ms = 0; ms < 20; ms++) {
          await client.withLock({ ...job, signal: AbortSignal.timeout(ms) }, () => {}).catch(say)
        }
        await client.withLock({ ...job, timeoutMs: 10_000 }, () => {})

        assert.equal(await client.primary('payments'), null)
        assert.equal(await client.run(member, () => 'ignored'), undefined)
        await assert.rejects(client.run(member, () => { throw own }), isOwn)
        const leaving = new AbortController()
        await client.run({ ...member, signal: leaving.signal }, async ({ signal }) => {
          leaving.abort()
          await sleep(60_000, null, { signal })
        })

        const held = await new Promise((resolve) => {
          const call = client.withLock(job, (grant) => (resolve([call]), untilStopped(grant)))
        })
        const late = client.withLock({ ...job, signal: AbortSignal.timeout(3000) }, unused)
        await assert.rejects(late, { code: 'LOCKED' })
        const watch = async () => { for await (const _ of client.watchPrimary('payments')); }
        const ended = [client.withLock(job, unused), client.run(member, untilStopped), watch()]
          .map((call) => assert.rejects(call, { code: 'CLOSED' }))
        await Promise.all([client.close(), client.close(), ...ended, ...held])
        await assert.rejects(client.withLock(job, unused), { code: 'CLOSED' })

        const next = new Client({ ...configFromEnv(), logger: {} })
        await next.withLock({ ...job, noWait: true }, () => next.close())
        say('all as expected')
    """
    process = await start(cluster, program)
    await until_printed(process, "all as expected")
    assert await exit_status(process) == 0


async def test_nothing_keeps_the_process_alive_when_no_node_answers(stack, start):
    silent = await asyncio.start_server(lambda *ends: stack.callback(ends[1].close), "127.0.0.1", 0)
    stack.callback(silent.close)
    nodes = SimpleNamespace(endpoints=[f"127.0.0.1:{silent.sockets[0].getsockname()[1]}"])
    program = "await report(client.withLock({ ...lock, timeoutMs: 500 }, say))"
    for variables in ({}, {"COORD_CLUSTER": "shop/a1"}):
        process = await start(nodes, program, **variables)
        await until_printed(process, "result: UNAVAILABLE")
        assert await exit_status(process) == 0


FAILS = "async (grant) => { say('working under'); await input(); throw new Error('own') }"


@pytest.mark.parametrize(
    ("program", "event", "result", "causes", "evidence"),
    [
        # The leader may get the member's report of its failure before the release, and act on it.
        pytest.param(
            f"await report(client.run(member, {FAILS}))",
            *("failure", "Error: own", "released unhealthy", ": the work r"),
            id="member-failure",
        ),
        extended(MEMBER, "switchover", "", "switchover", "", id="member-switchover"),
        extended(MEMBER, "freeze", "", "expired", "its process stalled for", id="member-freeze"),
        pytest.param(LOCK, "switchover", "LOST", "switchover", "", id="lock-switchover"),
        pytest.param(LOCK, "freeze", "LOST", "expired", "its process stalled", id="lock-freeze"),
    ],
)
async def test_an_event_has_the_outcome_that_it_has_in_go(
    one_node, stack, start, program, event, result, causes, evidence
):
    cluster = await one_node(GROUP + 'lease = "6s"\n')
    process = await start(cluster, program)
    await until_printed(process, "working under")
    successor = await standby(stack, cluster)
    if event == "failure":
        process.stdin.close()
    elif event == "freeze":
        process.send_signal(signal.SIGSTOP)
    else:
        await switch_over(cluster)
    await eventually(successor.terms)
    if event == "freeze":
        process.send_signal(signal.SIGCONT)
    if result:
        await until_printed(process, f"result: {result}")
        assert await exit_status(process) == 0
    await until_recorded(cluster, causes, evidence)


@pytest.mark.extended
async def test_after_a_freeze_the_grant_is_invalid_before_any_timer_runs(one_node, stack, start):
    cluster = await one_node(GROUP)
    work = "({ valid }) => { say(valid()); process.kill(process.pid, 'SIGSTOP'); say(valid()) }"
    process = await start(cluster, f"await report(client.withLock(lock, {work}))")
    await until_printed(process, "true")
    await eventually((await standby(stack, cluster)).terms)
    process.send_signal(signal.SIGCONT)
    await until_printed(process, "false")
    await until_printed(process, "result: LOST")


async def test_synchronous_work_and_a_full_thread_pool_keep_a_lock(
    tmp_path, one_node, stack, start
):
    cluster = await one_node(GROUP + 'lease = "5s"\nrelease_timeout = "1s"\n')
    os.mkfifo(fifo := tmp_path / "fifo")
    program = """
        await report(client.withLock(lock, ({ valid }) => {
          for (let i = 0; i < 8; i++) fs.open(process.argv[2], () => {})
          say('working')
          blockUntilInput()
          return valid()
        }))
    """
    process = await start(cluster, program, fifo)
    await until_printed(process, "working")
    other = coord.lock("payments", endpoints=cluster.endpoints, timeout_ms=6500)
    with pytest.raises(LockTimeout):
        await stack.enter_async_context(other)
    process.stdin.close()
    await until_printed(process, "result: true")


def is_running(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


@pytest.mark.parametrize(
    ("work", "status"),
    [
        pytest.param("await new Promise(() => {})", 70, id="waits"),
        pytest.param("for (;;);", 70, id="computes"),
        extended("blockUntilInput(); say('it went on')", 70, id="runs-a-command"),
        extended("fs.readFileSync(process.argv[2])", -9, id="blocks-in-a-system-call"),
        extended("await fs.promises.readFile(process.argv[2])", -9, id="blocks-a-pool-thread"),
    ],
)
async def test_work_that_does_not_stop_ends_with_the_process_and_its_children(
    tmp_path, one_node, stack, start, work, status
):
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    os.mkfifo(fifo := tmp_path / "fifo")
    child = "say('child under term', spawn('sleep', ['600']).pid)"
    program = f"await client.withLock(lock, async () => {{ {child}; {work} }})"
    process = await start(cluster, program, fifo)
    child = await until_printed(process, "child")
    await standby(stack, cluster)
    switchover = asyncio.create_task(switch_over(cluster))
    stack.callback(switchover.cancel)
    await until_printed(process, "exiting, because the work has not stopped in time")
    assert b"it went on" not in await process.stdout.read()
    assert await exit_status(process) == status
    await eventually(lambda: not is_running(child))


@pytest.mark.extended
@pytest.mark.needs("root", "namespaces")
async def test_a_busy_first_process_of_a_container_exits_too(one_node, start):
    cluster = await one_node(GROUP + 'lease = "30s"\nrelease_timeout = "1s"\n')
    program = "await client.run(member, () => { say('working as', process.pid); for (;;); })"
    process = await start(cluster, program, prefix=("unshare", "--pid", "--fork", "--mount-proc"))
    await until_printed(process, "working as 1")
    assert await exit_status(process) == 70


@pytest.mark.extended
@pytest.mark.parametrize("work", ["await new Promise(() => {})", "for (;;);", "blockUntilInput()"])
async def test_work_that_is_cut_off_ends_with_the_process(one_node, start, work):
    cluster = await one_node(GROUP + 'lease = "5s"\n')
    program = f"await client.withLock(lock, async () => {{ say('working'); {work} }})"
    process = await start(cluster, program)
    await until_printed(process, "working")
    await cluster.kill("n1")
    assert await exit_status(process) in (70, -9)  # It also waits for the command's output.


@pytest.mark.extended
async def test_the_history_says_that_a_member_exited(one_node, stack, start):
    cluster = await one_node(GROUP + 'lease = "6s"\nrelease_timeout = "2s"\n')
    program = "await client.run(member, () => new Promise(() => say('working')))"
    await until_printed(await start(cluster, program), "working")
    await standby(stack, cluster)
    await switch_over(cluster)
    await until_recorded(cluster, "switchover", "so it exits with status 70")


async def test_a_member_with_a_blocked_event_loop_gives_way_and_survives(one_node, stack, start):
    """The loop is blocked before the work begins, so nothing has to be ended by force."""
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    program = "const running = client.run(member, untilStopped); blockUntilInput(); await running"
    process = await start(cluster, program)
    client = await stack.enter_async_context(coord.Client(cluster.endpoints))
    await until_recorded(cluster, "released unhealthy", "its event loop is blocked")
    async with AsyncExitStack() as others:
        await eventually((await standby(others, cluster)).terms)
        term = (await client.primary("payments")).term
    process.stdin.close()
    assert await until_printed(process, "working under") > term


@pytest.mark.needs("haproxy")
async def test_planned_moves_of_the_example_fail_no_request(one_node, stack, start):
    cluster = await one_node(LONG_LEASE + GROUP)
    front, back, *_ = cluster.spare_ports
    router = await stack.enter_async_context(RouterProcess(cluster, front))
    names = {"COORD_GROUP": "payments", "COORD_MEMBER": "node"}
    service = await start(cluster, "service.mjs", COORD_ADDRESS=f"127.0.0.1:{back}", **names)
    await eventually(lambda: router.is_registered)
    await until_answers(front, "node")
    await join(stack, cluster, "python")
    async with calling(front) as outcomes:
        for name in ("python", "node"):
            await switch_over(cluster, name)
            await until_more(outcomes, name)
        service.terminate()
        assert await exit_status(service) == 0
        await until_more(outcomes, "python")
    assert set(outcomes.values()) == {"node", "python"}


@pytest.mark.extended
async def test_a_watch_learns_the_other_nodes_with_tls(tmp_path, stack, start):
    cluster = await stack.enter_async_context(SecureCluster(tmp_path, GROUP))
    await with_group(cluster)
    access = cluster.variables("member") | {"COORD_ENDPOINTS": cluster.endpoints[0]}
    watch = await start(cluster, WATCH, **access)
    await until_printed(watch, "nobody serves")
    other = access | {"COORD_ENDPOINTS": cluster.endpoints[1]}
    member = await start(cluster, "readme.mjs", "a", **other)
    await until_printed(watch, "a serves")
    await cluster.kill("n1")
    await start(cluster, "readme.mjs", "b", **other)
    member.terminate()
    assert await until_printed(watch, "b serves")


@pytest.mark.extended
async def test_a_watch_leaves_a_frozen_node(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path))
    await with_group(cluster)
    # With a named cluster, it begins at the first endpoint.
    header = (await cluster.status("n1")).header
    name = f"{header.cluster_id}/{header.cluster_uid}"
    watch = await start(cluster, WATCH, COORD_CLUSTER=name)
    await until_printed(watch, "nobody serves")
    node = cluster.nodes["n1"].process
    node.send_signal(signal.SIGSTOP)
    stack.callback(node.send_signal, signal.SIGCONT)
    await start(cluster, MEMBER, COORD_CLUSTER=name)
    assert await until_printed(watch, "a serves")


@pytest.mark.extended
async def test_members_share_the_slots_of_a_group(one_node, stack, start):
    cluster = await one_node(LONG_LEASE + GROUP + "slots = 4\n")
    client = await stack.enter_async_context(coord.Client(cluster.endpoints))

    async def owners_are(names):
        owners = [await client.primary("payments", slot=slot) for slot in range(4)]
        return sorted(owner.member for owner in owners if owner) == list(names)

    first = await start(cluster, "readme.mjs", "a")
    await eventually(lambda: owners_are("aaaa"))
    await start(cluster, "readme.mjs", "b")
    await eventually(lambda: owners_are("aabb"))
    first.terminate()
    await eventually(lambda: owners_are("bbbb"))
    assert await exit_status(first) == 0


@pytest.mark.extended
async def test_a_member_and_a_watch_follow_a_restore(tmp_path, stack, start):
    cluster = await stack.enter_async_context(LocalCluster(tmp_path, settings=SETTINGS))
    await with_group(cluster)

    async def backup(verb, *options):
        command = (sys.executable, "-c", "from coord.cli.main import main; main()", "backup", verb)
        arguments = (tmp_path / "backup", "--config", cluster.config, *options)
        assert await (await asyncio.create_subprocess_exec(*command, *arguments)).wait() == 0

    watch = await start(cluster, WATCH)
    await start(cluster, MEMBER)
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
    member = await start(route, "readme.mjs", "a", **route.variables)
    assert await until_printed(member, "working under")
    member.terminate()
    assert await exit_status(member) == 0


@pytest.mark.parametrize(
    ("kind", "host", "has_ca", "message"),
    [
        ("node", "127.0.0.1", False, "this client has no TLS:"),
        ("node", "127.0.0.1", True, "this client has no TLS certificate"),
        ("node", "localhost", True, "does not match certificate"),
        ("server", "127.0.0.1", True, "not that of a node"),
        (None, "127.0.0.1", True, "the node does not use TLS"),
    ],
)
async def test_a_failed_handshake_is_explained(tmp_path, stack, start, kind, host, has_ca, message):
    ca, server = certs.create_authority(tmp_path), grpc.aio.server()
    if kind:
        cert, key = map(Path.read_bytes, certs.issue(tmp_path, "n1", kind=kind, hosts=[host]))
        own = grpc.ssl_server_credentials([(key, cert + ca.read_bytes())], ca.read_bytes(), True)
        port = server.add_secure_port("127.0.0.1:0", own)
    else:
        port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    stack.push_async_callback(server.stop, None)
    nodes = SimpleNamespace(endpoints=[f"127.0.0.1:{port}"])
    await until_printed(await start(nodes, LOCK, COORD_CA=str(ca) * has_ca), message)
