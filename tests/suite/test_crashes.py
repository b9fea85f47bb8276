"""The failure report of a test that ends its xdist worker shows where that happened."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

TESTS = """
import asyncio, faulthandler, os, pathlib

def only_once(name):
    first = not os.path.exists(name)
    pathlib.Path(name).touch()
    return first

async def wait_long():
    await asyncio.sleep(600)

async def left_behind():
    pass

def test_that_hangs():
    if only_once("hung"):
        of_an_earlier_test = asyncio.new_event_loop().create_task(left_behind())
        asyncio.run(wait_long())

def test_that_crashes():
    if only_once("crashed"):
        faulthandler._sigsegv()

def test_that_fails():
    raise ValueError("two\\nlines")
"""


def test_the_report_has_the_stacks_of_a_hang_and_of_a_crash(tmp_path):
    (tmp_path / "test_ends.py").write_text(TESTS)
    options = "-p xdist -p tests.support.crashes -n 1 --dist loadfile --basetemp temporary"
    settings = "-o faulthandler_timeout=2 -o faulthandler_exit_on_timeout=true --list-failures=list"
    root = str(Path(__file__).parents[2])
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options.split(), *settings.split()],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": root, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    report = done.stdout.partition("= FAILURES =")[2]
    for text in ("Timeout (0:00:02)", "in test_that_hangs", "Segmentation", "in test_that_crashes"):
        assert text in report, done.stdout + done.stderr
    assert "pluggy" not in report
    assert "Task in left_behind" not in report
    assert "In short:\nTask in wait_long:" in report
    assert "In short:\nFatal Python error: Segmentation fault\nCurrent thread" in report
    assert sorted((tmp_path / "list").read_text().splitlines()) == [
        "test_ends.py::test_that_crashes - worker 'gw1' crashed",
        "test_ends.py::test_that_fails - ValueError: two lines",
        "test_ends.py::test_that_hangs - worker 'gw0' crashed",
    ]
