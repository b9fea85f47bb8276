"""A slow state file delays only the member that it belongs to."""

import asyncio
import threading
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster

pytestmark = pytest.mark.slow


async def test_the_event_loop_runs_while_the_state_file_is_read(tmp_path, monkeypatch):
    state_file, read_text = tmp_path / "member", Path.read_text
    state_file.write_text("{}")
    loop, loop_ran = asyncio.get_running_loop(), []

    def slow_read(path, *args, **kwargs):
        if path == state_file:
            ran = threading.Event()
            loop.call_soon_threadsafe(ran.set)
            loop_ran.append(ran.wait(5))
        return read_text(path, *args, **kwargs)

    monkeypatch.setattr(Path, "read_text", slow_read)
    async with (
        LocalCluster(tmp_path, nodes=1) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, state_file=state_file),
    ):
        assert loop_ran == [True]
