"""Decides whether the tests detect a mutant."""

import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import cache_from_source
from pathlib import Path

from tools.mutate.mutants import Mutant
from tools.mutate.runner import first_failure, require_pass
from tools.mutate.selection import Record

SLACK_S = 5
"""Added to every time limit."""


@contextmanager
def copy_of(checkout: Path) -> Iterator[Path]:
    """A temporary copy of all files that git does not ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=checkout, text=True).split("\0")
    with tempfile.TemporaryDirectory(prefix="mutate-") as directory:
        root = Path(directory).resolve()
        for name in names:
            if (checkout / name).is_file():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(checkout / name, root / name)
        yield root


def time_limits(tests: list[Record]) -> dict[str, float]:
    return {record.test: SLACK_S + 3 * record.duration_s for record in tests}


def detect(root: Path, mutant: Mutant, tests: list[Record]) -> str | None:
    """A test that fails with the mutant, then passes without it, and then fails with it again."""
    limits_s = time_limits(tests)
    while suspect := _first_failure_with(root, mutant, limits_s):
        started_s = time.monotonic()
        require_pass(root, suspect)
        # This limit follows the machine's present load.
        limit_s = SLACK_S + 4 * (time.monotonic() - started_s)
        if _first_failure_with(root, mutant, {suspect: limit_s}):
            return suspect
        del limits_s[suspect]
    return None


def _first_failure_with(root: Path, mutant: Mutant, limits_s: dict[str, float]) -> str | None:
    file = root / mutant.path
    source = file.read_text()
    _rewrite(file, mutant.apply(source))
    try:
        return first_failure(root, limits_s)
    finally:
        _rewrite(file, source)


def _rewrite(file: Path, source: str) -> None:
    file.write_text(source)
    # Python would not notice a change that keeps the size and the second of the last change.
    Path(cache_from_source(str(file))).unlink(missing_ok=True)
