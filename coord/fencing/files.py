"""Guards for files, and for objects in stores that support conditional writes."""

# The highest term seen is stored in the name of an empty file next to the guarded one: a name
# changes atomically, but a crash can tear content. A writer creates a temporary file, checks the
# term, and renames the file. A newer term stores its mark and then deletes older temporary files.
# So an old writer either sees the mark or fails to rename, and nobody waits for one that is frozen.

import errno
import fcntl
import os
import re
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from coord.errors import CoordError, InvalidArgument, Unavailable
from coord.fencing.terms import TERM_DIGITS, require_term, stale_term_error
from coord.system import SystemRandomSource
from coord.system.files import sync_path

__all__ = ["ConditionalStore", "FileGuard", "ObjectGuard"]

CREATE: Final = os.O_RDWR | os.O_CREAT | os.O_EXCL
ATTEMPTS_MAX: Final = 100
"""Consecutive lost races after which `ObjectGuard` gives up."""


class FileGuard:
    """Guards one file, which is replaced as a whole.

        guard = FileGuard("/srv/share/ledger.json")
        guard.write(7, b"{}")

    Works on local file systems, and on shared ones that have `flock` (NFS 4). Follows symbolic
    links. Keeps the mode, and the owner and extended attributes as far as the process may set them.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)

    def write(self, term: int | None, data: bytes) -> None:
        """Replaces the content; durable on return. Raises StaleTerm; OSError."""
        term = require_term(str(self.path), term)
        target = self.path.resolve()
        exists = target.exists()
        if exists and not (target.is_file() or target.is_dir()):
            raise InvalidArgument(f"{target} is a device, pipe or socket; name a regular file")
        temporary = _sibling(target, f"new-{term}-{int.from_bytes(SystemRandomSource().token(6))}")
        descriptor = os.open(temporary, CREATE, 0o600 if exists else 0o666)
        try:
            with open(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                _copy_metadata(target, descriptor)
                os.fsync(descriptor)
            with self._checked(target, term):
                try:
                    temporary.replace(target)
                except FileNotFoundError:
                    _older_files(target, term, str(self.path))  # Raises if a newer term took it.
                    raise
        finally:
            temporary.unlink(missing_ok=True)

    def advance(self, term: int | None) -> None:
        """Fences off older terms without writing anything else. Raises StaleTerm."""
        with self._checked(self.path.resolve(), require_term(str(self.path), term)):
            pass

    @contextmanager
    def _checked(self, target: Path, term: int) -> Iterator[None]:
        paths = [target]
        if self.path.is_symlink() and os.access(self.path.parent, os.W_OK):
            paths.insert(0, self.path)  # The first build of 0.1.0 stored terms only there.
        with ExitStack() as locks:
            for path in paths:
                lock = locks.enter_context(_locked(path))
                if not _record_term(path, term, str(self.path)):
                    fcntl.flock(lock, fcntl.LOCK_EX)  # Waits for a writer that could still rename.
                    _record_term(path, term, str(self.path))
            yield
            sync_path(target.parent)


def _sibling(path: Path, suffix: str) -> Path:
    return path.with_name(f".{path.name}.{suffix}")


@contextmanager
def _locked(path: Path) -> Iterator[int]:
    lock, created = _sibling(path, "lock"), False
    try:
        descriptor, created = os.open(lock, CREATE, 0o666), True
    except FileExistsError:
        try:
            descriptor = os.open(lock, os.O_RDWR)
        except PermissionError:  # Another user created it. Only NFS needs write access to lock.
            descriptor = os.open(lock, os.O_RDONLY)
    with ExitStack() as cleanup:
        cleanup.callback(os.close, descriptor)
        if created:
            _copy_metadata(path, descriptor, add_mode=0o600)
        # Writers share it. A newer term that may not delete their files locks it exclusively.
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        # Closing alone would leave the lock with a child that was forked meanwhile.
        cleanup.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)
        yield descriptor


def _record_term(path: Path, term: int, resource: str) -> bool:
    """Removes the unfinished files and marks of older terms. Returns False if this user may not
    remove an unfinished file. Raises StaleTerm."""
    mark = _sibling(path, f"term-{term:0{TERM_DIGITS}d}")
    if term and not mark.exists():
        _older_files(path, term, resource)  # A stale term leaves no mark.
        with suppress(FileExistsError):
            mark.touch(exist_ok=False)
        sync_path(path.parent)
    unfinished, marks = _older_files(path, term, resource)
    try:
        for file in unfinished:
            file.unlink(missing_ok=True)
    except PermissionError:
        return False
    # Marks go last: a writer that lists the directory meanwhile may miss both old and new.
    for file in marks:
        sync_path(path.parent)  # Whoever created the new mark may not have got this far.
        with suppress(FileNotFoundError, PermissionError):
            file.unlink()
    return True


def _older_files(path: Path, term: int, resource: str) -> tuple[list[Path], list[Path]]:
    """The unfinished files and the marks of older terms. Raises StaleTerm."""
    pattern = re.compile(rf"\.{re.escape(path.name)}\.(?:term-(\d+)|new-(\d+)-\d+)")
    matches = [match for one in path.parent.iterdir() if (match := pattern.fullmatch(one.name))]
    newest = max((int(match[1]) for match in matches if match[1]), default=0)
    if term < newest:
        raise stale_term_error(resource, term, newest)
    older = [match for match in matches if int(match[1] or match[2]) < term]
    return (
        [path.with_name(match[0]) for match in older if match[2]],
        [path.with_name(match[0]) for match in older if match[1]],
    )


def _copy_metadata(source: Path, descriptor: int, add_mode: int = 0) -> None:
    try:
        status = source.stat()
    except FileNotFoundError:
        return
    for owner, group in ((-1, status.st_gid), (status.st_uid, -1)):
        with _if_permitted():
            os.fchown(descriptor, owner, group)
    with _if_permitted():
        for name in os.listxattr(source) if hasattr(os, "listxattr") else ():
            with _if_permitted():
                os.setxattr(descriptor, name, os.getxattr(source, name))
    with _if_permitted():
        os.fchmod(descriptor, stat.S_IMODE(status.st_mode) | add_mode)


@contextmanager
def _if_permitted() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.EINVAL):
            raise


class ConditionalStore(Protocol):
    """An object store with conditional writes: S3 and compatible stores with If-Match and
    If-None-Match, Google Cloud Storage with generations.

    The version must change when the term does. An ETag that is a hash of the content does not
    cover metadata: with such a store, keep the term in the content."""

    def look(self, name: str) -> tuple[str, int] | None:
        """Returns the object's version (ETag, generation) and the term it was written under, or
        None if it does not exist. The equivalent of a HEAD request."""
        ...

    def put(self, name: str, data: bytes, term: int, expected: str | None) -> bool:
        """Writes if the object's version is still `expected` (None: it must not exist). Otherwise
        writes nothing and returns False."""
        ...


class ObjectGuard:
    """Guards one object. The object itself carries the newest term, so no other state is needed.

    A new primary that builds on the existing content calls `advance` first.
    """

    def __init__(self, store: ConditionalStore, name: str) -> None:
        self._store = store
        self.name = name

    def write(self, term: int | None, data: bytes) -> None:
        """Replaces the object. Raises StaleTerm; Unavailable if others kept writing."""
        self.advance(term, lambda: data)

    def advance(self, term: int | None, read: Callable[[], bytes]) -> bytes:
        """Fences off older terms by writing the content back under `term`, and returns the content.
        `read` fetches it, and is called again if the old primary wrote in between."""
        term = require_term(self.name, term)
        for _ in range(ATTEMPTS_MAX):
            existing = self._store.look(self.name)
            version, newest = existing or (None, 0)
            if term < newest:
                raise stale_term_error(self.name, term, newest)
            data = read()
            if not self._store.put(self.name, data, term, version):
                continue
            if existing and term > newest:
                self._require_new_version(existing[0])
            return data
        raise Unavailable(
            f"{self.name} was changed by others {ATTEMPTS_MAX} times in a row; try again later"
        )

    def _require_new_version(self, previous: str) -> None:
        current = self._store.look(self.name)
        if current and current[0] == previous:
            raise CoordError(
                f"{self.name} was written, but its version did not change with the term, so an "
                "old primary can still overwrite it; make the store keep the term in the content"
            )
