"""Crash-safe writes of small files in the data directory, and the server's access to files."""

import os
import pwd
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.drivers.settings import Database
from coord.agent.drivers.storage.files import sync
from coord.errors import StorageError

BACKUP_SUFFIX: Final = ".before-coord"


def write_file(
    settings: Database, name: str, text: str, *, secret: bool = False, backup: bool = False
) -> None:
    """Replaces the file atomically and durably, unless it has this content already. `backup`
    keeps the first version that is replaced. Raises StorageError."""
    path, temporary = settings.data / name, settings.data / f"{name}.new"
    content = text.encode(errors="surrogateescape")
    try:
        # Like PostgreSQL, let the group read if it can read the directory.
        mode = 0o600 if secret else 0o600 | settings.data.stat().st_mode & stat.S_IRGRP
        with suppress(FileNotFoundError):
            if path.read_bytes() == content and not (secret and path.stat().st_mode & 0o077):
                return
            if backup:
                with suppress(OSError):
                    os.link(path, f"{path}{BACKUP_SUFFIX}", follow_symlinks=False)
        temporary.unlink(missing_ok=True)
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            if settings.account and os.geteuid() == 0:
                owner = pwd.getpwnam(settings.account)
                os.fchown(file.fileno(), owner.pw_uid, owner.pw_gid)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
        sync(settings.data)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise StorageError(
            f"cannot write {path}: {error.strerror}", directory=settings.data
        ) from None


def remove_file(settings: Database, name: str) -> None:
    with suppress(FileNotFoundError):
        (settings.data / name).unlink()
        sync(settings.data)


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
