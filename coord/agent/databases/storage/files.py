"""Durable file operations, and helpers that create files owned by the server's account."""

import os
import re
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from coord.agent.databases.settings import Database
from coord.system.files import sync_path, write_atomically

FREE_BYTES_MIN = 48 << 20
"""The minimum free space on a server's disk, in bytes: three PostgreSQL WAL segments."""


def entries(directory: Path) -> list[Path]:
    try:
        return sorted(directory.iterdir())
    except FileNotFoundError:
        return []


def walk(path: Path) -> Iterator[Path]:
    """The path and everything below it, without links."""
    if not path.is_symlink():
        yield path
        if path.is_dir():
            for entry in entries(path):
                yield from walk(entry)


def sync_tree(root: Path) -> None:
    for path in walk(root):
        if path.is_file() or path.is_dir():
            sync_path(path)


def file_mode(directory: Path) -> int:
    """Like PostgreSQL, lets the group read a file if it can read the directory."""
    return 0o600 | directory.stat().st_mode & stat.S_IRGRP


def write(path: Path, text: str, owner: Database | None = None) -> None:
    """Writes a file atomically and durably."""
    ids = owner.owner if owner else None
    write_atomically(path, os.fsencode(text), mode=file_mode(path.parent), owner=ids)


def remove(path: Path) -> None:
    """Removes a path durably. Does not follow links; a missing path is no error."""
    if not os.path.lexists(path):
        return
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink()
    sync_path(path.parent)


def make_directory(path: Path, owner: Database) -> Path:
    if not path.is_dir():
        make_directory(path.parent, owner)
        path.mkdir(mode=0o700)
        owner.chown(path)
        sync_path(path.parent)
    return path


def copy_tree(source: Path, target: Path, owner: Database) -> None:
    shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
    for path in walk(target):
        owner.chown(path)
    sync_tree(target)


def free_bytes(path: Path) -> int:
    return shutil.disk_usage(path).free


def same_mount(one: Path, other: Path) -> bool:
    """Whether rename works between two directories. Device numbers do not show bind mounts."""
    return _mount(one) == _mount(other)


def _mount(path: Path) -> tuple[int, list[str]]:
    descriptor, mount = os.open(path, getattr(os, "O_PATH", os.O_RDONLY)), []
    try:
        with suppress(FileNotFoundError):
            mount = re.findall(r"mnt_id:.*", Path(f"/proc/self/fdinfo/{descriptor}").read_text())
        return os.fstat(descriptor).st_dev, mount
    finally:
        os.close(descriptor)
