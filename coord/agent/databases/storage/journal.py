"""A list of renames that is completed after a crash.

The list is on disk before the first step. A rename whose target exists has been done, so repeating
the list is harmless, and nothing is overwritten.
"""

import json
import os
from pathlib import Path
from typing import Literal

from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files
from coord.errors import StorageError
from coord.system.files import sync_path

Step = tuple[Literal["rename", "link"], Path, Path]
"""The operation, what it renames or links to, and the path that it creates."""
Phase = list[Step]
"""Steps that are synced to disk before the next phase begins."""


def run(journal: Path, phases: list[Phase], owner: Database) -> None:
    files.write(journal, json.dumps(phases, default=str, indent=1))
    finish(journal, owner)


def finish(journal: Path, owner: Database) -> None:
    if not journal.exists():
        return
    if journal.lstat().st_uid not in (0, os.geteuid()):
        raise StorageError(
            f"{journal} lists unfinished renames, but belongs to another user: review it, and make "
            f"the agent's user its owner"
        )
    for phase in json.loads(journal.read_text()):
        changed = set()
        for operation, *paths in phase:
            source, target = map(Path, paths)
            if not os.path.lexists(source) and not os.path.lexists(target):
                raise StorageError(
                    f"the replacement in {journal} cannot be finished, because {source} is "
                    f"missing: mount its disk. If it is lost, delete the journal and run "
                    f"`coord-agent reinit`"
                )
            files.make_directory(target.parent, owner)
            if operation == "link":
                target.unlink(missing_ok=True)
                target.symlink_to(source)
            elif not os.path.lexists(target):
                source.rename(target)
            changed |= {source.parent, target.parent}
        for directory in sorted(changed):
            if os.access(directory, os.R_OK):
                sync_path(directory)
    files.remove(journal)
