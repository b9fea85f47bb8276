"""Recovers directories that an earlier release left behind in an interrupted initdb or clone."""

from pathlib import Path

from coord.agent.databases.storage import files
from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.layout import is_empty
from coord.agent.databases.storage.replacement import SEALED, Replacement
from coord.agent.databases.storage.set_aside import DATA

REASON = "an earlier release was interrupted while it replaced the data"


def adopt_leftovers(disk: Replacement) -> None:
    """Installs, sets aside or deletes DATA.created, DATA.cloned and DATA.last."""
    data, marker = disk.settings.data.absolute(), disk.layout.marker
    created, cloned, last = (Path(f"{data}.{end}") for end in ("created", "cloned", "last"))
    kept = {entry.paths[0] for entry in disk.aside.entries()}
    files.remove(Path(f"{data}.copying"))
    files.remove(Path(f"{created}.password"))
    for path in (last, created, cloned):
        if path in kept or not path.is_dir():
            continue
        if path != last and not (path / marker).exists():
            files.remove(path)  # The marker is the last file of a copy.
        elif path == created and is_empty(data, disk.layout):
            _stage(disk, path)  # The coordinator may know it as the group's database already.
        elif path == cloned and (path / Flag.STANDBY).exists() and not (data / marker).exists():
            # The old data were being deleted. The original stays until the copy is in place.
            new = disk.stage(expendable=False)
            disk.require_space({new: sum(one.stat().st_size for one in files.walk(path))})
            files.copy_tree(path, new, disk.settings)
            disk.install(REASON, expendable=False)
            _remove(path, marker)
        elif files.entries(path):
            disk.aside.record(disk.aside.new_name(DATA), [path], REASON, expendable=False)


def _stage(disk: Replacement, path: Path) -> None:
    new = disk.stage(expendable=False)
    if files.same_mount(path, new):
        files.write(disk.work / SEALED, "")
        path.replace(new)
    else:
        files.copy_tree(path, new, disk.settings)
        disk.seal()
        _remove(path, disk.layout.marker)


def _remove(path: Path, marker: str) -> None:
    files.remove(path / marker)
    files.remove(path)
