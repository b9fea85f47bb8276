"""Finds the server's processes by their titles, which works without a session."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.system.process import process_stat

ARCHIVER: Final = re.compile(rb"postgres: (.*: )?archiver *(last was |archiving |failed on |\0|$)")
WAL_SENDER: Final = re.compile(rb"postgres: (.*: )?walsender ")


def children(postmaster: int, kind: re.Pattern[bytes]) -> dict[int, bytes]:
    """The titles of this kind, by process id."""
    found = {}
    for process in Path("/proc").glob("[0-9]*") if postmaster > 0 else ():
        with suppress(OSError, IndexError):
            child = process_stat(process.name).parent == postmaster
            if child and kind.match(title := (process / "cmdline").read_bytes()):
                found[int(process.name)] = title
    return found
