"""Tells whether a copy of the cluster's directory knows the deployment that the hosts have.

A deployment that changes files gets a line with its time, an id, its author and perhaps a commit.
The hosts keep the last line, and the directory keeps all of them.
"""

import os
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from coord.config.load import read_text
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.directory.git import git, has_had
from coord.system import SystemClock, SystemRandomSource

HISTORY_FILE: Final = "deployments.txt"
HISTORY_BYTES_MAX: Final = 64 << 20
"""Half a million deployments."""
HEADING: Final = "# `coordctl deploy` adds a line for each deployment. Keep this file in git.\n"
_ID: Final = re.compile(r"(?m)^\S+Z (\w+)")


def new_deployment(directory: Path) -> str:
    now = datetime.fromtimestamp(SystemClock().wall_ms() / 1000, UTC)
    author = "_".join(f"{os.environ.get('USER') or os.getuid()}@{os.uname().nodename}".split())
    changes = git(directory, "status", "--porcelain", "-unormal", "--", ".", f":!{HISTORY_FILE}")
    commit = git(directory, "log", "-1", "--format=%H", "--", ".") if changes == "" else ""
    return f"{now:%FT%TZ} {SystemRandomSource().token(6).hex()} {author} {commit or ''}".strip()


def is_known(directory: Path, deployment: str) -> bool:
    """The commit counts too, because a pipeline that deploys from git commits nothing.
    Raises ConfigError."""
    words, path = deployment.split(), directory / HISTORY_FILE
    if len(words) < 2 or (path.exists() and words[1] in read_text(path, HISTORY_BYTES_MAX)):
        return True
    ancestry = ("merge-base", "--is-ancestor", "--end-of-options", words[-1], "HEAD")
    return len(words) == 4 and git(directory, *ancestry) is not None


def is_reverted(directory: Path, deployment: str) -> bool:
    """Whether the directory has known it, and has since gone back to an earlier state, as with
    `git revert`. Raises ConfigError."""
    words, path = deployment.split(), directory / HISTORY_FILE
    text = read_text(path, HISTORY_BYTES_MAX) if path.exists() else ""
    if len(words) < 2 or words[1] in text:
        return False
    if has_had(directory, HISTORY_FILE, words[1]):
        return True
    if not is_known(directory, deployment):
        return False
    # A pipeline's own line is in no commit, but the commit that it has deployed has earlier ones.
    earlier = git(directory, "show", "--end-of-options", f"{words[-1]}:./{HISTORY_FILE}") or ""
    return not set(_ID.findall(earlier)) <= set(_ID.findall(text))


def remember(directory: Path, deployment: str) -> None:
    """Raises ConfigError."""
    with all_or_nothing() as edits:
        edits.append(directory / HISTORY_FILE, f"{deployment}\n", heading=HEADING)
