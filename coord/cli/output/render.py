"""How things look in a terminal: aligned, with units, at most `WIDTH` columns, few colours.

Colour is only ever an extra: what it says is also there as a word. click leaves it out where the
output is no terminal.
"""

import textwrap
from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

import click
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

WIDTH = 100
GAP = "  "
NARROWEST = 24
"""A wrapped last column gets at least so many characters, even if a line grows beyond WIDTH."""

BAD = "red"
WARN = "yellow"
GOOD = "green"


class Cell(NamedTuple):
    """A table's cell with a colour; plain strings do for all others."""

    text: str
    colour: str = ""
    bold: bool = False


def paint(text: str, colour: str = "", *, bold: bool = False) -> str:
    return click.style(text, fg=colour or None, bold=bold or None) if colour or bold else text


def table(heads: Sequence[str], rows: Iterable[Sequence[str | Cell]]) -> Iterator[str]:
    """Lines of an aligned table. A head that begins with ">" aligns its column to the right.

    The last column may hold sentences: it is wrapped, and goes on below itself.
    """
    cells = [[cell if isinstance(cell, Cell) else Cell(cell) for cell in row] for row in rows]
    right = [head.startswith(">") for head in heads]
    heads = [head.removeprefix(">") for head in heads]
    widths = [
        max(len(text) for text in (head, *(row[i].text for row in cells)))
        for i, head in enumerate(heads)
    ]
    before = sum(widths[:-1]) + len(GAP) * (len(heads) - 1)
    widths[-1] = min(widths[-1], max(NARROWEST, WIDTH - before))
    for row in [[Cell(head, bold=True) for head in heads], *cells]:
        *first, last = row
        pieces = textwrap.wrap(last.text, widths[-1]) or [""]
        for piece in pieces:
            line = [*first, last._replace(text=piece)]
            yield GAP.join(
                _fill(cell, width, to_right=to_right)
                for cell, width, to_right in zip(line, widths, right, strict=True)
            ).rstrip()
            first = [Cell("")] * len(first)


def records(
    heads: Sequence[str], rows: Iterable[tuple[Sequence[str | Cell], str]]
) -> Iterator[str]:
    """A table where each row has a sentence below it. The columns must be short."""
    rows = [*rows]
    head, *lines = table(heads, [row for row, _ in rows])
    yield head
    for line, (_, sentence) in zip(lines, rows, strict=True):
        yield line
        if sentence:
            yield wrapped(f"    {sentence}", indent="    ")


def _fill(cell: Cell, width: int, *, to_right: bool) -> str:
    """The blanks stay outside of the colour, so that they can be cut off at the line's end."""
    blanks = " " * (width - len(cell.text))
    text = paint(cell.text, cell.colour, bold=cell.bold) if cell.text else ""
    return blanks + text if to_right else text + blanks


def wrapped(text: str, *, indent: str = "") -> str:
    """A sentence in as many lines as it needs; `indent` goes before all but the first."""
    return "\n".join(textwrap.wrap(text, WIDTH, subsequent_indent=indent)) or text


def milliseconds(duration: Duration) -> float:
    return duration.seconds * 1000 + duration.nanos / 1_000_000


def span(duration: Duration) -> str:
    """A duration with the unit that a person would choose."""
    return span_ms(milliseconds(duration))


def span_ms(ms: float) -> str:
    seconds = ms / 1000
    if ms < 10 and ms != int(ms):
        return f"{ms:.1f} ms"
    if seconds < 1:
        return f"{ms:.0f} ms"
    if seconds < 60:
        return f"{seconds:.{2 if seconds < 10 else 1}f}".rstrip("0").rstrip(".") + " s"
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return _two(minutes, "min", rest, "s")
    hours, minutes = divmod(minutes, 60)
    if hours < 24:
        return _two(hours, "h", minutes, "min")
    return _two(hours // 24, "d", hours % 24, "h")


def _two(large: int, unit: str, small: int, small_unit: str) -> str:
    return f"{large} {unit}" + (f" {small} {small_unit}" if small else "")


def size(count: int) -> str:
    """Bytes, with two or three digits."""
    amount = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if amount < 1024:
            return f"{amount:.1f} {unit}" if amount < 10 and unit != "B" else f"{amount:.0f} {unit}"
        amount /= 1024
    return f"{amount:.1f} TiB"


def moment(at: Timestamp) -> str:
    """Day and time where the reader is (see `timezone`)."""
    return _local(at).strftime("%Y-%m-%d %H:%M:%S")


def time_of_day(at: Timestamp) -> str:
    """With ms, for things that are happening now."""
    return _local(at).strftime("%H:%M:%S.%f")[:-3]


def timezone(at: Timestamp) -> str:
    """Name of the zone that `moment` speaks in, for a table's head."""
    return _local(at).strftime("%Z")


def _local(at: Timestamp) -> datetime:
    return at.ToDatetime(tzinfo=UTC).astimezone()


def count(number: int, one: str, many: str = "") -> str:
    """ "1 node", "3 nodes"."""
    return f"{number} {one if number == 1 else many or one + 's'}"


def listed(names: Iterable[str]) -> str:
    """ "n1, n2 and n3"."""
    *first, last = [*names] or [""]
    return f"{', '.join(first)} and {last}" if first else last


def harmless(message: Message) -> None:
    """Takes control characters out of every string of a message, in place.

    Members say about themselves what they like; a terminal would obey some of it.
    """
    for field, value in message.ListFields():
        if field.type == field.TYPE_MESSAGE:
            if isinstance(value, MutableMapping):
                for key in [key for key in value if not (key + str(value[key])).isprintable()]:
                    value[printable(key)] = printable(value.pop(key))
            else:
                for part in value if field.is_repeated else [value]:
                    harmless(part)
        elif field.type == field.TYPE_STRING:
            if field.is_repeated:
                value[:] = [printable(text) for text in value]
            elif not value.isprintable():
                setattr(message, field.name, printable(value))


def printable(text: str) -> str:
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " if c.isspace() else "?" for c in text)
