"""Runs the conformance kit as a user does."""

import json
import os
import subprocess
import sys

from tools.conformance.clients import ROOT


def run_kit(folder, *arguments):
    return subprocess.run(
        [sys.executable, "-m", "tools.conformance", *arguments],
        cwd=ROOT,
        env={**os.environ, "TMPDIR": str(folder)},
        capture_output=True,
        text=True,
    )


def reports(folder, scenarios, *arguments):
    """One for each executable."""
    done = run_kit(folder, "--json", *(f"--scenario={name}" for name in scenarios), *arguments)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (0 if report["passed"] else 1), done.stderr
    return report["executables"]
