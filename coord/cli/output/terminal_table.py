"""Lays out a table for the width of a terminal, without cutting or splitting any value.

Long text wraps within its column. If the columns still do not fit, the last ones move to a line
below each row, as "HEADER: value".
"""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

import click

from coord.cli.output.cells import DETAIL_INDENT, GAP, Cell, colorize
from coord.system.terminal import display_width, fit, narrowest_width

MIN_TEXT_WIDTH = 16
"""Cells up to this width do not wrap, and longer text gets at least this width."""
LAST_COLUMN_LINES = 3
"""The last column may be narrower than that, if its text then takes about this many lines."""


def render_table(
    headers: Sequence[str], rows: Sequence[tuple[Sequence[Cell], str]], width: int
) -> Iterator[str]:
    """Yield the lines of a table. Each row comes with a detail for below it, which may be empty."""
    right = [header.startswith(">") for header in headers]
    headers = [header.removeprefix(">") for header in headers]
    columns = [[row[i].text for row, _ in rows] for i in range(len(headers))]
    widths = _choose_widths(headers, columns, right, width)
    shown = len(widths)
    header_row = [Cell(header, bold=True) for header in headers]
    yield from _render_row(header_row[:shown], widths, right)
    for row, detail in rows:
        yield from _render_row(row[:shown], widths, right)
        yield from _render_fields(headers[shown:], row[shown:], width)
        if detail:
            yield from fit(DETAIL_INDENT + detail, width, indent=DETAIL_INDENT).split("\n")


def _choose_widths(
    headers: Sequence[str], columns: Sequence[Sequence[str]], right: Sequence[bool], width: int
) -> list[int]:
    """Return the widths of the leading columns that fit. The first column is always included."""
    full, least = [], []
    for header, texts in zip(headers, columns, strict=True):
        widest = max(map(display_width, texts), default=0)
        full.append(max(widest, display_width(header)))
        wanted = widest // LAST_COLUMN_LINES if texts is columns[-1] else widest
        least.append(max(min(wanted, MIN_TEXT_WIDTH), *map(narrowest_width, (header, *texts))))
    if _total(least) <= width:
        # The columns that need the least to stay on one line get it first.
        for i in sorted(range(len(full)), key=lambda i: full[i] - least[i]):
            least[i] = min(full[i], least[i] + width - _total(least))
        return least
    count = len(full) - 1
    # Adjacent columns of numbers are read together, so they move together.
    while count > 1 and (_total(full[:count]) > width or (right[count - 1] and right[count])):
        count -= 1
    return full[:count] if count > 1 else [max(least[0], min(full[0], width))]


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + len(GAP) * (len(widths) - 1)


def _render_row(row: Sequence[Cell], widths: Sequence[int], right: Sequence[bool]) -> Iterator[str]:
    wrapped = (
        click.unstyle(fit(cell.text, width, indent="")).split("\n")
        for cell, width in zip(row, widths, strict=True)
    )
    for texts in zip_longest(*wrapped, fillvalue=""):
        yield GAP.join(map(_pad, texts, row, widths, right)).rstrip()


def _pad(text: str, cell: Cell, width: int, to_right: bool) -> str:
    return cell._replace(text=text).pad(width - display_width(text), to_right=to_right)


def _render_fields(headers: Sequence[str], cells: Sequence[Cell], width: int) -> Iterator[str]:
    fields = [
        f"{header}: {colorize(cell.text, cell.colour, bold=cell.bold)}"
        for header, cell in zip(headers, cells, strict=True)
        if cell.text not in ("", "-")
    ]
    line = ""
    for field in fields:
        if line and display_width(line + GAP + field) > width:
            yield from fit(line, width, indent=DETAIL_INDENT + GAP).split("\n")
            line = ""
        line += (GAP if line else DETAIL_INDENT) + field
    if line:
        yield from fit(line, width, indent=DETAIL_INDENT + GAP).split("\n")
