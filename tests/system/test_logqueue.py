"""A blocked log never blocks the caller, and dropped lines are counted."""

import os
import pty
import re
import select
import socket
import subprocess
import sys

import pytest

from tests.support.client.programs import Programs
from tests.support.cluster.disks import Disks
from tests.support.processes import fill

pytestmark = pytest.mark.slow

LINES = 5000
NODE = f"""
import logging, os, sys
from coord.daemon.logs import configure_logging
from coord.system.logqueue import stderr

configure_logging(as_json=False, level="info")
stderr.capture()
for _ in range({LINES}):
    logging.info("a line")
os.write(2, b"a line from C\\n")
print("done", flush=True)
sys.stdin.read()
"""
FAILS = """
import logging, signal
from coord.system.logqueue import stderr

logging.basicConfig(handlers=[stderr])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("ready")
signal.sigwait([signal.SIGTERM])
try:
    int('the source')
except ValueError:
    logging.exception("failed")
stderr.queue.flush(30)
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


FORGER = """
import os, sys
from coord.system.logqueue import stderr

text = sys.stdin.read()
stderr.write(f"start {text}")
reader, writer = os.pipe()
os.write(writer, text.encode() + b"\\xff")
stderr.copy_from(reader, "output: ")
stderr.write("end")
stderr.queue.flush(30)
"""


def test_text_from_outside_cannot_begin_a_line():
    breaks = ("\n", "\r", "\0", "\x1b[1G", "\x85", "\u2028", "x" * 50_000)
    text = "".join(f"{one}<0>forged" for one in breaks)
    command = [sys.executable, "-X", "utf8", "-c", FORGER]
    log = subprocess.run(command, input=text.encode(), capture_output=True, check=True).stderr
    first, *lines, last = log.decode().splitlines()
    assert (first, last) == ("start ", "end")
    for line in lines:
        assert line.startswith(("| ", "output: "))
        assert line.isprintable()
        assert len(line) < 48 << 10
    assert "".join(line[8:] for line in lines if line[0] == "o").count("forged") == len(breaks)


def test_the_caller_reads_no_source_for_a_traceback(tmp_path):
    disks = Disks(tmp_path / "disks")
    (tmp_path / "program.py").write_text(FAILS)
    with Programs(tmp_path, ()) as programs:
        program = programs.start("program.py", **disks.variables)
        program.expect("ready")
        disks.record_calls()
        assert "int('the source')" in program.terminate()
    assert not disks.calls_on_loops()
