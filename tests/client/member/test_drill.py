"""coord.client.member.drill: a drill really crashes or freezes the process."""

import signal
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

PERFORM = """
import time
from coord.client.member.drill import perform
before = time.monotonic()
perform({kind!r}, 300, "drill-1")
print(time.monotonic() - before)
"""
STALL_AFTER_A_SPAWN = """
import subprocess, time
spawn = subprocess.Popen.__init__
subprocess.Popen.__init__ = lambda *args, **options: spawn(*args, **options) or time.sleep(1)
"""


def perform(kind: str, before: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", before + PERFORM.format(kind=kind)],
        capture_output=True,
        text=True,
        timeout=60,
    )


def test_a_crash_drill_kills_the_process() -> None:
    done = perform("crash")
    assert (done.returncode, done.stdout) == (-signal.SIGKILL, "")


def test_a_frozen_process_resumes_after_the_duration() -> None:
    done = perform("freeze")
    assert done.returncode == 0
    assert float(done.stdout) >= 0.25


def test_a_process_resumes_although_it_stalled_for_longer_than_the_freeze() -> None:
    assert perform("freeze", STALL_AFTER_A_SPAWN).returncode == 0


def test_an_unknown_drill_does_nothing() -> None:
    assert perform("explode").returncode == 0
