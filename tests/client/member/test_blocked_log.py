"""The application's logging handlers cannot delay a demotion."""

import logging
import threading

import pytest

import coord
from coord.daemon.local import LocalCluster
from coord.system.logqueue import sdk_queue

pytestmark = pytest.mark.slow


class Blocked(logging.Handler):
    def __init__(self):
        super().__init__()
        self.unblocked = threading.Event()
        self.lines = []

    def emit(self, record):
        self.unblocked.wait(20)
        self.unblocked.set()
        self.lines.append(record.getMessage())


async def test_callbacks_run_while_a_handler_is_blocked(tmp_path, caplog, monkeypatch):
    handler, demoted = Blocked(), []
    caplog.set_level(logging.INFO, "coord.client")
    monkeypatch.setattr(logging.getLogger("coord.client"), "handlers", [handler])
    async with (
        LocalCluster(tmp_path, nodes=1) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_demote=demoted.append) as one,
    ):
        await one.until_primary()
        await one.step_down()
        assert demoted
        assert not handler.lines
        handler.unblocked.set()
    sdk_queue.flush(30)
    assert any(line.startswith("demoted") for line in handler.lines)
