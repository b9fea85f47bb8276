"""Lays out a table for the width of a terminal, without cutting or splitting any value.

Long text wraps within its column. If the columns still do not fit, the last ones move to a line
below each row, as "HEADER: value".

Importing rich takes time, so this module is loaded only when the output is a terminal.
"""

import io
from collections.abc import Iterator, Sequence
from itertools import islice

import click
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from coord.cli.output.cells import DETAIL_INDENT, GAP, Cell, colorize
from coord.terminal import display_width, fit, narrowest_width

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
    grid = _render_grid([row[:shown] for row in (header_row, *(r for r, _ in rows))], widths, right)
    yield from next(grid)
    for lines, (row, detail) in zip(grid, rows, strict=True):
        yield from lines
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


def _render_grid(
    rows: Sequence[Sequence[Cell]], widths: Sequence[int], right: Sequence[bool]
) -> Iterator[list[str]]:
    """Yield the lines of each row."""
    grid = Table.grid(
        *(
            Column(width=width, justify="right" if to_right else "left", no_wrap=True)
            for width, to_right in zip(widths, right, strict=False)
        )
    )
    # Rich's versions differ in whether a column's width includes its padding.
    for column in grid.columns[1:]:
        column.width = (column.width or 0) + len(GAP)
    heights = []
    for row in rows:
        texts = [fit(cell.text, w, indent="") for cell, w in zip(row, widths, strict=True)]
        heights.append(max(text.count("\n") for text in texts) + 1)
        grid.add_row(*(_to_rich(texts[i], cell, GAP if i else "") for i, cell in enumerate(row)))
    output = io.StringIO()
    # click removes the colours if the user does not want them.
    Console(
        file=output, width=_total(widths), height=1, color_system="standard", no_color=False
    ).print(grid)
    lines = (line.rstrip() for line in output.getvalue().split("\n"))
    for height in heights:
        yield [*islice(lines, height)]


def _to_rich(text: str, cell: Cell, gap: str) -> Text:
    """Rich would interpret markup and emoji codes in a str, but does not in a Text."""
    style = f"{'bold' if cell.bold else ''} {cell.colour}".strip()
    lines = click.unstyle(text).split("\n")
    return Text("\n").join(Text.assemble(gap, (line, style)) for line in lines)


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
