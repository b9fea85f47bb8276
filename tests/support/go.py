"""Builds Go programs with the SDK."""

import shutil
import subprocess

from tests.support.requirements import ROOT, require

MODULE = ROOT / "sdk/go"


def go(*arguments, cwd=MODULE):
    require("go")
    program = shutil.which(ROOT / ".venv/go/bin/go") or "go"
    subprocess.run([program, *arguments], cwd=cwd, check=True)


def build(package, output, cwd=MODULE):
    """`package` is relative to the module. Without debug information, linking is faster."""
    go("build", "-buildvcs=false", "-ldflags=-s", "-o", output, f"./{package}", cwd=cwd)
    return output
