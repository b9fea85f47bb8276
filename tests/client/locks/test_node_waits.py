"""The SDK's own waits for the nodes end no process, and do not hold up a cancelled caller."""

import asyncio
import os
import signal
from contextlib import contextmanager

import pytest

import coord.testing
from coord.errors import Unavailable
from tests.support.client.programs import Programs
from tools.polling import eventually

pytestmark = pytest.mark.slow

SETTINGS = """
[[group]]
name = "outer"
slots = 8
release_timeout = "200ms"

[[group]]
name = "inner"
lease = "60s"
slots = 8
"""
PROGRAM = """
import asyncio, sys, coord.sync
from contextlib import ExitStack, suppress

def wait(stop):
    with ExitStack() as stack:
        for _ in range(3 * (sys.argv[2] == "release")):
            stack.enter_context(coord.sync.lock("inner"))
        print("working")
        stop.wait()
        if sys.argv[2] == "lock":
            stack.enter_context(coord.sync.lock("inner"))
        elif sys.argv[2] == "client":
            stack.enter_context(coord.sync.Client(timeout_ms=60_000)).primary("inner")
        elif sys.argv[2] == "join":
            stack.enter_context(coord.sync.Member("inner", "a"))

def work(grant, stop):
    try:
        wait(stop)
    finally:
        member.close()

@coord.lock("outer")
async def cleanup():
    try:
        print("working")
        await asyncio.sleep(99)
    finally:
        async with coord.lock("inner"):
            pass

with suppress(coord.errors.Unavailable, coord.errors.LockLost):
    if sys.argv[1] == "member":
        with coord.sync.Member("service", "a") as member:
            member.run_while_primary(work)
    elif sys.argv[1] == "lock":
        with coord.sync.lock("outer") as grant:
            wait(grant.stop)
    else:
        asyncio.run(cleanup())
print("survived")
"""


@pytest.fixture
def cluster(monkeypatch):
    service = '[[group]]\nname = "service"\nrelease_timeout = "200ms"\n'
    with coord.testing.Cluster(nodes=1, groups=[], settings=SETTINGS + service) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        yield cluster


@contextmanager
def frozen(cluster):
    os.kill(pid := cluster._local.nodes["n1"].process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_work_that_only_waits_for_the_nodes_ends_no_process(cluster, tmp_path):
    forms = "member lock", "lock lock", "lock release", "lock client", "lock join", "async"
    with Programs(tmp_path, cluster.endpoints) as programs:
        running = {}
        for form in forms:
            running[form] = programs.start("-c", PROGRAM, *form.split())
            running[form].expect("working")
        with frozen(cluster):
            for form, program in running.items():
                assert "survived" in program.finish(), form


async def test_a_caller_that_is_out_of_time_does_not_wait_for_the_nodes(cluster, monkeypatch):
    monkeypatch.setattr("coord.client.member.releases.CLOSE_TIMEOUT_MS", 60_000)
    monkeypatch.setattr("coord.client.member.joining.WITHDRAW_STEP_MS", 60_000)
    holding = asyncio.Event()

    async def hold(**options):
        async with coord.lock("inner", **options), coord.lock("inner"):
            holding.set()
            await asyncio.sleep(99)

    holder = asyncio.create_task(hold())
    await holding.wait()
    with frozen(cluster):
        cancelled = asyncio.create_task(asyncio.wait_for(hold(), 0.2))
        limited = asyncio.create_task(hold(timeout_ms=200, open_timeout_ms=200))
        holder.cancel()
        _, late = await asyncio.wait({holder, cancelled, limited}, timeout=10)
    assert not late
    assert [type(task.exception()) for task in (cancelled, limited)] == [TimeoutError, Unavailable]
    async with coord.Client() as client:
        await eventually(lambda: is_empty(client), timeout_s=30)


async def is_empty(client):
    return not await client.members("inner")
