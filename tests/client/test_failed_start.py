"""A start that is cancelled or fails leaves no session, task, thread or connection behind."""

import asyncio
import itertools
import signal
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest

import coord
from coord.client.runtime import fork
from coord.errors import NotFound, Unavailable
from tests.support.client.fake_cluster import FakeCluster
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(threaded_cluster):
    """No session ends unless it is closed."""
    threaded_cluster.lease_ms = 3_600_000
    return threaded_cluster


def connections(cluster):
    """The open TCP connections to the cluster's nodes."""
    ports = {f"{int(endpoint.split(':')[1]):04X}" for endpoint in cluster.endpoints}
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
    rows = [row.split() for one in tables if one.exists() for row in one.read_text().splitlines()]
    return [row for row in rows if row[3] == "01" and row[2].split(":")[1] in ports]


@asynccontextmanager
async def leaves_nothing(cluster, member):
    tasks = asyncio.all_tasks()
    yield
    assert not cluster.sessions
    assert not member.is_primary()
    assert member not in fork._users

    def left():
        return [*(asyncio.all_tasks() - tasks), *connections(cluster), *cluster.sessions]

    with suppress(TimeoutError):
        async with asyncio.timeout(10):
            while remaining := left():  # noqa: ASYNC110
                await asyncio.sleep(0.02)
    assert not remaining


class Interrupted:
    """Awaits a coroutine, and calls `interrupt` when it is suspended for the `step`th time."""

    def __init__(self, coroutine, step, interrupt):
        self._coroutine, self._step, self._interrupt = coroutine, step, interrupt
        self.reached = False

    def __await__(self):
        resume, value = self._coroutine.send, None
        for step in itertools.count():
            try:
                waiting = resume(value)
            except StopIteration:
                return
            if step == self._step:
                self.reached = True
                self._interrupt()
            try:
                resume, value = self._coroutine.send, (yield waiting)
            except BaseException as error:
                resume, value = self._coroutine.throw, error


@pytest.fixture
async def create(cluster, tmp_path):
    """Creates members with every option that adds a step to the start."""

    async def witness(reader, writer):
        await reader.readline()
        writer.write(b'{"witness": "ab"}\n')
        writer.close()

    def create(shared=False, **options):
        connection = {"endpoints": cluster.endpoints, "token": lambda: "secret"}
        options = {"witness": str(tmp_path / "s"), "state_file": tmp_path / "state"} | options
        if shared:
            return coord.SharedConnection(**connection).member("payments", "a", **options)
        return coord.Member("payments", "a", **connection, **options)

    async with await asyncio.start_unix_server(witness, tmp_path / "s"):
        yield create


async def cancel_until_done(task):
    while task.cancel():  # noqa: ASYNC110
        await asyncio.sleep(0)


@pytest.mark.parametrize("shared", [False, True], ids=["alone", "shared"])
@pytest.mark.parametrize("how", ["cancel", "cancel repeatedly", "close"])
async def test_a_start_that_is_ended_at_each_await(cluster, create, shared, how):
    async def start(member, step, helpers):
        task = asyncio.current_task()
        interrupt = {
            "cancel": task.cancel,
            "cancel repeatedly": lambda: helpers.append(
                asyncio.create_task(cancel_until_done(task))
            ),
            "close": lambda: helpers.append(asyncio.create_task(member.close())),
        }[how]
        await Interrupted(member.start(), step, interrupt)

    for step in itertools.count():
        member, helpers = create(shared), []
        async with leaves_nothing(cluster, member):
            starting = asyncio.create_task(start(member, step, helpers))
            await asyncio.wait({starting})
            await asyncio.gather(*helpers)
            if finished := not (starting.cancelled() or helpers):
                starting.result()
                await member.close()
            elif how == "close":
                with suppress(Unavailable):
                    starting.result()
            elif not starting.cancelled():  # The start was over before the first cancellation.
                await member.close()
        if finished:
            break
        async with member:
            await member.until_primary()
    assert step >= 6


@pytest.mark.parametrize("shared", [False, True], ids=["alone", "shared"])
async def test_a_start_that_is_cancelled_as_each_message_is_sent_or_received(
    cluster, create, shared, monkeypatch
):
    """These moments lie within one await of `start`."""
    for method in ("_send_opened", "_beats"):
        member, loop = create(shared, state_file="/dev/null/unwritable"), asyncio.get_running_loop()
        original = getattr(cluster, method)

        async def join(member=member):
            async with member:
                await asyncio.Future()

        with monkeypatch.context() as patch:
            async with leaves_nothing(cluster, member):
                joining = asyncio.create_task(join())

                def cancel_first(*args, original=original, loop=loop, joining=joining):
                    loop.call_soon_threadsafe(joining.cancel)
                    original(*args)

                patch.setattr(cluster, method, cancel_first)
                await asyncio.wait({joining})
                await member.close()


async def test_a_timeout_before_opened_arrives(cluster, create, monkeypatch):
    """The fake nodes answer the withdrawal like any Open."""
    send_opened = cluster._send_opened

    def answer_only_withdrawals(stream, session):
        if cluster.received[-1][2].withdrawn:
            send_opened(stream, session)

    monkeypatch.setattr(cluster, "_send_opened", answer_only_withdrawals)
    member = create(open_timeout_ms=1000)
    async with leaves_nothing(cluster, member):
        with pytest.raises(Unavailable, match="no node confirmed"):
            await member.start()
    assert cluster.count("close")
    assert not cluster.count("beats")


async def test_starts_that_fail_by_themselves(cluster, tmp_path):
    failures = {
        NotFound: coord.Member("unknown", "a", endpoints=cluster.endpoints),
        OSError: coord.Member("payments", "a", endpoints=cluster.endpoints, token=tmp_path / "no"),
    }
    for error, member in failures.items():
        async with leaves_nothing(cluster, member):
            with pytest.raises(error):
                await member.start()


async def test_the_other_members_of_a_shared_connection_go_on():
    async with FakeCluster(lease_ms=3_600_000) as cluster, AsyncExitStack() as stack:
        shared = coord.SharedConnection(endpoints=cluster.endpoints)
        first = await stack.enter_async_context(shared.member("payments", "a"))
        grant = await first.until_primary()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await shared.member("payments", "b").start()
        assert [one.open_request.member for one in cluster.sessions.values()] == ["a"]
        assert first.term() == grant.term


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_in_the_blocking_start(cluster, tmp_path, monkeypatch, number):
    send_opened = cluster._send_opened

    def signal_twice(stream, session):
        program.process.send_signal(number)
        if cluster.received[-1][2].withdrawn:
            send_opened(stream, session)

    monkeypatch.setattr(cluster, "_send_opened", signal_twice)
    with Programs(tmp_path, cluster.endpoints) as programs:
        program = programs.script("""
            import os, signal, sys, coord.sync
            signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            try:
                coord.sync.Member("payments", "a").start()
            except (KeyboardInterrupt, SystemExit):
                os._exit(3)
        """)
        program.finish(3)
    wait_for(lambda: cluster.opened and not cluster.sessions, lambda: cluster.sessions)
