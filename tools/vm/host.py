"""Runs the host's commands that prepare a test."""

import os
import subprocess
from pathlib import Path

from tools.chaos.namespaces import UNSHARE

CONTAINED = tuple(argument for argument in UNSHARE if argument != "--net")
"""Leaves no process and no mount behind, however the command ends."""


def run(
    *command: str | Path, cwd: Path | None = None, variables: dict[str, str] | None = None
) -> str:
    """Returns the command's output. Raises CalledProcessError, which contains it, on failure."""
    return subprocess.run(
        (*CONTAINED, *command),
        cwd=cwd,
        env={**os.environ, **(variables or {})},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=True,
    ).stdout
