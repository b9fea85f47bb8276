"""A reader that has seen enough (`| head -1`, `| grep -q`) changes no command's outcome."""

import os
import subprocess
import sys
import threading

import pytest

from coord.api.v1 import discovery_pb2

COORDCTL = [sys.executable, "-c", "from coord.cli.main import main; main()"]


@pytest.fixture
def unread():
    reading, writing = os.pipe()
    os.close(reading)
    yield writing
    os.close(writing)


def exit_code(output, *words: str) -> int:
    return subprocess.run([*COORDCTL, *words], stdout=output, stderr=output, timeout=60).returncode


def test_what_was_done_is_no_failure(node, unread) -> None:
    assert exit_code(unread, "status", "-e", node.endpoint) == 0


def test_a_failure_keeps_its_exit_code(unread) -> None:
    assert exit_code(unread, "status", "-e", "127.0.0.1:1") == 4


def test_watching_ends_with_its_reader(node, unread) -> None:
    over = threading.Event()
    node.answers["Watch"] = [[discovery_pb2.WatchResponse(index=7), lambda _: over.wait()]]
    try:
        assert exit_code(unread, "watch", "-o", "json", "-e", node.endpoint) == 0
    finally:
        over.set()


def test_output_that_a_full_disk_lost_is_a_failure(node) -> None:
    full = os.open("/dev/full", os.O_WRONLY)
    try:
        assert exit_code(full, "status", "-e", node.endpoint) != 0
    finally:
        os.close(full)
