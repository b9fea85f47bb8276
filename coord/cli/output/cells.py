"""Table cells and colours, shared by the layouts for terminals and for pipes."""

from typing import NamedTuple

import click

WIDTH = 100
GAP = "  "
DETAIL_INDENT = "    "


class Cell(NamedTuple):
    """A styled table cell. Unstyled cells can be plain strings."""

    text: str
    colour: str = ""
    bold: bool = False

    def pad(self, spaces: int, *, to_right: bool) -> str:
        """Pad outside the colour codes, so that trailing spaces can be stripped from the line."""
        text = self.text and colorize(self.text, self.colour, bold=self.bold)
        return " " * spaces + text if to_right else text + " " * spaces


def colorize(text: str, colour: str = "", *, bold: bool = False) -> str:
    return click.style(text, fg=colour or None, bold=bold or None) if colour or bold else text
