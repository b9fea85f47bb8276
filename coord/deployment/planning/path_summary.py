"""Shortens the list of a service's files for a plan."""

from collections import defaultdict
from typing import Final

NAMED_MAX: Final = 3
"""A subfolder with more files gets one line."""
LINES_MAX: Final = 20


def summarize(paths: list[str], folder: str) -> list[str]:
    """Each line is a path, or counts the files in a subfolder of `folder`. If that is too long, one
    line stands for all subfolders, or else for the whole folder."""
    inside = [path for path in paths if path.startswith(f"{folder}/")]
    direct: list[str] = []
    subfolders: dict[str, list[str]] = defaultdict(list)
    for path in inside:
        name, slash, _ = path.removeprefix(f"{folder}/").partition("/")
        (subfolders[name] if slash else direct).append(path)
    lines = [*direct]
    for name, files in subfolders.items():
        lines += [f"{len(files)} files in {folder}/{name}/"] if len(files) > NAMED_MAX else files
    if len(lines) > LINES_MAX:
        lines = [*direct, f"{len(inside) - len(direct)} files in subfolders of {folder}/"]
    if len(lines) > LINES_MAX:
        lines = [f"{len(inside)} files in {folder}/"]
    return [*(path for path in paths if not path.startswith(f"{folder}/")), *lines]
