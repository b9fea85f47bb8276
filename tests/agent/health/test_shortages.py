"""A check that the agent cannot run says nothing about the program."""

import asyncio
import os
import socket
from contextlib import contextmanager

import grpc.aio
import pytest

from coord.agent.health.checks import Checks
from coord.agent.process.exit_status import ExitStatus
from coord.agent.settings import Check, CheckKind
from coord.system.thread_pool import ThreadPool
from tests.support.shortages import lose_thread, without_descriptors, without_threads
from tools.polling import eventually


class Guardian:
    def __init__(self, text="exit code 1"):
        self.text = text

    async def call(self, argv, env):
        return ExitStatus.parse(self.text)


@contextmanager
def checking(kind, *target, guardian=None, driver_check=None, **options):
    """Yields what becomes of each run: None if it has no result, and otherwise its error."""
    runs = []
    check = Check(
        name="it",
        kind=kind,
        target=target,
        interval_ms=10,
        timeout_ms=options.pop("timeout_ms", 20_000),
        by_driver=driver_check is not None,
    )
    checks = Checks(
        (check,),
        guardian,
        lambda name, passed, error: runs.append(error),
        driver_check,
        on_skipped=lambda name: runs.append(None),
        **options,
    )
    checks.start(os.getpid())
    try:
        yield runs
    finally:
        checks.close()


async def assert_counts_only_afterwards(shortage, runs):
    with shortage:
        await eventually(lambda: len(runs) > 3)
        assert set(runs) == {None}
    await eventually(lambda: runs[-1])


@pytest.fixture
def closed_port():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


@pytest.mark.parametrize("kind", [CheckKind.TCP, CheckKind.HTTP, CheckKind.GRPC])
async def test_without_descriptors(closed_port, kind):
    # Like an agent's connection to the nodes, this keeps gRPC initialized.
    async with grpc.aio.insecure_channel(closed_port):
        with checking(kind, "http://" * (kind == CheckKind.HTTP) + closed_port) as runs:
            await eventually(lambda: runs)  # It has loaded its modules.
            with without_descriptors(os.getpid()):
                await eventually(lambda: runs[-3:] == [None] * 3)
            await eventually(lambda: runs[-1])


async def test_a_process_check_without_descriptors():
    with checking(CheckKind.PROCESS) as runs, without_descriptors(os.getpid()):
        await eventually(lambda: len(runs) > 3)
    assert set(runs) == {None}


async def test_a_library_that_hides_the_cause():
    async def log_in():
        return "connection failed"

    with checking(CheckKind.PROCESS, driver_check=log_in) as runs:
        await assert_counts_only_afterwards(without_descriptors(os.getpid()), runs)


async def test_a_timeout_while_the_check_waits_for_a_thread():
    pool = ThreadPool(1, "test")

    async def log_in():
        return await asyncio.wrap_future(pool.submit(str, "connection failed"))

    with checking(CheckKind.PROCESS, driver_check=log_in, timeout_ms=20) as runs:
        await assert_counts_only_afterwards(without_threads(lose_thread), runs)


@pytest.mark.parametrize("kind", [CheckKind.COMMAND, CheckKind.PING])
async def test_a_command_that_the_guardian_cannot_start(kind):
    guardian = Guardian("not started: Resource temporarily unavailable")
    with checking(kind, "target", guardian=guardian) as runs:
        await eventually(lambda: len(runs) > 3)
        assert set(runs) == {None}
        guardian.text = "exit code 127"
        await eventually(lambda: runs[-1] == "exit code 127")


async def test_a_shell_that_cannot_fork():
    with checking(CheckKind.COMMAND, "sh", guardian=Guardian("exit code 2")) as runs:
        await assert_counts_only_afterwards(without_threads(), runs)


async def test_a_timeout_while_the_driver_is_blocked():
    blocked = True
    hang = asyncio.Event().wait
    with checking(
        CheckKind.PROCESS, driver_check=hang, timeout_ms=10, driver_blocked=lambda: blocked
    ) as runs:
        await eventually(lambda: len(runs) > 3)
        assert set(runs) == {None}
        blocked = False
        await eventually(lambda: runs[-1] == "no answer within 10 ms")
