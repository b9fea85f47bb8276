"""Durable changes to single files."""

import errno
import os
import stat
from contextlib import suppress

from coord.system.randomness import SystemRandomSource


def is_special(path: str | os.PathLike[str]) -> bool:
    """Whether the path leads to a pipe, a device or a socket."""
    try:
        mode = os.stat(path).st_mode
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def write_atomically(
    path: str | os.PathLike[str],
    content: bytes,
    *,
    mode: int = 0o600,
    owner: tuple[int, int] | None = None,
    shared_directory: bool = False,
) -> None:
    """Replaces a file durably. Readers see the old or the new content, also after a power loss.
    Raises OSError, also for a pipe or a device.

    `mode` applies whatever the umask, and `owner` is a user ID and a group ID. The temporary file
    is PATH.new, so the next write removes one that a crash has left. With `shared_directory` it has
    a random name instead, because PATH.new may belong to a user or to a concurrent writer.
    """
    if is_special(path):
        raise OSError(errno.EINVAL, "Not a regular file", os.fspath(path))
    directory, name = os.path.split(path)
    if shared_directory:
        temporary = os.path.join(directory, f".{name}.{SystemRandomSource().token(4).hex()}")
    else:
        temporary = os.path.join(directory, f"{name}.new")
        with suppress(FileNotFoundError):
            os.unlink(temporary)
    # Exclusive creation follows no link that the directory's owner may have put there.
    file = open(temporary, "xb", opener=lambda at, flags: os.open(at, flags, mode))  # noqa: SIM115
    try:
        with file:
            # Only if the umask took something away: some file systems refuse every chmod.
            if mode & ~os.fstat(file.fileno()).st_mode:
                os.fchmod(file.fileno(), mode)
            # After the mode, which only the owner may change without CAP_FOWNER.
            if owner is not None:
                os.fchown(file.fileno(), *owner)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary)
        raise
    sync_path(directory or os.curdir)


def sync_path(path: str | os.PathLike[str]) -> None:
    """Makes a file's content, or the names in a directory, durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
