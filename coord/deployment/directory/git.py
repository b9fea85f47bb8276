"""What git knows of a cluster's directory, and which of its files git must not get."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.deployment.directory.copied_packages import is_from_package
from coord.deployment.layout import DASHBOARD_TOKEN_FILE

IGNORED_TOKEN: Final = f"{DASHBOARD_TOKEN_FILE}*"
IGNORED: Final = f"""\
# Secrets, with the copies that editors make of them. Back them up in a safe place.
*.key
*.p12
{IGNORED_TOKEN}
webhook-url*
*.backup
*.dump
*~
*.sw?
*.bak
*.orig
*.save
\\#*
"""
PRIVATE_KEY: Final = re.compile(rb"(?m)^-----BEGIN .*PRIVATE KEY-----")
READ_BYTES: Final = 1 << 20
PASSWORD_BYTES_MIN: Final = 12
"""A shorter one would be found in other files by chance."""


def git(directory: Path, *arguments: str) -> str | None:
    """Its output. None if it fails, as it does outside a repository."""
    with suppress(OSError, subprocess.CalledProcessError):
        return subprocess.check_output(
            ["git", *arguments], cwd=directory, stderr=subprocess.DEVNULL, errors="surrogateescape"
        ).strip()
    return None


def has_had(directory: Path, name: str, text: str) -> bool:
    """Whether a file has the text in any commit that HEAD descends from, or in HEAD."""
    return bool(_log(directory, name, "-1", "--no-patch", "--format=%H", f"-S{text}"))


def lines_ever_added(directory: Path, name: str) -> set[str]:
    """Those that a file has had in the history of HEAD."""
    lines = _log(directory, name, "--patch", "--format=").splitlines()
    return {line[1:].strip() for line in lines if line.startswith("+")}


def _log(directory: Path, name: str, *options: str) -> str:
    """Includes what a merge has added or dropped, and does not depend on the user's settings."""
    whole = ("--full-history", "--root", "--diff-merges=separate")
    plain = ("--text", "--no-textconv", "--no-ext-diff", "--no-color", "--no-show-signature")
    return git(directory, "log", *whole, *plain, *options, "HEAD", "--", name) or ""


def exposed_secrets(directory: Path) -> Iterator[str]:
    """The files with a key, a password or a token that git has, or that `git add` would take."""
    files = [*directory.glob("services/*/*password"), directory / DASHBOARD_TOKEN_FILE]
    passwords = [
        one for file in files for one in _read(file).split() if len(one) >= PASSWORD_BYTES_MIN
    ]
    listed = git(directory, "ls-files", "-z", "--cached", "--others", "--exclude-standard") or ""
    for name in filter(None, listed.split("\0")):
        content = _read(directory / name)
        has_key = PRIVATE_KEY.search(content) and not is_from_package(directory / name, content)
        if has_key or any(one in content for one in passwords):
            yield name


def _read(path: Path) -> bytes:
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(READ_BYTES)
    return b""
