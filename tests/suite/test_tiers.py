"""Every test is in one tier, and a script runs each tier."""

import os
import re
import subprocess
import sys

import pytest

from tests.support.tiers import COMMANDS, SMOKE_FILES, TESTS

ROOT = TESTS.parent
MARKERS = {
    "plain": [],
    "slow": ["slow"],
    "needs": ["needs"],
    "extended": ["slow", "extended"],
    "matrix": ["slow", "databases", "matrix"],
    "life_cycle": ["slow", "needs", "life_cycle"],
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tiers", "passed", "left_out"),
    [
        ("", "plain slow needs", "extended matrix life_cycle"),
        ("unit smoke", "plain", "system extended matrix life_cycle"),
        ("system", "slow needs", "unit smoke extended matrix life_cycle"),
        ("extended matrix life_cycle", "extended matrix life_cycle", "unit smoke system"),
    ],
)
def test_a_run_has_its_tiers_and_names_the_others(tmp_path, tiers, passed, left_out):
    lines = ["import pytest"]
    for name, markers in MARKERS.items():
        lines += [*(f"@pytest.mark.{marker}" for marker in markers), f"def test_{name}(): pass"]
    (tmp_path / "test_sample.py").write_text("\n".join(lines))
    options = ["-v", "-p", "tests.support.tiers", *(f"--tier={tier}" for tier in tiers.split())]
    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        text=True,
    )
    assert re.findall(r"::test_(\w+) PASSED", output) == passed.split()
    assert re.findall(r"^(\w+) +\./scripts/", output, re.M) == [*left_out.split(), "applications"]
    assert "skipped" not in output


def test_the_files_of_the_smoke_tier_exist():
    assert [path for path in SMOKE_FILES if not path.exists()] == []


@pytest.mark.parametrize("tier", COMMANDS)
def test_a_script_runs_the_tier(tier):
    script = ROOT / COMMANDS[tier].split()[0]
    assert re.search(rf"^[^#\n]*tier.*\b{tier}\b", script.read_text(), re.M)


def test_the_table_of_long_runs_is_complete():
    page = (ROOT / "docs/development/contributing.md").read_text()
    section = page.partition("## Long runs\n")[2].partition("\n## ")[0]
    scripts = sorted((ROOT / "scripts/long").iterdir())
    assert sorted(re.findall(r"^\| `([\w-]+)", section, re.M)) == [path.name for path in scripts]
    assert all(os.access(path, os.X_OK) for path in scripts)
