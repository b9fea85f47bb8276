"""Atomic replacement of a file in a node's data directory."""

from coord.interfaces import Disk


def replace_file(disk: Disk, name: str, *parts: bytes) -> None:
    """Durable on return. After a crash, the file has its old or its new content. Raises OSError."""
    new = f"{name}.new"
    if new in disk.names():
        disk.remove(new)
    for part in parts:
        disk.append(new, part)
    disk.sync(new)
    disk.rename(new, name)
    disk.sync_names()
