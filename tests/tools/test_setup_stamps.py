"""`scripts/setup` knows which checkout `.venv` was last installed for."""

import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
PYTHON = """#!/bin/sh
case "$*" in *--editable*) echo "$PWD" >>.venv/installed ;; esac
"""


def test_a_checkout_that_was_used_elsewhere_is_installed_again_when_it_returns(tmp_path):
    first, second = tmp_path / "first", tmp_path / "second"
    (first / "scripts").mkdir(parents=True)
    for name in ("pyproject.toml", "scripts/setup", "scripts/debian.sh", "scripts/help.sh"):
        shutil.copy(ROOT / name, first / name)
    python = first / ".venv/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(PYTHON)
    python.chmod(0o755)

    def set_up(checkout, setting):
        subprocess.run(["env", setting, checkout / "scripts/setup"], check=True)

    set_up(first, "no_system_packages=yes")
    set_up(first.rename(second), "only_to_run=yes")
    second.rename(first)
    for setting in ("only_to_run=yes", "only_extra=test") * 2:
        set_up(first, setting)
    installed = (first / ".venv/installed").read_text().splitlines()
    assert installed == [str(one) for one in (first, second, first, first)]
