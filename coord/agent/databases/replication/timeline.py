"""Parses WAL positions, timeline histories and pg_control. No I/O.

Positions in the write-ahead log (LSNs) are integers here. Each promotion starts a new timeline. A
server can follow another only if it has not passed the point at which the other's timeline forked
from its own.
"""

import re
import struct
from dataclasses import dataclass
from typing import Final

_CONTROL: Final = struct.Struct("=QIIi4xqQQI")
"""The first fields of pg_control, which are the same in all versions from 13 on: identifier, two
versions, state, time, checkpoint, its redo, its timeline."""
_SHUT_DOWN: Final = 1
_SHUT_DOWN_IN_RECOVERY: Final = 2
RESTORED: Final = "; coord-agent restored a backup as timeline "
"""Added to the reason in a timeline's history file, with its number and a random token: two
restores of one backup can choose the same number and position. Later timelines inherit it."""
_BRANCH: Final = re.compile(r"^\s*(\d+)\s+([0-9A-Fa-f]+/[0-9A-Fa-f]+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class ControlFile:
    """The fields of pg_control that the driver uses."""

    data: str
    """The system identifier: the same in a database and all its copies."""
    timeline: int
    checkpoint: int
    clean: bool = False
    """It was shut down cleanly as a primary."""
    redo: int = 0
    """Where crash recovery begins."""
    clean_standby: bool = False
    """It was shut down cleanly in recovery."""

    @property
    def is_shut_down(self) -> bool:
        """True from the end of the shutdown checkpoint, while some processes may still run."""
        return self.clean or self.clean_standby


def read_control(stored: bytes) -> ControlFile:
    """Parses the contents of pg_control. Raises ValueError if it is truncated."""
    if len(stored) < _CONTROL.size:
        raise ValueError("pg_control is truncated")
    data, _, _, state, _, checkpoint, redo, timeline = _CONTROL.unpack_from(stored)
    clean, clean_standby = state == _SHUT_DOWN, state == _SHUT_DOWN_IN_RECOVERY
    return ControlFile(str(data), timeline, checkpoint, clean, redo, clean_standby)


def lsn(text: str) -> int:
    """Converts an LSN such as "16/B374D848" to a byte offset."""
    high, _, low = text.partition("/")
    return (int(high, 16) << 32) + int(low, 16)


def restores(history_file: str) -> set[str]:
    """The lines for the timelines that began with a restored backup."""
    return {line for line in history_file.splitlines() if RESTORED in line}


def switch_points(history_file: str) -> list[tuple[int, int]]:
    """Each earlier timeline and the position at which it ended, oldest first."""
    return [(int(line[1]), lsn(line[2])) for line in _BRANCH.finditer(history_file)]
