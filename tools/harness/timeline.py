"""A live timeline for the terminal: one row for each process, one column for each half second.

On a terminal it is redrawn in place, below the event messages. In a file or a CI log, only the
messages are printed.
"""

import os
import shutil
import sys
import time
from collections.abc import Mapping
from typing import TextIO

COLUMN_S = 0.5
MARGIN = 14
"""Columns reserved for the names on the left, and for the numbers on the right."""
SPARKS = " ▁▂▃▄▅▆▇█"

PRIMARY, LEADER, STANDBY, DEAD = "█", "▓", "─", "·"
COLOURS = {PRIMARY: 32, LEADER: 34, DEAD: 31}


class Timeline:
    """`rows` names the processes, in order. `measure` labels the rate in the last row."""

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
        self._started = time.monotonic()
        self._first = 0.0
        self._drawn = 0

    def log(self, message: str) -> None:
        """Print a message above the timeline."""
        if self._silent:
            return
        self._erase()
        print(
            f"{time.monotonic() - self._started:5.1f} s  {message}", file=self._output, flush=True
        )
        self._draw()

    def record(self, marks: Mapping[str, str], count: int) -> None:
        """Record each process's state, and the count since the last call.

        The first call starts the timeline. A column shows the last state of its half second.
        """
        self._first = self._first or time.monotonic()
        column = int((time.monotonic() - self._first) / COLUMN_S)
        for name, row in self._rows.items():
            row.extend(" " * (column + 1 - len(row)))
            row[column] = marks.get(name, " ")
        self._counts.extend([0] * (column + 1 - len(self._counts)))
        self._counts[column] += count
        self._erase()
        self._draw()

    def close(self) -> None:
        """Leave the timeline on the screen."""
        self._drawn = 0

    def _erase(self) -> None:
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
        # The last column is incomplete, so the rate comes from the one before.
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
