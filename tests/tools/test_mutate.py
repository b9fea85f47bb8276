"""scripts/mutate, on a project with one small module."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tools.mutate.mutants import generate

pytestmark = pytest.mark.slow

SOURCE = """\
def is_over(now: int, end: int, logs=()):
    for log in logs:
        log.info("checked", 1)
        return ValueError(*["two words"])
    return now >= end


def drain(count):
    while not count:
        pass


def untested():
    return True
"""
TESTS = """\
import os
from coord.core import leases
import gc; gc.freeze()

def test_after_the_end():
    assert leases.is_over(2, 1)
    leases.drain(1)

def test_that_fails_once_with_a_mutant():
    if not leases.is_over(1, 1) and not os.path.exists("failed"):
        open("failed", "w")
        assert False
"""


@pytest.fixture
def project(tmp_path):
    files = {"coord/__init__.py": "", "coord/core/leases.py": SOURCE, "tests/core/test_a.py": TESTS}
    for name, text in files.items():
        (tmp_path / "project" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "project" / name).write_text(text)
    subprocess.run(["git", "init", "-q"], cwd=tmp_path / "project", check=True)
    return tmp_path / "project"


def mutate(project, *arguments):
    program = "import tools.mutate.campaign as c; c.SLACK_S = 1; import tools.mutate.__main__"
    variables = {
        "PYTHONPATH": str(Path(__file__).parents[2]),
        "XDG_CACHE_HOME": str(project.parent),
    }
    return subprocess.run(
        [sys.executable, "-c", program, *arguments],
        cwd=project,
        env=os.environ | variables,
        capture_output=True,
        text=True,
    )


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("return a and b and c", {"return a and b", "return a and c", "return b and c"}),
        ("return (a or b) and c", {"return (a or b)", "return c", "return (a) and c"}),
        ("if a: return b", {"if True: return b", "if False: return b"}),
        ("return [a for a in b if a]", {"return [a for a in b if True]"}),
        *((code, {"pass"}) for code in ("a.b()", "await a", "a.b = c", "a += b", "raise a")),
    ],
)
def test_a_mutant_drops_a_condition_or_a_statement(code, expected, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    source = f"async def f():\n    {code}\n"
    mutated = {mutant.apply(source).splitlines()[1].strip() for mutant in generate("f.py", source)}
    assert expected <= mutated


def test_since_selects_the_changed_lines(project):
    subprocess.run(["git", "add", "."], cwd=project, check=True)
    tree = subprocess.check_output(["git", "write-tree"], cwd=project, text=True).strip()
    (project / "coord/core/leases.py").write_text("\n" + SOURCE.replace("True", "False"))
    output = mutate(project, "--since", tree, "--quick", "--tests=tests/core").stdout
    assert re.findall(r"leases.py:(\w+):", output) == ["untested"]


def test_a_mutant_runs_against_every_test_that_executes_its_line(project):
    tests = "from coord.core.leases import is_over\n"
    tests += "def test_after_the_end(): assert is_over(2, 1)\n"
    tests += "def test_at_the_end(): assert is_over(1, 1)\n"
    (project / "tests/core/test_a.py").write_text(tests)
    output = mutate(project, "coord/core/leases.py:is_over", "--quick").stdout
    assert "is_over:1 by tests/core/test_a.py::test_at_the_end\n" in output


@pytest.mark.parametrize("mode", [(), ("--quick",)])
def test_a_hang_is_a_detection_a_flaky_failure_is_none_and_a_broken_test_is_an_error(project, mode):
    before = {path: path.stat().st_mtime_ns for path in project.rglob("*")}
    output = mutate(project, "--seed", "5", *mode).stdout
    assert sorted(re.findall(r"^(\w+) coord/core/leases.py:(\w+):1", output, re.M)) == [
        ("SURVIVED", "is_over"),
        ("SURVIVED", "untested"),
        ("detected", "drain"),
    ]
    assert "-    return True\n+    return False\n" in output
    assert output.endswith("seed 5: 2 of 3 mutants survived\n")
    assert {path: path.stat().st_mtime_ns for path in project.rglob("*")} == before

    # The records of the first run are still used.
    (project / "coord/core/leases.py").write_text(SOURCE.replace(">=", "<"))
    result = mutate(project, "coord/core/leases.py:untested", *mode)
    assert result.returncode == 1
    assert "test_after_the_end fails without a mutant" in result.stderr
