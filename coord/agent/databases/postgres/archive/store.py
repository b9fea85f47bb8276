"""A member's record of the archive, its copies of unarchived WAL, and the marks in pg_wal.

The record and the copies are in the work directory, so they survive a rewind and a clone. All
methods block, and raise OSError.
"""

import json
import logging
import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from coord.agent.databases.postgres.archive.names import (
    DONE,
    READY,
    SEGMENT,
    WAL_FILE,
    Listing,
    Timelines,
    describe,
    timeline_of,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files
from coord.agent.databases.storage.layout import POSTGRES, leads_elsewhere, volume_at
from coord.system.files import sync_path

log = logging.getLogger("coord.agent")

UNARCHIVED: Final = "unarchived"
RECORD: Final = "archive.json"
LINK: Final = "pg_stat_tmp/coord.unarchived"
"""Leads from the data directory to the store, so that other members can read it through the server
without being superusers. Backups, clones and rewinds skip the contents of pg_stat_tmp."""
TEMPORARY: Final = "xlogtemp.coord"
RESERVE_BYTES: Final = 1 << 30
"""Copies of WAL leave this much space free."""


@dataclass(slots=True)
class Record:
    archived: History = field(default_factory=History)
    """The files that are known to be in the archive. Members merge these sets."""
    held: set[str] = field(default_factory=set)
    """On a primary: files of earlier timelines in pg_wal whose .done mark the agent has removed.
    The server removes such a file, or marks it again, only after it has archived it."""
    refused: set[str] = field(default_factory=set)
    """Those that the archive rejects while it accepts others."""
    sources: dict[str, str] = field(default_factory=dict)
    """For each copy, the `Timelines.source` of its timeline."""

    def encode(self) -> str:
        sets = {"held": sorted(self.held), "refused": sorted(self.refused)}
        return json.dumps({"archived": self.archived.ranges, **sets, "sources": self.sources})

    @classmethod
    def decode(cls, text: str | bytes) -> Self:
        """A damaged record counts as empty."""
        try:
            fields = json.loads(text)
            archived = History.decode(json.dumps([fields["archived"], []]))
            held, refused = (
                set(filter(WAL_FILE.fullmatch, fields[k])) for k in ("held", "refused")
            )
            return cls(archived, held, refused, dict(fields["sources"]))
        except (ValueError, KeyError, TypeError):
            return cls()

    def owns(self, timelines: Timelines, name: str) -> bool:
        """Whether the copy of this name is from one of those timelines."""
        source = timelines.source(timeline_of(name))
        return bool(source) and self.sources.get(name, source) == source


def stores_of(data: Path) -> Path:
    """Has a store for each system identifier. It is on the disk of pg_wal."""
    wal = data / "pg_wal"
    return volume_at(wal if leads_elsewhere(wal) else data, data, POSTGRES).work / UNARCHIVED


class Store:
    def __init__(self, settings: Database, identifier: str) -> None:
        self._settings = settings
        self.wal = settings.data / "pg_wal"
        self.path = stores_of(settings.data) / identifier
        self._saved = ""
        """The record's text as last read or written, so that `save` writes only changes."""
        with suppress(FileNotFoundError):
            self._saved = (self.path / RECORD).read_text(errors="replace")
        self.record = Record.decode(self._saved)

    def save(self) -> None:
        text, link = self.record.encode(), self._settings.data / LINK
        if text != self._saved or not (self.path / RECORD).exists():
            files.make_directory(self.path, self._settings)
            files.write(self.path / RECORD, text, self._settings)
            self._saved = text
        if not link.is_symlink() or link.readlink() != self.path:
            files.make_directory(link.parent, self._settings)
            files.remove(link)
            link.symlink_to(self.path)

    def forget(self) -> None:
        """For a server that does not archive: the record would be outdated when it does again."""
        files.remove(self._settings.data / LINK)
        files.remove(self.path / RECORD)
        self.record = Record()

    # ---- pg_wal ----

    def listing(self) -> Listing:
        return Listing.parse(os.listdir(self.wal), os.listdir(self.wal / "archive_status"))

    def has_mark(self, name: str, suffix: str) -> bool:
        return (self.wal / "archive_status" / f"{name}{suffix}").exists()

    def is_finished(self, name: str) -> bool:
        """In this order, because the server removes a file before its mark."""
        return self.has_mark(name, DONE) or not (self.wal / name).exists()

    def mark(self, names: Iterable[str], suffix: str) -> None:
        """Replaces the marks of these files. An empty `suffix` leaves none."""
        directory, changed = self.wal / "archive_status", False
        for name in names:
            changed = True
            for other in {READY, DONE} - {suffix}:
                (directory / f"{name}{other}").unlink(missing_ok=True)
            if suffix:
                with suppress(FileExistsError), (directory / f"{name}{suffix}").open("x") as file:
                    os.fchmod(file.fileno(), files.file_mode(directory))
                    if owner := self._settings.owner:
                        os.fchown(file.fileno(), *owner)
        if changed:
            sync_path(directory)

    def skip_superseded(self, timelines: Timelines) -> None:
        """A rewind or a change of timeline can leave an unfinished segment without a mark, which a
        primary would archive like a complete one. Each member's copy of it differs, so the archive
        would refuse all but the first."""
        listing = self.listing()
        unmarked = listing.files - listing.ready - listing.done - self.record.held
        self.mark(filter(timelines.is_superseded, unmarked), DONE)

    def append(self, content: bytes, offset: int) -> None:
        """Adds to the file that `install` moves into pg_wal."""
        if not offset:
            (self.wal / TEMPORARY).unlink(missing_ok=True)
        flags = os.O_WRONLY | os.O_NOFOLLOW | (0 if offset else os.O_CREAT)
        with open(os.open(self.wal / TEMPORARY, flags, files.file_mode(self.wal)), "wb") as file:
            file.seek(offset)
            file.write(content)

    def install(self, name: str) -> None:
        self.mark([name], "")
        self._rename(self.wal / TEMPORARY, self.wal / name)

    # ---- the copies ----

    def copies(self) -> set[str]:
        return {path.name for path in files.entries(self.path) if WAL_FILE.fullmatch(path.name)}

    def with_copies(self) -> list[Path]:
        """The stores that have copies, including those of a database that was replaced."""
        stores = filter(Path.is_dir, files.entries(self.path.parent))
        return [one for one in stores if any(map(WAL_FILE.fullmatch, os.listdir(one)))]

    def keep(self, timelines: Timelines, names: set[str], needed_from: int) -> None:
        """Copies these files from pg_wal. If there is no room for that, it moves the oldest
        instead, but no segment from number `needed_from` on, because crash recovery reads those."""
        names = {name for name in names - self.copies() if not (self.wal / name).is_symlink()}
        if not names:
            return
        log.warning(
            "keeping %s in %s until the primary has archived it", describe(names), self.path
        )
        self.record.sources |= {name: timelines.source(timeline_of(name)) for name in names}
        self.save()
        for name in sorted(names, reverse=True):
            old = SEGMENT.fullmatch(name) and timelines.number(name) < needed_from
            if old and files.free_bytes(self.path) < RESERVE_BYTES:
                self._rename(self.wal / name, self.path / name)
                self.mark([name], "")
            else:
                self._copy(self.wal / name, self.path / name)

    def put_back(self, name: str) -> None:
        self._copy(self.path / name, self.wal / name)
        self.mark([name], READY)

    def prune(self, timelines: Timelines) -> None:
        """Deletes the copies that are archived. Of an abandoned timeline, only segments stay."""
        record, copies = self.record, self.copies()
        for name in sorted(copies):
            if record.owns(timelines, name):
                if not timelines.includes(record.archived, name):
                    continue
                log.info("%s is archived; deleting its copy", name)
            elif SEGMENT.fullmatch(name):
                continue
            (self.path / name).unlink()
            copies.remove(name)
        record.sources = {name: one for name, one in record.sources.items() if name in copies}

    def _copy(self, source: Path, target: Path) -> None:
        temporary = target.with_name(TEMPORARY)
        temporary.unlink(missing_ok=True)
        try:
            shutil.copy(source, temporary)
            self._rename(temporary, target)
        finally:
            temporary.unlink(missing_ok=True)

    def _rename(self, source: Path, target: Path) -> None:
        self._settings.chown(source)
        sync_path(source)
        source.rename(target)
        sync_path(target.parent)
