"""Finds the unlogged tables that have rows, which no standby gets.

It reads the files, because the catalogs would need a connection to every database.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

INIT_FORK: Final = "_init"
"""Only unlogged relations have one. That of a table is empty, unlike that of an index."""


class UnloggedTables:
    def __init__(self, data: Path) -> None:
        self._data = data
        self._forks: dict[tuple[Path, int], list[str]] = {}
        """The names of the init forks, by directory and its time of modification. An unchanged
        directory is not listed again, because it may have very many files."""

    def databases(self) -> set[str]:
        """The OIDs of the databases that have such a table. Blocks."""
        known, self._forks, found = self._forks, {}, set()
        for folder in (*self._data.glob("base/[0-9]*"), *self._data.glob("pg_tblspc/*/*/[0-9]*")):
            with suppress(FileNotFoundError):
                key = (folder, folder.stat().st_mtime_ns)
                names = known[key] if key in known else os.listdir(folder)
                self._forks[key] = [name for name in names if name.endswith(INIT_FORK)]
                if any(_has_rows(folder / name) for name in self._forks[key]):
                    found.add(folder.name)
        return found


def _has_rows(fork: Path) -> bool:
    try:
        return fork.stat().st_size == 0 < os.stat(str(fork).removesuffix(INIT_FORK)).st_size
    except FileNotFoundError:
        return False
