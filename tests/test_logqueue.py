"""A blocked log never blocks the caller, and dropped lines are counted."""

import os
import pty
import re
import select
import socket
import subprocess
import sys

import pytest

from tests.support.processes import fill

pytestmark = pytest.mark.slow

LINES = 5000
NODE = f"""
import logging, os, sys
from coord.daemon.logs import configure_logging
from coord.logqueue import stderr

configure_logging(as_json=False, level="info")
stderr.capture()
for _ in range({LINES}):
    logging.info("a line")
os.write(2, b"a line from C\\n")
print("done", flush=True)
sys.stdin.read()
"""


def sockets():
    return [end.detach() for end in socket.socketpair()]


def read(descriptor):
    assert select.select([descriptor], [], [], 30)[0]
    return os.read(descriptor, 1 << 16).decode()


@pytest.mark.parametrize("kind", [os.pipe, sockets, pty.openpty])
def test_every_line_is_written_or_counted(kind):
    reader, log = kind()
    fill(log)
    with subprocess.Popen(
        [sys.executable, "-c", NODE], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log
    ) as node:
        try:
            assert read(node.stdout.fileno()).startswith("done")
            assert os.get_blocking(log), "programs that share the log are unaffected"
            text, dropped = "", 0
            while text.count("a line") + dropped != LINES + 1:
                text += read(reader)
                dropped = sum(map(int, re.findall(r"(\d+) log lines were dropped", text)))
            assert dropped
        finally:
            node.kill()
            os.close(reader)
            os.close(log)


def test_a_blocked_log_does_not_prevent_exit():
    reader, log = os.pipe()
    fill(log)
    subprocess.run([sys.executable, "-c", NODE], input=b"", stderr=log, timeout=30, check=True)
    os.close(reader)
    os.close(log)
