"""Text formatting: aligned tables, and values with units.

On a terminal, tables and text fit its width. In a pipe or a file the layout is fixed, at `WIDTH`
columns, because scripts read it. Colour never carries information that the text lacks. click strips
it when the output is not a terminal.
"""

import sys
import textwrap
from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from datetime import UTC, datetime

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from coord.cli.output.cells import DETAIL_INDENT, GAP, WIDTH
from coord.cli.output.cells import Cell as Cell
from coord.cli.output.cells import colorize as colorize
from coord.system.terminal import fit, terminal_width
from coord.wire.fields import is_repeated

MIN_LAST_COLUMN = 24
"""Minimum width of a wrapped last column, even if the line then exceeds WIDTH."""

BAD = "red"
WARN = "yellow"
GOOD = "green"


def table(headers: Sequence[str], rows: Iterable[Sequence[str | Cell]]) -> Iterator[str]:
    """Yield the lines of an aligned table. A header starting with ">" right-aligns its column.

    The last column may contain long text, which is wrapped within the column.
    """
    return records(headers, ((row, "") for row in rows))


def records(
    headers: Sequence[str], rows: Iterable[tuple[Sequence[str | Cell], str]]
) -> Iterator[str]:
    """Yield a table with a line of detail below each row."""
    styled = [
        ([cell if isinstance(cell, Cell) else Cell(cell) for cell in row], detail)
        for row, detail in rows
    ]
    if width := terminal_width(sys.stdout):
        from coord.cli.output.terminal_table import render_table

        return render_table(headers, styled, width)
    return _render_fixed_table(headers, styled)


def _render_fixed_table(
    headers: Sequence[str], rows: Sequence[tuple[Sequence[Cell], str]]
) -> Iterator[str]:
    right = [header.startswith(">") for header in headers]
    headers = [header.removeprefix(">") for header in headers]
    widths = [
        max(len(text) for text in (header, *(row[i].text for row, _ in rows)))
        for i, header in enumerate(headers)
    ]
    before = sum(widths[:-1]) + len(GAP) * (len(headers) - 1)
    widths[-1] = min(widths[-1], max(MIN_LAST_COLUMN, WIDTH - before))
    for row, detail in [([Cell(header, bold=True) for header in headers], ""), *rows]:
        *first, last = row
        pieces = _lines(last.text, widths[-1]) or [""]
        for piece in pieces:
            line = [*first, last._replace(text=piece)]
            yield GAP.join(
                cell.pad(width - len(cell.text), to_right=to_right)
                for cell, width, to_right in zip(line, widths, right, strict=True)
            ).rstrip()
            first = [Cell("")] * len(first)
        if detail:
            yield wrap(DETAIL_INDENT + detail, indent=DETAIL_INDENT)


def wrap(text: str, *, indent: str = "", err: bool = False) -> str:
    """Wrap text for stdout (`err`: stderr), prefixing every line but the first with `indent`."""
    if width := terminal_width(sys.stderr if err else sys.stdout):
        return fit(text, min(width, WIDTH), indent=indent)
    return "\n".join(_lines(text, WIDTH, indent)) or text


def _lines(text: str, width: int, indent: str = "") -> list[str]:
    """Break only at spaces, so that a script can search for an id or an address."""
    return textwrap.wrap(
        text, width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False
    )


def milliseconds(duration: Duration) -> float:
    return duration.seconds * 1000 + duration.nanos / 1_000_000


def format_duration(duration: Duration) -> str:
    """Format a duration in the most readable unit."""
    return format_ms(milliseconds(duration))


def format_ms(ms: float) -> str:
    seconds = ms / 1000
    if ms < 10 and ms != int(ms):
        return f"{ms:.1f} ms"
    if seconds < 1:
        return f"{ms:.0f} ms"
    if seconds < 60:
        return f"{seconds:.{2 if seconds < 10 else 1}f}".rstrip("0").rstrip(".") + " s"
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return _join_units(minutes, "min", rest, "s")
    hours, minutes = divmod(minutes, 60)
    if hours < 24:
        return _join_units(hours, "h", minutes, "min")
    return _join_units(hours // 24, "d", hours % 24, "h")


def _join_units(large: int, unit: str, small: int, small_unit: str) -> str:
    return f"{large} {unit}" + (f" {small} {small_unit}" if small else "")


def format_size(byte_count: int) -> str:
    """Format a byte count with two or three significant digits."""
    amount = float(byte_count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if amount < 1024:
            return f"{amount:.1f} {unit}" if amount < 10 and unit != "B" else f"{amount:.0f} {unit}"
        amount /= 1024
    return f"{amount:.1f} TiB"


def format_time(at: Timestamp) -> str:
    """Format date and time in the local time zone."""
    return _to_local(at).strftime("%Y-%m-%d %H:%M:%S")


def format_time_of_day(at: Timestamp) -> str:
    """Format the local time of day with milliseconds, for live events."""
    return _to_local(at).strftime("%H:%M:%S.%f")[:-3]


def timezone_name(at: Timestamp) -> str:
    """Return the name of the local time zone, for a table header."""
    return _to_local(at).strftime("%Z")


def _to_local(at: Timestamp) -> datetime:
    return at.ToDatetime(tzinfo=UTC).astimezone()


def pluralize(number: int, singular: str, plural: str = "") -> str:
    """Return "1 node" or "3 nodes"."""
    return f"{number} {singular if number == 1 else plural or singular + 's'}"


def join_names(names: Iterable[str]) -> str:
    """Return "n1, n2 and n3"."""
    *first, last = [*names] or [""]
    return f"{', '.join(first)} and {last}" if first else last


def sanitize(message: Message) -> None:
    """Replace control characters in every string field of a message, in place.

    Members supply arbitrary text, which could contain terminal escape sequences.
    """
    for field, value in message.ListFields():
        if field.type == field.TYPE_MESSAGE:
            if isinstance(value, MutableMapping):
                _sanitize_map(value)
            else:
                for part in value if is_repeated(field) else [value]:
                    sanitize(part)
        elif field.type == field.TYPE_STRING:
            if is_repeated(field):
                value[:] = [printable(text) for text in value]
            elif not value.isprintable():
                setattr(message, field.name, printable(value))


def _sanitize_map(entries: MutableMapping[str, str | Message]) -> None:
    for key, value in list(entries.items()):
        if isinstance(value, Message):
            sanitize(value)
            if not key.isprintable():
                del entries[key]
        elif not (key + str(value)).isprintable():
            del entries[key]
            entries[printable(key)] = printable(value)


def printable(text: str) -> str:
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " if c.isspace() else "?" for c in text)
