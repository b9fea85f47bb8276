"""Files, and objects in stores that write conditionally.

A file is replaced by renaming a finished new one over it, so the lock that makes check and
replacement one step is held for an instant, whatever the size. The highest term seen is in the name
of an empty file beside it: names change atomically, where content can be torn by a crash.
"""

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
from coord.fencing.shared import sync_directory
from coord.fencing.terms import TERM_DIGITS, require_term, stale
from coord.system import SystemRandomSource

CREATE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL
TRIES_MAX: Final = 100
"""Conditional writes that lose against others in a row before the guard gives up."""


class FileGuard:
    """One file, replaced as a whole.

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
        fresh = _beside(target, f"new-{term}-{int.from_bytes(SystemRandomSource().token(6))}")
        descriptor = os.open(fresh, CREATE, 0o600 if exists else 0o666)
        try:
            with open(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                _copy_metadata(target, descriptor)
                os.fsync(descriptor)
            with self._checked(target, term):
                fresh.replace(target)
                sync_directory(target.parent)
        finally:
            fresh.unlink(missing_ok=True)

    def advance(self, term: int | None) -> None:
        """Shuts older terms out without writing anything else. Raises StaleTerm."""
        with self._checked(self.path.resolve(), require_term(str(self.path), term)):
            pass

    @contextmanager
    def _checked(self, target: Path, term: int) -> Iterator[None]:
        paths = [target]
        if self.path.is_symlink() and os.access(self.path.parent, os.W_OK):
            paths.insert(0, self.path)  # Earlier releases keep the term beside the link.
        with ExitStack() as locks:
            for path in paths:
                locks.enter_context(_locked(path))
                _record_term(path, term, str(self.path))
            yield


def _beside(path: Path, suffix: str) -> Path:
    return path.with_name(f".{path.name}.{suffix}")


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    lock, created = _beside(path, "lock"), False
    try:
        descriptor, created = os.open(lock, CREATE, 0o666), True
    except FileExistsError:
        try:
            descriptor = os.open(lock, os.O_WRONLY)
        except PermissionError:  # Another user created it. Only NFS needs write access to lock.
            descriptor = os.open(lock, os.O_RDONLY)
    with ExitStack() as cleanup:
        cleanup.callback(os.close, descriptor)
        if created:
            _copy_metadata(path, descriptor, add_mode=0o600)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        # Closing alone would leave the lock with a child that was forked meanwhile.
        cleanup.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)
        yield


def _record_term(path: Path, term: int, resource: str) -> None:
    """Raises StaleTerm. A newer term removes the marks and unfinished files of older ones."""
    pattern = re.compile(rf"\.{re.escape(path.name)}\.(?:term-(\d+)|new-(\d+)-\d+)")
    found = [match for one in path.parent.iterdir() if (match := pattern.fullmatch(one.name))]
    newest = max((int(match[1]) for match in found if match[1]), default=0)
    if term < newest:
        raise stale(resource, term, newest)
    if term > newest:
        _beside(path, f"term-{term:0{TERM_DIGITS}d}").touch()
        sync_directory(path.parent)  # The new mark must be there before the old one goes.
        for match in found:
            if int(match[1] or match[2]) < term:
                with suppress(FileNotFoundError, PermissionError):
                    path.with_name(match[0]).unlink()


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
    """An object store that can write on a condition: S3 and its like with If-Match and
    If-None-Match, Google Cloud Storage with generations.

    The version must change when the term does. An ETag that is a hash of the content does not
    cover metadata: with such a store, keep the term in the content."""

    def look(self, name: str) -> tuple[str, int] | None:
        """The object's version (ETag, generation) and the term it was written under; None if there
        is no such object."""
        ...

    def put(self, name: str, data: bytes, term: int, expected: str | None) -> bool:
        """Writes if the object's version still is `expected` (None: it must not exist). False: it
        is not, and nothing was written."""
        ...


class ObjectGuard:
    """One object. The object itself carries the newest term, so there is nothing beside it to keep.

    A new primary that builds on what is there calls `advance` first.
    """

    def __init__(self, store: ConditionalStore, name: str) -> None:
        self._store = store
        self.name = name

    def write(self, term: int | None, data: bytes) -> None:
        """Replaces the object. Raises StaleTerm; Unavailable if others kept writing."""
        self.advance(term, lambda: data)

    def advance(self, term: int | None, read: Callable[[], bytes]) -> bytes:
        """Shuts older terms out by writing the content back under `term`, and returns it. `read`
        fetches the content, and is called again if the old primary wrote meanwhile."""
        term = require_term(self.name, term)
        for _ in range(TRIES_MAX):
            known = self._store.look(self.name)
            version, newest = known or (None, 0)
            if term < newest:
                raise stale(self.name, term, newest)
            data = read()
            if not self._store.put(self.name, data, term, version):
                continue
            if known and term > newest:
                self._require_new_version(known[0])
            return data
        raise Unavailable(
            f"{self.name} was changed by others {TRIES_MAX} times in a row; try again later"
        )

    def _require_new_version(self, previous: str) -> None:
        current = self._store.look(self.name)
        if current and current[0] == previous:
            raise CoordError(
                f"{self.name} was written, but its version did not change with the term, so an "
                "old primary can still overwrite it; make the store keep the term in the content"
            )
