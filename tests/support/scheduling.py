"""A pytest plugin that keeps the cores busy without overloading them.

Some tests mostly wait, and others only compute. The order of the files mixes both kinds, and the
number of files that run at once follows the load, as with `make --load-average`.
"""

import os
import time
from collections import defaultdict
from pathlib import Path

import pytest

UNCONDITIONAL_PER_CORE = 2
"""Further workers wait for idle CPU time before they start a slow file."""
IDLE_MIN = 0.1
SAMPLE_S = 1
WAIT_MAX_S = 60
"""Other programs may keep the machine busy for good, and no other worker can take the file."""
SERVERS_WITHIN = 0.8
"""Files with servers are the longest, so they start within this share of the slow ones."""


def pytest_configure(config):
    worker = getattr(config, "workerinput", {}).get("workerid", "gw0")
    if int(worker.removeprefix("gw")) >= UNCONDITIONAL_PER_CORE * os.cpu_count():
        config.pluginmanager.register(SpareWorker())


def pytest_collection_modifyitems(items):
    """Spreads each folder's slow files over the run. Fast files fill the gaps at its end."""
    servers, series = files_with(items, "needs", "databases"), defaultdict(list)
    for file in sorted(servers | files_with(items, "slow")):
        series[file.parent, SERVERS_WITHIN if file in servers else 1].append(file)
    positions = {
        file: end * (number + 0.5) / len(files)
        for (_, end), files in series.items()
        for number, file in enumerate(files)
    }
    items.sort(key=lambda item: positions.get(item.path, 1))


def files_with(items, *markers):
    return {item.path for item in items if any(map(item.get_closest_marker, markers))}


def cpu_ticks():
    """Those that were idle or went to programs of low priority, and all."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    _user, nice, _system, idle, *_ = ticks
    return nice + idle, sum(ticks)


class SpareWorker:
    def pytest_collection_finish(self, session):
        self._slow = files_with(session.items, "slow", "needs", "databases")
        self._ticks = cpu_ticks()

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # Before the test's time limit begins.
    def pytest_runtest_protocol(self, item):
        if item.path in self._slow:
            self._slow.remove(item.path)
            deadline = time.monotonic() + WAIT_MAX_S
            while not self._was_idle() and time.monotonic() < deadline:
                time.sleep(SAMPLE_S)
        return (yield)

    def _was_idle(self):
        """Since the last call."""
        before, self._ticks = self._ticks, cpu_ticks()
        idle, total = (new - old for new, old in zip(self._ticks, before, strict=True))
        return idle > IDLE_MIN * total
