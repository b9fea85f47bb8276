"""Runs tests on a copy of the checkout, in a child process that is forked for speed."""

import importlib
import multiprocessing
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import hypothesis
import pytest

Work = Callable[[Callable[[Any], None]], object]

_IMPORT_S = 30
_SLOW_IMPORTS = ("grpc.aio", "aiohttp.web", "pytest_asyncio.plugin", "hypothesis.strategies")


class BrokenTests(Exception):
    """Tests fail without a mutant."""


def run_pytest(files: list[str], plugin: object) -> bool:
    """Whether the tests of these files pass. Only for the process that `child` starts."""
    options = ["-q", "-m", "not needs", "--tb=no", "--assert=plain", "-p", "no:cacheprovider"]
    options += ["-p", "pytest_asyncio.plugin", "--disable-plugin-autoload", "--basetemp=tmp"]
    code = pytest.main([*options, *files], plugins=[plugin])
    return code in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)


def child(root: Path, work: Work) -> AbstractContextManager[Connection]:
    """As `forked`, with the code and the tests in `root`."""
    for module in _SLOW_IMPORTS:
        importlib.import_module(module)
    assert "coord" not in sys.modules, "the child would test the checkout instead of its copy"

    def work_in_root(send: Callable[[Any], None]) -> None:
        _enter(root)
        work(send)

    return forked(work_in_root)


@contextmanager
def forked(work: Work) -> Iterator[Connection]:
    """Runs `work(send)`, and yields the connection that receives what it sends."""
    receiver, sender = multiprocessing.Pipe(duplex=False)
    pid = os.fork()
    if pid == 0:
        try:
            os.setpgid(0, 0)
            work(sender.send)
        finally:
            os._exit(0)
    sender.close()
    os.setpgid(pid, pid)
    try:
        yield receiver
    finally:
        os.killpg(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        receiver.close()


def _enter(root: Path) -> None:
    os.chdir(root)
    sys.path.insert(0, str(root))
    sys.dont_write_bytecode = False
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ["PYTHONPATH"] = str(root)
    nowhere = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(nowhere, descriptor)
    # Every run tries the same examples, and does not spend time on simplifying a failure.
    phases = [hypothesis.Phase.explicit, hypothesis.Phase.generate]
    hypothesis.settings.register_profile("mutate", derandomize=True, deadline=None, phases=phases)
    hypothesis.settings.load_profile("mutate")


class _Selection:
    """A pytest plugin that runs the given tests in their order, and announces each."""

    def __init__(self, tests: list[str], send: Callable[[Any], None]) -> None:
        self._tests = tests
        self._send = send

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        by_name = {item.nodeid: item for item in items}
        items[:] = [by_name[test] for test in self._tests if test in by_name]

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._send(nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._send(False)


def first_failure(root: Path, limits_s: dict[str, float]) -> str | None:
    """The first of these tests that fails, crashes or exceeds its time limit."""
    by_file: dict[str, list[str]] = {}
    for test in limits_s:
        by_file.setdefault(test.partition("::")[0], []).append(test)

    def work(send: Callable[[Any], None]) -> None:
        for file, tests in by_file.items():
            send((tests[0],))  # It takes the blame if the file cannot be imported.
            if not run_pytest([file], _Selection(tests, send)):
                return
        send(True)

    if not limits_s:
        return None
    with child(root, work) as messages:
        return await_failure(messages, limits_s)


def await_failure(messages: Connection, limits_s: dict[str, float]) -> str | None:
    """The sender names each test that it starts, and then says whether all have passed. A name in
    a tuple announces the import of that test's file, which does not count towards its limit."""
    running, importing = next(iter(limits_s)), True
    with suppress(EOFError):
        while messages.poll(limits_s[running] + importing * _IMPORT_S):
            message = messages.recv()
            if isinstance(message, bool):
                return None if message else running
            importing = isinstance(message, tuple)
            running = message[0] if importing else message
    return running


def require_pass(root: Path, test: str) -> None:
    """Raises BrokenTests unless the test passes in one of two attempts."""
    if first_failure(root, {test: 120}) and first_failure(root, {test: 120}):
        raise BrokenTests(f"{test} fails without a mutant. Fix it first.")
