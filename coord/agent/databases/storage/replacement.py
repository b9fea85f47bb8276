"""Moves a database between its data directory and the work directory.

Each volume's work directory may have:

    new/        a database that is being created or cloned
    edit/       the member's database, while a tool rewrites it in place
    replaced/   see set_aside.py

That of the data directory also has tmp/ and the small files that record the state.
"""

import filecmp
import hashlib
import json
import os
import shutil
import stat
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import astuple, replace
from pathlib import Path
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files, journal
from coord.agent.databases.storage.files import FREE_BYTES_MIN
from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.layout import (
    DISCARD,
    LOST_AND_FOUND,
    POSTGRES,
    Layout,
    Volume,
    leads_elsewhere,
    linked_volumes,
    volume_at,
    work_directories,
)
from coord.agent.databases.storage.set_aside import BINLOG, DATA, REPLACED, WAL, SetAside
from coord.errors import StorageError
from coord.system.files import sync_path
from coord.system.process import boot_id

LIVE, NEW, EDIT, SCRATCH = "", "new", "edit", "tmp"
JOURNAL: Final = "journal.json"
VOLUMES: Final = "volumes.json"
"""The other volumes that have a part of new/ or edit/."""
SEALED: Final = "sealed"
"""new/ is complete."""
FINGERPRINT: Final = "fingerprint.json"
"""The fingerprint of edit/ before the tool started. Absent: edit/ is consistent."""


def _at(volume: Volume, area: str) -> Path:
    return volume.work / area if area else volume.path


class Replacement:
    """Created for each operation: all state is on disk. `DataDirectory` describes the methods."""

    def __init__(self, settings: Database, layout: Layout) -> None:
        self.settings = settings
        self.layout = layout
        if settings.data.is_symlink() and not settings.data.exists():
            raise StorageError(
                f"{settings.data} links to {settings.data.readlink()}, which is missing: mount its "
                f"disk, or create the directory"
            )
        self.data = files.make_directory(settings.data.resolve(), settings)
        works = work_directories(self.data, layout)
        busy = [one for one in works if any(os.path.exists(one / n) for n in (JOURNAL, EDIT))]
        self.work = busy[0] if busy else volume_at(self.data, self.data, layout).work
        self._main = Volume(self.data, self.work)
        self.aside = SetAside(settings, (self.work, *works))

    def recover(self) -> None:
        journal.finish(self.work / JOURNAL, self.settings)
        if self._occupied(EDIT):
            self._recover_edit()
        if not (self.work / SEALED).exists() or not (self.work / NEW / self.layout.marker).exists():
            self._clean()
        # pg_basebackup and pg_rewind fail on a source with a directory that its server cannot read.
        for pattern in ("", "pg_wal/", "pg_tblspc/*/"):
            for path in self.data.glob(pattern + LOST_AND_FOUND):
                with suppress(PermissionError):
                    self.settings.chown(path)

    # ---- a new database ----

    def stage(self, *, expendable: bool) -> Path:
        self.discard_staged()
        volumes, request = self._live(), self.data / Flag.REINIT
        if request.exists() and request.read_text() == DISCARD:
            files.write(self.data / Flag.VACANT, "", self.settings)
            self._run(self._set_aside(volumes, LIVE, "reinit --discard", expendable=True))
            self.aside.prune(keep_newest=False)
        self.aside.prune()
        self.aside.check_limit(adding=self._occupied(LIVE) and not expendable)
        return self._directory(self._main, NEW)

    def stage_volume(self, path: Path, link: str, only: Sequence[str]) -> Path:
        files.make_directory(path, self.settings)
        volume = volume_at(path, self.data, self.layout, link, only)
        known = {one.path: one for one in self._volumes()}
        if earlier := known.get(volume.path):
            volume = replace(earlier, only=(*earlier.only, *only))
        else:
            files.remove(_at(volume, NEW))
        self._save_volumes(list((known | {volume.path: volume}).values()))
        return self._directory(volume, NEW)

    def scratch(self) -> Path:
        files.remove(self.work / SCRATCH)
        return self._directory(self._main, SCRATCH)

    def require_space(self, sizes: dict[Path, int]) -> None:
        needed = Counter[int]()
        for path, size in sizes.items():
            needed[path.stat().st_dev] += size
        for path in sizes:
            size = needed[path.stat().st_dev] + FREE_BYTES_MIN
            if files.free_bytes(path) < size:
                self.aside.prune(keep_newest=False)
            if files.free_bytes(path) < size:
                raise StorageError(
                    f"no space to replace the data: {path} needs {size >> 20} MiB of free space. "
                    f"Free some (see {self.work / REPLACED}), or give up this member's data with "
                    f"`coord-agent reinit --discard`"
                )

    def full_disks(self) -> list[Path]:
        """The volumes that staging has filled."""
        used = (one.path for one in self._volumes() if files.entries(_at(one, NEW)))
        return [path for path in used if files.free_bytes(path) < FREE_BYTES_MIN]

    def seal(self) -> None:
        new = self.work / NEW
        if not (new / self.layout.marker).exists():
            raise StorageError(f"the copy in {new} has no {self.layout.marker}")
        files.remove(new / Flag.REINIT)
        self._sync(NEW)
        files.write(self.work / SEALED, "")

    def install(self, reason: str, *, expendable: bool) -> None:
        self.seal()
        old = self._live()
        for volume in old[1:]:
            self._relocate(volume)
            if "/" not in volume.link and not (self.work / NEW / volume.link).exists():
                expendable = False  # Perhaps no part of the database, but a link to a backup.
        new, live = self._volumes(), {one.path for one in old}
        old += [one for one in new if not one.link and one.path not in live]
        phases = self._set_aside(old, LIVE, reason, expendable=expendable)
        # Configuration files come from the copy only where the member has none of that name.
        phases.append(
            [
                ("rename", entry, self.data / entry.name)
                for entry in self.layout.contents(self.work / NEW)
                if not self.layout.owns(entry) and not os.path.lexists(self.data / entry.name)
            ]
        )
        phases += self._move(new, NEW, LIVE)
        mode = stat.S_IMODE(self.data.stat().st_mode)
        if mode & self.layout.forbidden_mode:
            self.data.chmod(0o700)
        self._run(phases)
        self._clean()
        self.aside.prune()

    def discard_staged(self) -> None:
        files.remove(self.work / SEALED)
        self.recover()

    def _relocate(self, volume: Volume) -> None:
        """Copies a staged directory to the disk on which the member keeps it."""
        staged = self.work / NEW / volume.link
        if staged.is_dir() and not staged.is_symlink():
            target = self.stage_volume(volume.path, volume.link, volume.only)
            self.require_space({target: sum(one.stat().st_size for one in files.walk(staged))})
            files.copy_tree(staged, target, self.settings)
        elif staged.is_symlink() and staged.resolve() != _at(volume, NEW):
            raise StorageError(
                f"{volume.link} of the copy is in {staged.resolve()}: "
                f"clone_command must write only into the directories that it is given"
            )

    # ---- changing the database in place ----

    def check_out(self, *, expendable: bool) -> Path:
        self.discard_staged()
        volumes = self._live()
        self._save_volumes(volumes)
        for volume in volumes:
            self._directory(volume, EDIT).chmod(stat.S_IMODE(volume.path.stat().st_mode))
        files.write(self.data / Flag.VACANT, "", self.settings)
        self._run(self._move(volumes, LIVE, EDIT))
        files.write(self.work / FINGERPRINT, json.dumps([self._fingerprint(), expendable]))
        return self.work / EDIT

    def check_in(self) -> None:
        self._sync(EDIT)
        files.remove(self.work / FINGERPRINT)
        self.recover()

    def _recover_edit(self) -> None:
        intact, expendable = True, False
        if (self.work / FINGERPRINT).exists():
            before, expendable = json.loads((self.work / FINGERPRINT).read_text())
            intact = before == self._fingerprint()
        volumes = self._volumes()
        if intact and not self._occupied(LIVE):
            self._run(self._move(volumes, EDIT, LIVE))
        else:
            reason = "a rewind was interrupted; do not start this copy"
            self._run(self._set_aside(volumes, EDIT, reason, expendable=expendable))

    def _fingerprint(self) -> str:
        """Includes the boot: after a power loss, a file may have new contents and its old time."""
        digest = hashlib.sha256()
        with suppress(FileNotFoundError):
            # The fingerprint that every release has stored includes the newline.
            digest.update(f"{boot_id()}\n".encode())
        for volume in self._volumes():
            for entry in self._database(volume, EDIT):
                if "pg_wal" in (entry.name, volume.link):
                    continue  # pg_rewind fetches archived WAL early, and overwrites global/ first.
                for path in files.walk(entry):
                    status = path.stat()
                    digest.update(repr((str(path), status.st_size, status.st_mtime_ns)).encode())
        return digest.hexdigest()

    def keep_log(self, paths: Sequence[Path], reason: str, *, expendable: bool) -> None:
        for entry in self.aside.entries():
            copies = ((path, entry.paths[0] / path.name) for path in paths)
            if entry.expendable <= expendable and all(
                copy.exists() and filecmp.cmp(copy, path, shallow=False) for path, copy in copies
            ):
                return  # Kept by an earlier attempt.
        scratch = self.scratch()
        self.require_space({scratch: sum(path.stat().st_size for path in paths)})
        for path in paths:
            self.settings.chown(Path(shutil.copy(path, scratch)))
        files.sync_tree(scratch)
        target = (
            self.work / REPLACED / self.aside.new_name(WAL if self.layout is POSTGRES else BINLOG)
        )
        self.aside.record(target.name, [target], reason, expendable=expendable)
        scratch.rename(target)
        sync_path(target.parent)
        self.aside.prune()

    # ---- moving ----

    def _database(self, volume: Volume, area: str) -> list[Path]:
        """The entries that move."""
        found = self.layout.contents(_at(volume, area))
        if volume != self._main:
            return [one for one in found if any(map(one.match, volume.only))]
        return [
            one
            for one in found
            if self.layout.owns(one) and not leads_elsewhere(self.data / one.name)
        ]

    def _occupied(self, area: str) -> bool:
        return any(entry.name != Flag.REINIT for entry in self._database(self._main, area))

    def _move(self, volumes: list[Volume], source: str, target: str) -> list[journal.Phase]:
        marker = _at(self._main, source) / Path(self.layout.marker).parts[0]
        marking: journal.Phase = []
        renames: journal.Phase = []
        links: journal.Phase = []
        for volume in volumes:
            moving = self._database(volume, source)
            for entry in moving:
                if entry.name == Flag.REINIT and EDIT in (source, target):
                    continue
                phase = marking if entry == marker else renames
                phase.append(("rename", entry, _at(volume, target) / entry.name))
            stays = target == LIVE and "/" not in volume.link
            link = _at(self._main, source) / volume.link
            linked = volume.link and link.resolve() == _at(volume, source)
            if linked and not stays and (moving or _at(volume, target).exists()):
                links.append(("link", _at(volume, target), _at(self._main, target) / volume.link))
        return [marking, renames, links] if source == LIVE else [renames, links, marking]

    def _set_aside(
        self, volumes: list[Volume], source: str, reason: str, *, expendable: bool
    ) -> list[journal.Phase]:
        names = {entry.name for one in volumes for entry in self._database(one, source)}
        if names <= {Flag.REINIT}:
            files.remove(_at(self._main, source) / Flag.REINIT)
            return []
        name = self.aside.new_name(DATA)
        target = f"{REPLACED}/{name}"
        paths = [_at(one, target) for one in volumes]
        self.aside.record(name, paths, reason, expendable=expendable)
        return self._move(volumes, source, target)

    def _run(self, phases: list[journal.Phase]) -> None:
        moved = set()
        for operation, source, target in (step for phase in phases for step in phase):
            if operation == "rename" and os.path.lexists(target) and target not in moved:
                raise StorageError(f"{target} is in the way of the new data: move it away")
            moved.add(source)
        files.make_directory(self.work, self.settings)
        journal.run(self.work / JOURNAL, phases, self.settings)

    # ---- the work directories ----

    def _live(self) -> list[Volume]:
        return [self._main, *linked_volumes(self.data, self.layout)]

    def _volumes(self) -> list[Volume]:
        path = self.work / VOLUMES
        rows = json.loads(path.read_text()) if path.exists() else []
        return [self._main, *(Volume(Path(row[0]), Path(row[1]), *row[2:]) for row in rows)]

    def _save_volumes(self, volumes: list[Volume]) -> None:
        files.make_directory(self.work, self.settings)
        rows = [astuple(one) for one in volumes[1:]]
        files.write(self.work / VOLUMES, json.dumps(rows, default=str))

    def _directory(self, volume: Volume, area: str) -> Path:
        path = files.make_directory(_at(volume, area), self.settings)
        # A new disk belongs to root, and so does a directory after a crash right behind its mkdir.
        for one in (path, *path.parents, volume.path):
            ours = one.is_relative_to(volume.work) or one.is_relative_to(volume.path)
            if ours and one.stat().st_uid == os.geteuid():
                self.settings.chown(one)
        return path

    def _sync(self, area: str) -> None:
        if "fsync=off" not in self.settings.options:
            for volume in self._volumes():
                files.sync_tree(_at(volume, area))

    def _clean(self) -> None:
        """Call only when no journal is pending and edit/ holds no database."""
        files.remove(self.work / SEALED)
        files.remove(self.work / FINGERPRINT)
        if (self.data / self.layout.marker).exists():
            files.remove(self.data / Flag.VACANT)
        for volume in reversed(self._volumes()):
            for name in (NEW, EDIT, SCRATCH, VOLUMES):
                files.remove(volume.work / name)
            with suppress(OSError):  # Not empty.
                volume.work.rmdir()
                if volume.work.parent.parent == volume.path:
                    volume.work.parent.rmdir()
