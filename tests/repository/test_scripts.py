"""Every script explains itself, and does nothing else, when it is asked for help."""

import os
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

FOLDER = Path(__file__).parents[2] / "scripts"
SCRIPTS = sorted(one for one in FOLDER.rglob("*") if one.is_file() and os.access(one, os.X_OK))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.name)
def test_help(script):
    done = subprocess.run([script, "--help"], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    purpose = script.read_text().splitlines()[1].removeprefix("# ")
    assert done.stdout.startswith(("usage: ", "Usage: ") if "--help" in purpose else purpose)
