"""Changes a cluster's directory, and undoes the changes if anything fails."""

import fcntl
import json
import os
import re
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import tomlkit

from coord.config.load import read_text
from coord.deployment.directory import keys
from coord.errors import ConfigError
from coord.system.files import write_atomically


def toml(value: str | Sequence[str]) -> str:
    """A string or a list of strings in TOML's syntax."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def read_verbatim(path: Path) -> str:
    """A file in any encoding, such as an SQL script, as text that `Edits` writes back as the same
    bytes. Raises ConfigError."""
    return keys.read(path).decode(errors="surrogateescape")


class Edits:
    def __init__(self, undo: ExitStack) -> None:
        self._undo = undo

    def undo(self) -> None:
        self._undo.close()

    def adopt(self, other: "Edits") -> None:
        """Takes over the other's changes, which are then undone with these."""
        self._undo.callback(other._undo.pop_all().close)

    def reserve(self, *paths: Path) -> None:
        """For files that the caller is about to create."""
        for path in paths:
            refuse_existing(path)
            self._undo.callback(path.unlink, missing_ok=True)

    def folder(self, path: Path, mode: int = 0o777) -> None:
        """Creates it and its parents, unless they exist."""
        if not path.is_dir():
            self.folder(path.parent)
            path.mkdir(mode)
            self._undo.callback(_remove_if_empty, path)

    def create(self, path: Path, text: str, *, secret: bool = False) -> None:
        refuse_existing(path)
        self.folder(path.parent)
        descriptor = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600 if secret else 0o666)
        self._undo.callback(path.unlink)
        with os.fdopen(descriptor, "wb") as file:
            file.write(text.encode(errors="surrogateescape"))

    def append(self, path: Path, text: str, *, heading: str = "") -> None:
        """With a heading, it creates a file that is missing."""
        if heading and not path.exists():
            self.create(path, heading)
        old = read_verbatim(path)
        self.replace(path, old.removesuffix("\n") + "\n" + text)

    def add_line(self, path: Path, line: str) -> None:
        """Unless the file has it. Creates a file that is missing."""
        if not path.exists():
            self.create(path, f"{line}\n")
        elif line not in read_verbatim(path).splitlines():
            self.append(path, f"{line}\n")

    def replace(self, path: Path, text: str) -> None:
        """Keeps the file's line endings and mode, and a link to it."""
        path = path.resolve()
        old, mode = path.read_bytes(), stat.S_IMODE(path.stat().st_mode)
        new = text.encode(errors="surrogateescape")
        if b"\r\n" in old:
            new = re.sub(rb"\r?\n", b"\r\n", new)
        write_atomically(path, new, mode=mode, shared_directory=True)
        self._undo.callback(write_atomically, path, old, mode=mode, shared_directory=True)

    @contextmanager
    def document(self, path: Path) -> Iterator[Any]:
        """A valid TOML file, to be changed like a dict. Its comments are kept."""
        document = tomlkit.parse(read_text(path))
        before = document.unwrap()
        yield document
        if document.unwrap() != before:
            self.replace(path, tomlkit.dumps(document))

    def vacate(self, *paths: Path) -> None:
        """Like `reserve`, for files that may exist."""
        for path in filter(Path.exists, paths):
            if path.is_symlink() or not path.is_file():
                raise ConfigError(f"{path} must be replaced, but is no regular file: move it away")
            old, mode = path.read_bytes(), stat.S_IMODE(path.stat().st_mode)
            path.unlink()
            self._undo.callback(write_atomically, path, old, mode=mode, shared_directory=True)
        self.reserve(*paths)

    def copy(self, source: Path, target: Path) -> None:
        """A file or a folder, with its modes and links."""
        if source.is_dir() and not source.is_symlink():
            self.folder(target, stat.S_IMODE(source.stat().st_mode))
            for entry in source.iterdir():
                self.copy(entry, target / entry.name)
        else:
            self.reserve(target)
            shutil.copy(source, target, follow_symlinks=False)

    def move(self, path: Path, folder: Path) -> None:
        """Does nothing if there is no such file or folder."""
        if os.path.lexists(path):
            self.folder(folder)
            self._undo.callback(shutil.move, shutil.move(path, folder), path)


@contextmanager
def all_or_nothing() -> Iterator[Edits]:
    """Raises ConfigError if a file cannot be written."""
    try:
        with ExitStack() as undo:
            yield Edits(undo)
            undo.pop_all()
    except OSError as error:
        raise ConfigError(f"cannot write {error.filename or 'a file'}: {error.strerror}") from None


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Two commands at once would lose one's additions to the shared files."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def draft_of(folder: Path) -> Iterator[Path]:
    """A private folder beside it, which takes its place only if the block succeeds."""
    draft = Path(mkdtemp(prefix=f".{folder.name}.", dir=folder.parent)).absolute()
    try:
        yield draft
        draft.rename(folder)
    finally:
        shutil.rmtree(draft, ignore_errors=True)


def refuse_existing(path: Path) -> None:
    if os.path.lexists(path):
        raise ConfigError(f"{path} already exists: choose another name, or move it away")


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()
