"""Formats a remedy of the installed manual for the terminal."""

import os
import re
from collections.abc import Iterator

from coord.cli.output.render import colorize, wrap
from coord.manual import manual_folder
from coord.manual.remedies import PAGE, Remedy, anchor_of, read_remedies

NO_BREAK = "\N{NO-BREAK SPACE}"


def format_remedy(remedy: Remedy) -> Iterator[str]:
    """The section as plain text. Its links become numbered notes below it."""
    targets: dict[str, int] = {}

    def replace_link(link: re.Match[str]) -> str:
        return f"{link[1]}{NO_BREAK}[{targets.setdefault(link[2], len(targets) + 1)}]"

    text = re.sub(r"\[([^]]+)\]\(([^)]+)\)", replace_link, remedy.text)
    text = re.sub(r"\*\*`?(.+?)`?\*\*", r"\1", text)
    # A command stays on one line, so that it can be copied.
    text = re.sub(r"`[^`]+`", lambda code: NO_BREAK.join(code[0].split()), text)
    yield colorize(remedy.title, "", bold=True)
    for paragraph in text.split("\n\n"):
        yield ""
        for item in re.split(r"\n(?=- )", paragraph):
            indent = "  " if item.startswith("- ") else ""
            yield wrap(item.replace("\n", " "), indent=indent).replace(NO_BREAK, " ")
    if targets:
        yield ""
    for target, number in targets.items():
        yield f"[{number}] {_locate(target)}"


def _locate(target: str) -> str:
    """The command that prints a link's target, or else its place among the installed files."""
    for name, remedy in read_remedies().items():
        if target == f"#{anchor_of(remedy.title)}":
            return f"coordctl help {name}"
    page = manual_folder() / PAGE
    return f"{page}{target}" if target.startswith("#") else os.path.normpath(page.parent / target)
