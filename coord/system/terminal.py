"""Wraps text to the width of a terminal, so that what an operator copies stays in one piece.

Lines break only at spaces, and not inside a date with its time or a number with its unit. A shell
command stays on one line, or else continues after a backslash. A word that is wider than the
terminal is left for the terminal to wrap, which keeps it selectable as one word.
"""

import os
import re
import sys
from collections.abc import Iterable, Iterator
from typing import IO, Any

import click

DEFAULT_WIDTH = 80
"""For a terminal that reports no size, such as a serial console."""
CONTINUATION = " \\"
HELP_OPTIONS = {"help_option_names": ["--help", "-h"]}
"""The context settings of each program's root command. Subcommands inherit them."""

_STYLE = r"(?:\x1b\[[0-9;]*m)*"
_ARGUMENT = r"""(?:'[^']*'|"[^"]*"|\S)++"""
_PROGRAM = re.compile(r"(?:sudo )?(?:coordctl|coordd|coord-agent|systemctl|journalctl) (?!\[)")
_COMMAND = (
    rf"(?!(?<=Usage: ))\S*?{_PROGRAM.pattern}"
    # It ends with the line, at punctuation, or before a comment or a remark in parentheses.
    rf"(?:{_ARGUMENT}(?<![`,;])(?<!\w[.:]) (?![ #(]))*{_ARGUMENT}"
)
_TIME = r"\S*\d{4}-\d\d-\d\d \d\d:\d\d\S*(?: [A-Z]{3,5}\b\S*)?"
_UNIT = r"(?:ms|s|min|h|d|B|[KMGT]iB)\b"
_QUANTITY = rf"\S*\d {_UNIT}(?: \d+ {_UNIT})?\S*"
_PHRASE = re.compile(rf"( *)({_COMMAND}|{_TIME}|{_QUANTITY}|\S+)")
_HANGING = re.compile(
    rf" *(?:{_STYLE}(?:error:|Error:|warning:|next:|!!?|--|[\d:.]{{12}}){_STYLE} +)?"
)


def terminal_width(stream: IO[Any] | None) -> int | None:
    """Return the number of columns, or None if `stream` is not a terminal."""
    if stream is None or not stream.isatty():
        return None
    try:
        columns = os.get_terminal_size(stream.fileno()).columns
    except (OSError, ValueError):
        columns = 0
    # COLUMNS can narrow the output. If it is larger, it dates from before the window was resized.
    variable = os.environ.get("COLUMNS", "")
    requested = int(variable) if variable.isdecimal() else 0
    return min((width for width in (columns, requested) if width), default=DEFAULT_WIDTH)


def display_width(text: str) -> int:
    """Return the columns that `text` takes: two for a wide character, none for a colour code."""
    text = click.unstyle(text)
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def narrowest_width(text: str) -> int:
    """Return the smallest width at which `text` wraps without breaking a word or a command."""
    return max((display_width(phrase) for _, phrase in _PHRASE.findall(text)), default=0)


def fit(text: str, width: int, *, indent: str | None = None) -> str:
    """Wrap each line of `text` that is wider than `width`.

    Continuation lines start with `indent`. By default they align with the text of the first line,
    after a label such as "error:".
    """
    return "\n".join(_fit_line(line, width, indent) for line in text.split("\n"))


def _fit_line(line: str, width: int, indent: str | None) -> str:
    if display_width(line) <= width or "\r" in line:
        return line
    if indent is None:
        label = _HANGING.match(line)
        indent = " " * min(display_width(label[0]) if label else 0, width // 4)
    trailing = " " if line.endswith(" ") else ""  # A prompt ends with a space.
    return "\n".join(_fill(_PHRASE.findall(line), width - len(trailing), indent)) + trailing


def _fill(phrases: Iterable[tuple[str, str]], width: int, indent: str) -> Iterator[str]:
    """Yield lines filled with phrases, each given with the spaces before it."""
    line = ""
    for spaces, phrase in phrases:
        if display_width(line + spaces + phrase) <= width:
            line += spaces + phrase
        elif _PROGRAM.search(phrase) and display_width(indent + phrase) > width:
            if display_width(line) > len(indent):
                yield line
                line, spaces = "", indent
            *complete, line = _continue_command(line + spaces, phrase, width, indent + "  ")
            yield from complete
        else:
            if line:
                yield line
            line = _indented(phrase, indent if line else spaces, width)
    yield line


def _continue_command(prefix: str, command: str, width: int, indent: str) -> Iterator[str]:
    """Break a command between its arguments, so that a shell reads the lines as one command."""
    program, *arguments = re.findall(_ARGUMENT, command)
    line = prefix + program
    for number, argument in enumerate(arguments, 1):
        available = width if number == len(arguments) else width - len(CONTINUATION)
        if display_width(f"{line} {argument}") <= available:
            line += f" {argument}"
        else:
            yield line + CONTINUATION
            line = _indented(argument, indent, available)
    yield line


def _indented(word: str, indent: str, width: int) -> str:
    """Indent a word, but less if it would not fit."""
    return indent[: max(0, width - display_width(word))] + word


def echo(text: str, *, err: bool = False) -> None:
    """Like `click.echo`, but wraps the text if it goes to a terminal."""
    width = terminal_width(sys.stderr if err else sys.stdout)
    click.echo(fit(text, width) if width else text, err=err)
