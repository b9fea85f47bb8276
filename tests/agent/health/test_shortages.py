"""A check that the agent cannot run says nothing about the program."""

import asyncio
import errno
import os
import socket
from contextlib import contextmanager

import grpc.aio
import pytest

from coord.agent.health import skipping
from coord.agent.health.checks import Checks
from coord.agent.health.skipping import DRIVER_BLOCKED, SkipRule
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


NO_TASKS = "not started: Resource temporarily unavailable"


def skipped_s(rule, shortage, times):
    """The times at which a failed run is skipped."""
    return [at_s for at_s in times if rule.skips(at_s, passed=False, shortage=shortage)]


@pytest.mark.parametrize("shortage", [NO_TASKS, *map(os.strerror, (errno.ENOMEM, errno.ENFILE))])
def test_a_shortage_that_the_program_may_have_caused_excuses_it_for_20_s(shortage):
    rule = SkipRule("it", 0)
    assert skipped_s(rule, shortage, range(100, 110)) == list(range(100, 110))
    assert (rule.warning.code, shortage in rule.warning.message) == ("check_skipped", True)
    assert skipped_s(rule, shortage, range(110, 200)) == list(range(110, 119))
    assert rule.warning is None


@pytest.mark.parametrize(
    "shortage", [DRIVER_BLOCKED, os.strerror(errno.EMFILE), "not started: Too many open files"]
)
def test_the_agents_own_trouble_never_counts_and_uses_up_no_excuse(shortage):
    rule = SkipRule("it", 0)
    assert len(skipped_s(rule, shortage, range(1000))) == 1000
    assert len(skipped_s(rule, NO_TASKS, range(1000, 1013))) == 13
    skipped_s(rule, NO_TASKS, range(1013, 1100))
    assert skipped_s(rule, shortage, [1100]) == [1100]


@pytest.mark.parametrize("interval_s", [1, 5, 60])
def test_each_shortage_of_12_s_is_excused_if_the_check_passes_between_them(interval_s):
    rule = SkipRule("it", 0)
    for began_s in range(300, 3000, 300):
        times = range(began_s, began_s + 13, interval_s)
        assert skipped_s(rule, NO_TASKS, times) == list(times)
        assert not rule.skips(began_s + 200, passed=True, shortage="")


def test_the_excuse_is_no_longer_for_a_check_that_runs_rarely():
    assert skipped_s(SkipRule("it", 0), NO_TASKS, range(100, 400, 15)) == [100, 115]


def test_a_program_that_never_passes_is_not_excused_anew_by_a_run_that_could_begin():
    rule, skipped = SkipRule("it", 0), []
    for at_s in range(0, 200, 2):
        assert not rule.skips(at_s, passed=False, shortage="")
        skipped += skipped_s(rule, NO_TASKS, [at_s + 1])
    assert len(skipped) == 19


async def test_a_lasting_shortage_fails_the_check_and_is_named(monkeypatch):
    monkeypatch.setattr(skipping, "EXCUSED_S", 0.2)
    with checking(CheckKind.COMMAND, "sh", guardian=Guardian("exit code 2")) as runs:
        with without_threads():
            await eventually(lambda: runs and runs[-1])
        assert (runs[0], runs[-1]) == (None, "exit code 2 (no thread or process starts)")
