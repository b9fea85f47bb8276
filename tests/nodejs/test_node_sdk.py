"""Programs that have installed the Node.js SDK outside the checkout, with real nodes."""

import asyncio
import os
import re
import shutil
import signal
import sys
import termios
from asyncio.subprocess import PIPE, STDOUT
from contextlib import AsyncExitStack, suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

import coord
from coord.api.v1 import admin_pb2, discovery_pb2, discovery_pb2_grpc
from coord.config import certs
from coord.daemon.local import LocalCluster
from coord.errors import LockTimeout
from coord.wire.states import decode_state
from tests.support.cluster.failsafe import admin
from tests.support.cluster.identity import identity
from tests.support.cluster.restore import SETTINGS, reconfigure_as_new_cluster
from tests.support.cluster.routes import open_route
from tests.support.node_sdk import SDK, install_nodejs, install_packages, install_sdk
from tests.support.recipes import PIPELINE, http_status, until_pipeline_runs, wrote_again
from tests.support.releases.sdk_programs import code_blocks
from tests.support.requirements import ROOT
from tests.support.router import RouterProcess, calling, join, until_answers, until_more
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("npm")]

GROUP = '[[group]]\nname = "payments"\n'
LONG_LEASE = '[timing]\nlease_default = "20s"\n'
PRELUDE = """
import { execSync, spawn } from 'node:child_process'
import crypto from 'node:crypto'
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
RECIPES = code_blocks((SDK / "README.md").read_text(), "js")


def extended(*values, **options):
    return pytest.param(*values, marks=pytest.mark.extended, **options)


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    project = install_sdk(tmp_path_factory.mktemp("node"))
    (project / "readme.mjs").write_text(RECIPES[0])
    shutil.copy(ROOT / "examples/javascript/service.js", project / "example.cjs")
    return project


@pytest.fixture(scope="module", params=["installed", extended("newest")])
def nodejs(request, tmp_path_factory):
    if request.param == "installed":
        return shutil.which("node")
    return install_nodejs(tmp_path_factory.mktemp("nodejs"))


@pytest.fixture
def recipe(project):
    def recipe(word, undefined=""):
        """The README's block with that word, in place of the call in the README's first program."""
        (block,) = (one for one in RECIPES if word in one)
        before, after = re.split(r"^await client\.run.*\n", RECIPES[0], flags=re.M)
        name = f"{next(NUMBERS)}.mjs"
        (project / name).write_text(before + undefined + block + after)
        return name

    return recipe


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


async def until_members(cluster, count):
    async def are_there():
        request = discovery_pb2.ListMembersRequest(group="payments")
        async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
            stub = discovery_pb2_grpc.DiscoveryServiceStub(channel)
            return len((await stub.ListMembers(request)).members) == count

    await eventually(are_there)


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

        const [listener] = await client.withLock(job, async () => {
          const started = client.withLock(job, () => 'its turn')
          for (const limit of [{ noWait: true }, { timeoutMs: 1000 }]) {
            await assert.rejects(client.withLock({ ...job, ...limit }, unused), { code: 'LOCKED' })
          }
          return [started]
        })
        assert.equal(await listener, 'its turn')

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
        ended.push(assert.rejects(held[0], { code: 'LOST', message: /closed/ }))
        await Promise.all([client.close(), client.close(), ...ended])
        await assert.rejects(client.withLock(job, unused), { code: 'CLOSED' })

        const withNext = (work, signal) => {
          const next = new Client({ ...configFromEnv(), logger: {} })
          const call = next.withLock({ ...job, noWait: true, signal }, () => work(next))
          return call.finally(() => next.close())
        }
        const closes = (next) => next.close().then(() => { throw own })
        await assert.rejects(withNext(closes), { code: 'LOST', cause: own })
        const finishes = async (next) => (queueMicrotask(() => next.close()), 'done')
        assert.equal(await withNext(finishes), 'done')
        const first = new AbortController()
        const cancels = async (next) => (first.abort(), await next.close(), 'own')
        assert.equal(await withNext(cancels, first.signal), 'own')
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


async def test_waiters_with_a_blocked_event_loop_give_the_lock_up(one_node, stack, start):
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    program = """
        const timed = { ...lock, timeoutMs: 90_000 }
        const calls = Array.from({ length: 40 }, () => client.withLock(timed, () => say('it ran')))
        say('blocked')
        blockUntilInput()
        const codes = (await Promise.allSettled(calls)).map(({ reason }) => reason?.code)
        say('results:', ...new Set(codes), 'only')
        const later = client.withLock(lock, () => 'in time')
        execSync('sleep 0.3')
        await report(later)
    """
    async with coord.lock("payments", endpoints=cluster.endpoints):
        process = await start(cluster, program)
        await until_members(cluster, 41)
    # That is less than a release timeout for each waiter.
    async with coord.lock("payments", endpoints=cluster.endpoints, timeout_ms=30_000):
        process.stdin.close()
        await until_printed(process, "results: UNAVAILABLE only")
    await until_printed(process, "result: in time")


@pytest.mark.extended
async def test_a_waiter_without_a_timeout_outlasts_a_blocked_event_loop(one_node, start):
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    program = """
        const call = client.withLock(lock, () => 'it ran')
        const other = { name: 'other', create: true }
        await client.withLock(other, () => (say('busy'), execSync('sleep 4')))
        await report(call)
    """
    async with coord.lock("payments", endpoints=cluster.endpoints):
        process = await start(cluster, program)
        await until_printed(process, "busy")
    await until_printed(process, "result: it ran")


@pytest.mark.extended
async def test_only_the_time_after_the_grant_counts_against_a_waiter(one_node, start):
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "3s"\n')
    program = "const call = client.withLock(lock, () => 1); blockUntilInput(); await report(call)"
    client = coord.Client(cluster.endpoints)
    async with client:
        async with coord.lock("payments", endpoints=cluster.endpoints):
            process = await start(cluster, program)
            await until_members(cluster, 2)
            await asyncio.sleep(4)  # The loop is blocked for longer than the timeout.
        await eventually(lambda: client.primary("payments"))
    process.stdin.close()
    await until_printed(process, "result: 1")


DERIVES = "crypto.pbkdf2('', '', 2 ** 31 - 1, 64, 'sha512', done)"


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
        extended("await fs.promises.readFile(process.argv[2])", 70, id="blocks-a-pool-thread"),
        pytest.param(f"await new Promise((done) => {DERIVES})", 70, id="computes-in-the-pool"),
        extended(f"const done = () => {{}}; {DERIVES}; for (;;);", 70, id="computes-in-both"),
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
    async with asyncio.timeout(30):
        assert b"it went on" not in await process.stdout.read()
    assert await exit_status(process) == status
    await eventually(lambda: not is_running(child))


@pytest.mark.extended
async def test_a_forced_exit_leaves_pipes_terminal_and_status_as_an_ordinary_one(
    one_node, stack, start
):
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    terminal = os.openpty()
    for end in terminal:
        stack.callback(os.close, end)
    modes = termios.tcgetattr(terminal[1])
    program = """
    process.stdin.setRawMode(true)
    process.on('exit', () => { process.exitCode = 5 })
    await client.withLock(lock, () => new Promise(() => console.log('working')))
    """
    script = f'"$@" <{os.ttyname(terminal[1])}; echo status $?; cat /proc/self/fdinfo/1'
    process = await start(cluster, program, prefix=("sh", "-c", script, "sh"))
    await until_printed(process, "working")
    await standby(stack, cluster)
    stack.callback(asyncio.create_task(switch_over(cluster)).cancel)
    await exit_status(process)
    status, flags = re.search(
        rb"(?s)status (\d+)\npos:.*?flags:\s*(\d+)", await process.stdout.read()
    ).groups()
    assert (int(status), int(flags, 8) & os.O_NONBLOCK) == (5, 0)
    assert termios.tcgetattr(terminal[1]) == modes


WRITES = """
const file = fs.openSync(path, 'w'), write = (text) => fs.write(file, text, () => {})
const logger = { info: write, warn: write, error: write }
"""
PINO = "import pino from 'pino'; const logger = pino(pino.destination({ dest: path, sync: false }))"
WINSTON = """
import winston from 'winston'
const transports = [new winston.transports.File({ filename: path })]
const logger = winston.createLogger({ transports })
"""
BUFFERS = """
const logger = { info() {}, error: () => process.on('exit', () => { for (;;); }) }
"""
HANGS = "const logger = { info() {}, error() { fs.readFile(`${path}.fifo`, () => {}) } }"


@pytest.mark.parametrize(
    ("logger", "packages", "status"),
    [
        pytest.param(WRITES, [], 70, id="writes"),
        extended(PINO, ["pino@9"], 70, id="pino"),
        extended(WINSTON, ["winston@3"], 70, id="winston"),
        extended(HANGS, [], 70, id="hangs"),
        extended(BUFFERS, [], -9, id="hangs-at-the-exit"),
    ],
)
async def test_a_forced_exit_says_why_with_a_logger_that_writes_in_the_background(
    tmp_path, project, one_node, stack, start, logger, packages, status
):
    if packages:
        install_packages(project, *packages)
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1s"\n')
    os.mkfifo(tmp_path / "log.fifo")
    program = f"""
        const path = process.argv[2]
        {logger}
        const logging = new Client({{ ...configFromEnv(), logger }})
        await logging.withLock(lock, () => new Promise(() => say('working')))
    """
    process = await start(cluster, program, log := tmp_path / "log")
    await until_printed(process, "working")
    await standby(stack, cluster)
    stack.callback(asyncio.create_task(switch_over(cluster)).cancel)
    assert await exit_status(process) == status
    assert b"exiting, because" in await process.stdout.read()
    assert logger in (HANGS, BUFFERS) or b"exiting, because" in log.read_bytes()


@pytest.mark.extended
@pytest.mark.needs("root", "namespaces")
@pytest.mark.parametrize("shell", [True, False], ids=["shell", "no-shell"])
@pytest.mark.parametrize(
    "work", ["for (;;);", f"await new Promise((done) => {DERIVES})"], ids=["loop", "pool"]
)
async def test_a_busy_first_process_of_a_container_exits_too(one_node, stack, start, work, shell):
    cluster = await one_node(GROUP + 'lease = "30s"\nrelease_timeout = "1s"\n')
    prefix = ["unshare", "--pid", "--fork", "--mount-proc"]
    if not shell:
        prefix += ["sh", "-c", 'mount --bind /dev/null /bin/sh && exec "$@"', "sh"]
    program = f"await client.run(member, async () => {{ say('working as', process.pid); {work} }})"
    process = await start(cluster, program, prefix=prefix)
    await until_printed(process, "working as 1")
    await standby(stack, cluster)
    stack.callback(asyncio.create_task(switch_over(cluster)).cancel)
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


async def test_the_readmes_command_ends_before_its_lock(tmp_path, one_node, stack, start, recipe):
    cluster = await one_node(LONG_LEASE)
    process = await start(cluster, recipe("child_process"), PIPELINE, FOLDER=str(tmp_path))
    await until_pipeline_runs(tmp_path)
    process.terminate()
    async with coord.lock("invoices", endpoints=cluster.endpoints, create=True):
        assert not await wrote_again(tmp_path)
    assert await exit_status(process) == 1
    assert await exit_status(await start(cluster, recipe("child_process"), "true")) == 0


async def test_the_readmes_handler_holds_up_a_handover(one_node, stack, start, recipe):
    """The program also gets its signal twice."""
    cluster = await one_node(LONG_LEASE + GROUP + 'release_timeout = "1m"\n')
    port = cluster.spare_ports[0]
    save = """
        async function save() {
          console.log('saving')
          await once(process.stdin.resume(), 'end')
        }
    """
    async with AsyncExitStack() as others:
        await eventually((await standby(others, cluster)).terms)
        process = await start(cluster, recipe("createServer", save), "a", PORT=str(port))
        await until_printed(process, "joined the group")
        assert await http_status(port) == 503
    await until_printed(process, "starting the work")
    successor = await standby(stack, cluster)
    write = asyncio.create_task(http_status(port))
    await until_printed(process, "saving")
    process.terminate()
    await until_printed(process, "stopping the work")
    process.terminate()
    assert await http_status(port) == 503
    assert not successor.terms()
    process.stdin.close()
    assert await write == 200
    await eventually(successor.terms)
    assert await exit_status(process) == 0


async def test_the_readmes_lock_has_a_long_lease(one_node, start, recipe):
    cluster = await one_node("")
    settle = "const settle = () => new Promise(() => console.log('settling'))\n"
    await until_printed(await start(cluster, recipe("orders/17", settle)), "settling")
    state = decode_state((await admin(cluster, "Backup", admin_pb2.BackupRequest())).state)
    assert [session.ttl_ms for session in state.sessions.values()] == [60_000]


SUITE = """
test('a job', async () => {
  const client = new Client(configFromEnv())
  timers.useFakeTimers({ now: new Date('2040-02-01') })
  expect(await client.withLock({ name: 'job', create: true }, (grant) => {
    timers.advanceTimersByTime(1e10)
    return grant.valid()
  })).toBe(true)
  await client.close()
  fs.appendFileSync(process.env.THREADS, `${fs.readdirSync('/proc/self/task').length} `)
}, 60_000)
"""
JEST = """
const fs = require('node:fs'), timers = jest
jest.useFakeTimers()
const { Client, configFromEnv } = require('coordSDK')
"""
VITEST = """
import fs from 'node:fs'
import { Client, configFromEnv } from 'coordSDK'
import { expect, test, vi as timers } from 'vitest'
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("package", "imports", "command"),
    [
        ("jest@30", JEST, ["jest/bin/jest.js", "--runInBand", "--rootDir"]),
        ("vitest@5", VITEST, ["vitest/vitest.mjs", "run", "--no-file-parallelism", "--root"]),
    ],
    ids=["jest", "vitest"],
)
async def test_a_suite_with_fake_timers_gets_its_locks_and_leaks_no_thread(
    tmp_path, project, nodejs, one_node, package, imports, command
):
    install_packages(project, package)
    cluster = await one_node(LONG_LEASE)
    suite = project / f"suite{next(NUMBERS)}"
    suite.mkdir()
    for number in range(5):
        (suite / f"{number}.test.js").write_text(imports + SUITE)
    threads = tmp_path / "threads"
    variables = {"COORD_ENDPOINTS": cluster.endpoints[0], "THREADS": str(threads)}
    process = await asyncio.create_subprocess_exec(
        nodejs, f"node_modules/{command[0]}", *command[1:], suite, cwd=project, env=variables
    )
    assert await process.wait() == 0
    counts = list(map(int, threads.read_text().split()))
    assert len(counts) == 5
    assert counts[-1] <= counts[0] + 1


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
    name = await identity(cluster)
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
