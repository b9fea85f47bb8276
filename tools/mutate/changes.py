"""Finds the lines that have changed since a commit."""

import re
import subprocess
from pathlib import Path


def changed_lines(checkout: Path, commit: str) -> set[tuple[str, int]]:
    """Paths and line numbers in the working tree's tracked files. Raises ValueError."""
    options = ["--unified=0", "--find-renames", "--no-color", "--no-ext-diff", "--dst-prefix=b/"]
    command = ["git", "diff", *options, "--end-of-options", commit, "--", "coord"]
    done = subprocess.run(command, cwd=checkout, text=True, capture_output=True, check=False)
    if done.returncode:
        raise ValueError(done.stderr.strip())
    path, changed = "", set[tuple[str, int]]()
    for line in done.stdout.splitlines():
        if line.startswith("+++ b/"):
            path = line.removeprefix("+++ b/")
        elif hunk := re.match(r"@@ \S+ \+(\d+)(?:,(\d+))?", line):
            changed.update((path, int(hunk[1]) + n) for n in range(int(hunk[2] or 1)))
    return changed
