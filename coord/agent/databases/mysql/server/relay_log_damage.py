"""Finds damage in a stopped replica's relay log, and repairs its index.

Both must precede the start, at which MySQL takes what it cannot read for the end, and cuts it off.
"""

import os
from pathlib import Path

from coord.agent.databases.mysql.server.log_events import (
    BOOKKEEPING,
    DamagedLogError,
    events,
    listed_files,
)
from coord.agent.databases.settings import Database
from coord.agent.databases.storage import files


def find_damage(data: Path, index: Path, base: Path, *, rebooted: bool) -> str:
    """Describe the damage, or return "". `base`: the files' path without their number. Blocks, and
    raises OSError.

    To keep the start short, files before the newest transaction's are only opened. The rest of
    them is read when they are applied, and by then the newer one shows what must follow.
    """
    paths = [data / entry for entry in listed_files(index)] if index.exists() else []
    try:
        has_transaction = False
        for path in reversed(paths):
            if has_transaction:
                next(events([path], rebooted=rebooted), None)
            else:
                has_transaction = _has_transaction(path, rebooted=rebooted)
    except DamagedLogError as error:
        return error.message
    newest = _number(paths[-1]) if paths else -1
    for path in base.parent.glob(f"{base.name}.[0-9]*"):
        try:
            if _number(path) > newest and _has_transaction(path, rebooted=rebooted):
                return f"the index of its relay log lacks {path.name}"
        except DamagedLogError:  # A crash has interrupted its creation.
            continue
    return ""


def repair_index(data: Path, index: Path, owner: Database | None = None) -> None:
    """Cuts the index before an entry with zeros, and creates its newest file if that is missing.

    The server can then apply what precedes the damage, and replace the log. Raises OSError.
    """
    if not index.exists():
        return
    # With zeros in an entry, RESET REPLICA can fail forever.
    intact, zero, _ = index.read_bytes().partition(b"\0")
    if zero:
        os.truncate(index, intact.rfind(b"\n") + 1)
    # MySQL would use a missing newest file's name again, list it twice, and read it forever.
    for entry in listed_files(index)[-1:]:
        path = data / entry
        if _number(path) >= 0 and path.parent.is_dir() and not os.path.lexists(path):
            files.write(path, "", owner)


def _has_transaction(path: Path, *, rebooted: bool) -> bool:
    """Reads the whole file."""
    return bool({event.kind for event in events([path], rebooted=rebooted)} - BOOKKEEPING)


def _number(path: Path) -> int:
    return int(path.suffix[1:]) if path.suffix[1:].isdecimal() else -1
