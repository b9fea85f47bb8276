"""Crash-safe writes of small files in the data directory, and the server's access to files."""

import os
import pwd
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.databases.storage.files import file_mode
from coord.errors import StorageError
from coord.system.files import sync_path, write_atomically

BACKUP_SUFFIX: Final = ".before-coord"


def write_file(
    settings: Database, name: str, text: str, *, secret: bool = False, backup: bool = False
) -> None:
    """Replaces the file atomically and durably, unless it has this content already. `backup`
    keeps the first version that is replaced. Raises StorageError."""
    path = settings.data / name
    content = text.encode(errors="surrogateescape")
    try:
        mode = 0o600 if secret else file_mode(settings.data)
        with suppress(FileNotFoundError):
            if path.read_bytes() == content and not (secret and path.stat().st_mode & 0o077):
                return
            if backup:
                with suppress(OSError):
                    os.link(path, f"{path}{BACKUP_SUFFIX}", follow_symlinks=False)
        owner = settings.owner if os.geteuid() == 0 else None
        write_atomically(path, content, mode=mode, owner=owner)
    except OSError as error:
        raise StorageError(f"cannot write {path}: {error.strerror}") from None


def remove_file(settings: Database, name: str) -> None:
    with suppress(FileNotFoundError):
        (settings.data / name).unlink()
        sync_path(settings.data)


def server_can_read(settings: Database, path: Path) -> bool:
    """Under root this checks only permission bits, and overlooks access that only an ACL grants."""
    if not settings.account or os.geteuid() != 0:
        return os.access(path, os.R_OK)
    user = pwd.getpwnam(settings.account)
    groups = os.getgrouplist(user.pw_name, user.pw_gid)

    def permits(one: Path, bit: int) -> bool:
        found = one.stat()
        shift = 6 if found.st_uid == user.pw_uid else 3 if found.st_gid in groups else 0
        return bool(found.st_mode >> shift & bit)

    try:
        parents = path.resolve().parents
        return permits(path, os.R_OK) and all(permits(one, os.X_OK) for one in parents)
    except OSError:
        return False
