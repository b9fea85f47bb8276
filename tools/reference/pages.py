"""What the generators of several pages share."""

import re
import tomllib
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from tools.reference import ROOT, Outdated


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """A Markdown table. Line breaks in a cell become spaces."""
    for cells in (header, ["---"] * len(header), *rows):
        yield "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"
    yield ""


def code_list(names: Iterable[object]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def read_descriptions(path: Path) -> dict[str, Any]:
    return tomllib.loads(path.read_text())


def require_described(
    what: str, in_code: Collection[str], described: Collection[str], file: Path
) -> None:
    """Raises Outdated unless `file` describes exactly the names that the code has."""
    problems = [f"describe the {what} {name}" for name in in_code if name not in described]
    problems += [
        f"remove the {what} {name}, which the code does not have"
        for name in described
        if name not in in_code
    ]
    if problems:
        raise Outdated("\n".join(f"tools/reference/{file.name}: {text}" for text in problems))


def find_in_source(pattern: str, directory: str) -> set[str]:
    """What the pattern's group matches in the Python files below a directory of the repository."""
    files = (ROOT / directory).rglob("*.py")
    return {found for file in files for found in re.findall(pattern, file.read_text())}
