"""A reader that closes the pipe early (`| head -1`, `| grep -q`) does not change the exit code."""

import os
import subprocess
import sys
import threading

import pytest

from coord.api.v1 import discovery_pb2

pytestmark = pytest.mark.slow

COORDCTL = [sys.executable, "-c", "from coord.cli.main import main; main()"]


@pytest.fixture
def closed_pipe():
    reading, writing = os.pipe()
    os.close(reading)
    yield writing
    os.close(writing)


def exit_code(output, *args: str) -> int:
    return subprocess.run([*COORDCTL, *args], stdout=output, stderr=output, timeout=60).returncode


def test_success_keeps_its_exit_code(node, closed_pipe) -> None:
    assert exit_code(closed_pipe, "status", "-e", node.endpoint) == 0


def test_a_failure_keeps_its_exit_code(closed_pipe) -> None:
    assert exit_code(closed_pipe, "status", "-e", "127.0.0.1:1") == 4


def test_watch_exits_when_the_pipe_closes(node, closed_pipe) -> None:
    done = threading.Event()
    node.responses["Watch"] = [[discovery_pb2.WatchResponse(index=7), lambda _: done.wait()]]
    try:
        assert exit_code(closed_pipe, "watch", "-o", "json", "-e", node.endpoint) == 0
    finally:
        done.set()


def test_write_to_a_full_disk_is_a_failure(node) -> None:
    full = os.open("/dev/full", os.O_WRONLY)
    try:
        assert exit_code(full, "status", "-e", node.endpoint) != 0
    finally:
        os.close(full)
