"""A pytest plugin that puts the stacks of a crashed or hung xdist worker into the failure report.

pytest itself prints them at once, among the progress lines, where the end of a log does not show
them.
"""

import faulthandler
import re
import tempfile
from pathlib import Path

import pytest

RUNNER_FRAME = re.compile(r'(?m)^  File ".*/(_pytest|pluggy|xdist|execnet)/.*\n')
NO_DUMP = "It left no stack dump, so it was killed or called os._exit.\n"
RERUN = "xdist runs the test again: any captured output or duration is from that second run."


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Worker(config))
    else:
        config.pluginmanager.register(Controller(config))


class Worker:
    def __init__(self, config):
        self._timeout_s = float(config.getini("faulthandler_timeout"))
        self._exit = config.getini("faulthandler_exit_on_timeout")
        self._file = Path(config.workerinput["stack_dump"]).open("w")  # noqa: SIM115
        config.add_cleanup(self._file.close)

    def pytest_runtest_logstart(self):
        """Replaces the handler and the timer that pytest has set. pytest cancels the timer."""
        faulthandler.enable(self._file)
        if self._timeout_s:
            faulthandler.dump_traceback_later(self._timeout_s, file=self._file, exit=self._exit)


class Controller:
    def __init__(self, config):
        self._folder = tempfile.TemporaryDirectory(prefix="coord-stacks-")
        config.add_cleanup(self._folder.cleanup)

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["stack_dump"] = f"{self._folder.name}/{node.gateway.id}"

    @pytest.hookimpl(optionalhook=True)
    def pytest_handlecrashitem(self, report):
        dump = Path(report.node.workerinput["stack_dump"]).read_text(errors="replace")
        stacks = RUNNER_FRAME.sub("", dump).partition("\nExtension modules:")[0]
        report.longrepr = f"{report.longrepr}\n{stacks or NO_DUMP}{RERUN}"
