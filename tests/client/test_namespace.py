"""What `import coord` provides, to a program and to a type checker."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tools.reference.public_api import MODULES

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]


def test_every_public_module_is_an_attribute_before_it_is_imported():
    program = f"""
import os, sys, coord
for path in {MODULES[1:]!r}:
    if os.fork() == 0:  # Each is the first use of the package.
        found = coord
        for name in path.split(".")[1:]:
            assert name in dir(found), path
            found = getattr(found, name)
        os._exit(0)
    assert os.wait()[1] == 0, path
public = [name for name in dir(coord) if not name.startswith("_")]
assert set(public) == {{*coord.__all__, "client", "config", "daemon", "errors"}}, public
assert all(hasattr(coord, name) for name in public)
assert not hasattr(coord, "Membr") and not hasattr(coord.fencing, "sqlit")
"""
    subprocess.run([sys.executable, "-c", program], check=True)


PROGRAM = """
import coord

coord.Membr  # wrong
coord.sync.Membr  # wrong
coord.testing.Membr  # wrong
coord.errors.Unavailble  # wrong
coord.fencing.sqlit  # wrong
coord.errors.Unavailable, coord.fencing.sqlite.SQLiteGuard

options = coord.from_environment()
member = coord.Member("g", "a", **options)
blocking = coord.sync.Member("g", "a", **options)
shared = coord.SharedConnection(**options)
coord.Client(**options).primry  # wrong
coord.sync.Client(**options).primry  # wrong
member.is_primry  # wrong
blocking.is_primry  # wrong
shared.membr  # wrong
member.register_child, blocking.register_child, shared.member

coord.Member("g", "a", prioity=1)  # wrong
coord.sync.Member("g", "a", prioity=1)  # wrong
coord.testing.Member("g", "a", prioity=1)  # wrong
coord.testing.SyncMember("g", "a", prioity=1)  # wrong
shared.member("g", "a", prioity=1)  # wrong
shared.member("g", "a", priority=1, on_promote=print)
coord.Client(timout_ms=1)  # wrong
coord.sync.Client(timout_ms=1)  # wrong
coord.Client().watch(grup="g")  # wrong

member.report("helthy")  # wrong
blocking.report("helthy")  # wrong
member.report("degraded")
blocking.report("failed")
"""


def test_a_type_checker_rejects_each_misspelling(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", tmp_path / "program.py"]
    report = subprocess.run(command, cwd=ROOT, capture_output=True, text=True).stdout
    rejected = {int(line) for line in re.findall(r"program\.py:(\d+): error", report)}
    lines = enumerate(PROGRAM.splitlines(), 1)
    assert rejected == {number for number, line in lines if line.endswith("# wrong")}, report
