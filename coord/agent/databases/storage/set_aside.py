"""Retention of replaced data.

Data that may hold the only copy of an acknowledged commit is never deleted: at the limit, the agent
stops and reports an error. Of the rest (expendable data), the newest of each kind is kept while
there is free space.
"""

import json
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files
from coord.errors import StorageError
from coord.system import SystemClock

log = logging.getLogger("coord.agent")

REPLACED: Final = "replaced"
DATA, WAL, BINLOG = "data", "wal", "binlog"


@dataclass(frozen=True, slots=True)
class SetAsideCopy:
    record: Path
    kind: str
    paths: tuple[Path, ...]
    """One on each volume; the data directory's comes first."""
    reason: str
    expendable: bool


class SetAside:
    def __init__(self, settings: Database, works: Sequence[Path]) -> None:
        """`works`: the work directories that may hold records; new ones go into the first."""
        self._settings = settings
        self._directories = [work / REPLACED for work in dict.fromkeys(works)]

    def entries(self) -> list[SetAsideCopy]:
        """Oldest first, without those that an operator has removed."""
        return [entry for entry in self._recorded() if files.entries(entry.paths[0])]

    def new_name(self, kind: str) -> str:
        used = (path.name.partition("-")[0] for path in self._listing())
        number = max((int(one) for one in used if one.isdigit()), default=0) + 1
        now = datetime.fromtimestamp(SystemClock().wall_ms() // 1000, UTC)
        return f"{number:04}-{kind}-{now:%Y%m%dT%H%M%SZ}"

    def record(self, name: str, paths: Sequence[Path], reason: str, *, expendable: bool) -> None:
        """Records a set-aside copy. Call it before moving the files."""
        directory = files.make_directory(self._directories[0], self._settings)
        fields = {"reason": reason, "expendable": expendable, "paths": list(map(str, paths))}
        files.write(directory / f"{name}.json", json.dumps(fields, indent=1), self._settings)
        if expendable:
            log.info("setting data aside in %s: %s", paths[0], reason)
        else:
            log.warning(
                "setting data aside in %s: %s. They may hold commits that no other member has, "
                "and are kept until you delete them",
                *(paths[0], reason),
            )

    def check_limit(self, *, adding: bool) -> None:
        """Logs are limited only by the free space, since any failover under load leaves one."""
        kept = [one for one in self.entries() if one.kind == DATA and not one.expendable]
        if len(kept) + adding > self._settings.keep_replaced:
            raise StorageError(
                f"{len(kept)} sets of replaced data files may hold commits that no other member "
                f"has, and keep_replaced allows no more. Raise it, or move away or delete one; the "
                f"oldest is {', '.join(map(str, kept[0].paths))}"
            )

    def prune(self, *, keep_newest: bool = True) -> None:
        newest = {one.kind: one for one in self.entries() if one.expendable and keep_newest}
        for entry in self._recorded():
            if entry.expendable and entry != newest.get(entry.kind):
                log.info("deleting the expendable data in %s", entry.paths[0])
                for path in reversed(entry.paths):
                    files.remove(path)
            if not any(path.exists() for path in entry.paths):
                files.remove(entry.record)

    def _listing(self) -> list[Path]:
        found = (path for one in self._directories for path in files.entries(one))
        return sorted(found, key=lambda path: path.name.partition("-")[0].zfill(12))

    def _recorded(self) -> list[SetAsideCopy]:
        return [_read(path) for path in self._listing() if path.match("[0-9]*-*-*Z.json")]


def _read(record: Path) -> SetAsideCopy:
    kind, beside = record.name.split("-")[1], record.with_suffix("")
    try:
        fields = json.loads(record.read_text())
        first, *others = paths = tuple(map(Path, fields["paths"]))
        if beside.exists() and first != beside:  # Moved or copied here: the paths are not ours.
            return SetAsideCopy(record, kind, (beside,), fields["reason"], expendable=False)
        ours = first == beside and all(one.parts[-2:] == beside.parts[-2:] for one in others)
        return SetAsideCopy(
            record, kind, paths, fields["reason"], ours and fields["expendable"] is True
        )
    except (ValueError, KeyError, TypeError):
        return SetAsideCopy(record, kind, (beside,), "its record is damaged", expendable=False)
