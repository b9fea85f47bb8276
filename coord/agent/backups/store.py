"""A member's directory of backups.

A folder has the name of a backup only while it is complete and on disk. It is written, and deleted,
under the draft's name. Entries with other names are left alone.
"""

import os
import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.core.backup_names import backup_name, time_of
from coord.system.files import sync_path

COPIED: Final = ".copied"
"""In a backup's folder, once `copy_command` has succeeded."""


class Stored(NamedTuple):
    size: int
    is_copied: bool


class BackupStore:
    """Methods block, and raise OSError."""

    def __init__(self, directory: Path, member: str, chown: Callable[[Path], None]) -> None:
        """`chown` gives a file to the server's user, for an agent that runs as root."""
        self._chown = chown
        self.directory = directory
        self.draft = directory / f".partial-{member}"
        """Has the member's name, because hosts may share the directory."""

    def path(self, taken_s: int) -> Path:
        return self.directory / backup_name(taken_s)

    def read(self) -> dict[int, Stored]:
        """By the time at which they began."""
        found = {}
        for name in os.listdir(self.directory) if self.directory.exists() else ():
            if (taken_s := time_of(name)) is not None:
                with suppress(FileNotFoundError, NotADirectoryError):
                    files = {one.name: one.stat().st_size for one in self.path(taken_s).iterdir()}
                    found[taken_s] = Stored(sum(files.values()), COPIED in files)
        return found

    def begin(self) -> None:
        self.discard()
        if not self.directory.exists():
            self.directory.mkdir(0o700, parents=True)
            self._chown(self.directory)
        self.draft.mkdir(0o700)

    def commit(self, taken_s: int) -> None:
        """The draft's files must be on disk."""
        for path in (*self.draft.iterdir(), self.draft):
            self._chown(path)
        sync_path(self.draft)
        self.draft.rename(self.path(taken_s))
        sync_path(self.directory)
        sync_path(self.directory.parent)

    def discard(self) -> None:
        if self.draft.exists():
            shutil.rmtree(self.draft)

    def mark_copied(self, taken_s: int) -> None:
        # If the command has moved the folder away, the night's backup must not be due again.
        self.path(taken_s).mkdir(0o700, exist_ok=True)
        (self.path(taken_s) / COPIED).touch(0o600)

    def delete(self, times: Iterable[int]) -> None:
        for taken_s in times:
            self.discard()
            self.path(taken_s).rename(self.draft)
            sync_path(self.directory)
        self.discard()
