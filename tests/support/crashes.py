"""A pytest plugin that puts the stacks of a crashed or hung xdist worker into the failure report.

pytest itself prints them at once, among the progress lines, where the end of a log does not show
them. A thread's stack does not tell what its event loop waits for, so the report of a hang also has
the tasks. Its last lines repeat the cause. `--list-failures` writes one line for each failure of
any kind, for the end of a log.
"""

import asyncio
import faulthandler
import gc
import re
import tempfile
import threading
import time
from pathlib import Path

import pytest

RUNNER_FRAME = re.compile(r'(?m)^  File ".*/(_pytest|pluggy|xdist|execnet)/.*\n')
CAUSE = re.compile(r"(?m)^(?:Fatal Python error|Timeout|Current thread.*\n|Task).*\n")
NO_DUMP = "It left no stack dump, so it was killed or called os._exit.\n"
RERUN = "xdist runs the test again: any captured output or duration is from that second run."
ERROR = re.compile(r"(?m)^(?:E  .*|worker .* crashed|Task in test_.*)")
ERROR_MAX = 300


def pytest_addoption(parser):
    parser.addoption(
        "--list-failures", metavar="FILE", help="append each failed test and its error to FILE"
    )


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Worker(config))
    else:
        config.pluginmanager.register(Controller(config))


def describe(task):
    places, awaited = [], task.get_coro()
    while frame := getattr(awaited, "cr_frame", None):
        places.append(f"{frame.f_code.co_name}:{frame.f_lineno}")
        awaited = awaited.cr_await
    return f"Task in {' > '.join(places) or repr(awaited)}\n"


class Worker:
    def __init__(self, config):
        self._timeout_s = float(config.getini("faulthandler_timeout"))
        self._exit = config.getini("faulthandler_exit_on_timeout")
        self._file = Path(config.workerinput["stack_dump"]).open("w")  # noqa: SIM115
        config.add_cleanup(self._file.close)
        self._began_s = None
        if self._timeout_s:
            threading.Thread(target=self._watch, name="crashes", daemon=True).start()

    def _watch(self):
        while True:
            time.sleep(self._timeout_s / 10)
            if (began_s := self._began_s) and time.monotonic() - began_s > 0.8 * self._timeout_s:
                self._began_s = None
                tasks = (one for one in gc.get_objects() if type(one) is asyncio.Task)
                waiting = (one for one in tasks if one.get_loop().is_running() and not one.done())
                self._file.writelines(map(describe, waiting))
                self._file.flush()

    def pytest_runtest_logfinish(self):
        self._began_s = None

    def pytest_runtest_logstart(self):
        """Replaces the handler and the timer that pytest has set. pytest cancels the timer."""
        faulthandler.enable(self._file)
        self._began_s = time.monotonic()
        if self._timeout_s:
            faulthandler.dump_traceback_later(self._timeout_s, file=self._file, exit=self._exit)


class Controller:
    def __init__(self, config):
        self._folder = tempfile.TemporaryDirectory(prefix="coord-stacks-")
        config.add_cleanup(self._folder.cleanup)
        self._failures = config.getoption("list_failures")

    def pytest_runtest_logreport(self, report):
        if report.failed and self._failures:
            crash = getattr(report.longrepr, "reprcrash", None)
            error = crash.message if crash else " ".join(ERROR.findall(report.longreprtext))
            with open(self._failures, "a") as file:
                print(report.nodeid, "-", " ".join(error.split())[:ERROR_MAX], file=file)

    pytest_collectreport = pytest_runtest_logreport

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["stack_dump"] = f"{self._folder.name}/{node.gateway.id}"

    @pytest.hookimpl(optionalhook=True)
    def pytest_handlecrashitem(self, report):
        dump = Path(report.node.workerinput["stack_dump"]).read_text(errors="replace")
        stacks = RUNNER_FRAME.sub("", dump).partition("\nExtension modules:")[0]
        cause = "".join(CAUSE.findall(stacks)) or NO_DUMP
        report.longrepr = f"{report.longrepr}\n{stacks}\nIn short:\n{cause}{RERUN}"
