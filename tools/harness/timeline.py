"""Draws what happens while it happens: one column each half second, one row for each process.

On a terminal the picture is drawn again and again in the same place, news above it. Elsewhere (a
file, a CI log) there are only the news, a line each.
"""

import os
import shutil
import sys
import time
from collections.abc import Mapping
from typing import TextIO

COLUMN_S = 0.5
MARGIN = 14
"""Columns for the names at the left and the numbers at the right."""
SPARKS = " ▁▂▃▄▅▆▇█"

PRIMARY, LEADER, STANDBY, DEAD = "█", "▓", "─", "·"
COLOURS = {PRIMARY: 32, LEADER: 34, DEAD: 31}


class Picture:
    """`rows` names the processes, in order; `measure` is what the last row counts."""

    def __init__(
        self, rows: list[str], measure: str, output: TextIO = sys.stdout, *, silent: bool = False
    ) -> None:
        self._output = output
        self._silent = silent
        self._live = not silent and output.isatty() and os.environ.get("TERM") != "dumb"
        self._colour = self._live and "NO_COLOR" not in os.environ
        self._rows: dict[str, list[str]] = {name: [] for name in rows}
        self._measure = measure
        self._counts: list[int] = []
        self._began = time.monotonic()
        self._first = 0.0
        self._drawn = 0

    def tell(self, news: str) -> None:
        """One line that stays."""
        if self._silent:
            return
        self._wipe()
        print(f"{time.monotonic() - self._began:5.1f} s  {news}", file=self._output, flush=True)
        self._draw()

    def show(self, marks: Mapping[str, str], count: int) -> None:
        """What each process is now, and how much was counted since the last call. The first call
        begins the picture; a column keeps the last mark of its half second."""
        self._first = self._first or time.monotonic()
        column = int((time.monotonic() - self._first) / COLUMN_S)
        for name, row in self._rows.items():
            row.extend(" " * (column + 1 - len(row)))
            row[column] = marks.get(name, " ")
        self._counts.extend([0] * (column + 1 - len(self._counts)))
        self._counts[column] += count
        self._wipe()
        self._draw()

    def close(self) -> None:
        """Leaves the picture where it is."""
        self._drawn = 0

    def _wipe(self) -> None:
        if self._drawn:
            self._output.write(f"\x1b[{self._drawn}A\x1b[J")
            self._drawn = 0

    def _draw(self) -> None:
        if not self._live or not self._counts:
            return
        width = max(20, shutil.get_terminal_size().columns - 2 * MARGIN)
        lines = [
            "",
            *(f"{name:<{MARGIN}}{self._paint(row[-width:])}" for name, row in self._rows.items()),
        ]
        most = max(*self._counts, 1)
        sparks = "".join(SPARKS[-(-count * 8 // most)] for count in self._counts[-width:])
        # The last column is not full yet: the one before it tells the rate.
        rate = self._counts[-2:][0] / COLUMN_S
        lines.append(f"{self._measure:<{MARGIN}}{sparks} {rate:.0f}")
        self._output.write("\n".join(lines) + "\n")
        self._output.flush()
        self._drawn = len(lines)

    def _paint(self, row: list[str]) -> str:
        if not self._colour:
            return "".join(row)
        return "".join(
            f"\x1b[{COLOURS[mark]}m{mark}\x1b[0m" if mark in COLOURS else mark for mark in row
        )
