"""Runs the server from a copy of its files, which a package update does not replace.

Each PostgreSQL process loads libraries when it first needs them, such as PL/pgSQL or the one for
replication, and those of another minor version may not fit. The server finds them relative to its
executable, so the copy repeats Debian's layout. It is renewed only while no server runs.
"""

import ctypes
import logging
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.config.settings import Postgres
from coord.system import SystemClock

log = logging.getLogger("coord.agent")

STAMP: Final = "complete"
"""Written last. It identifies the originals, and the boot, because the copy is not synced."""
BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
SPARE_BYTES: Final = 256 << 20
"""The copy does not take the last space of a volume."""
ATTEMPTS: Final = 3
PR_GET_DUMPABLE, PR_SET_DUMPABLE = 3, 4
RESCAN_S: Final = 60
"""A file that is overwritten in place does not change its directory."""
BUILT_WITH_SERVER: Final = re.compile(r"plperl|plpython|pltcl|llvmjit|libpqwalreceiver")
"""These may be packaged separately, but fit only their own version of the server. Debian gives all
files of one build the same time."""

Files = dict[str, tuple[int, int]]
"""The size and modification time of each file, by its relative path."""


class Installation:
    """A server in Debian's layout. Its paths are relative to `prefix`, which is normally /usr."""

    def __init__(self, prefix: Path, major: str) -> None:
        self.prefix = prefix
        self.server = f"lib/postgresql/{major}/bin/postgres"
        self.share = f"share/postgresql/{major}"
        self.bin = os.path.dirname(self.server)
        self.loaded = (f"lib/postgresql/{major}/lib", f"{self.share}/extension")

    def files(self) -> Files:
        """Those that depend on the version. An extension's control file follows its others."""
        names = [self.server]
        for top in self.loaded:
            for folder, _, inside in os.walk(self.prefix / top, followlinks=True):
                relative = os.path.relpath(folder, self.prefix)
                names += (f"{relative}/{name}" for name in inside if ".dpkg-" not in name)
        names.sort(key=lambda name: (name.endswith(".control"), name))
        return {name: found for name in names if (found := _version(f"{self.prefix}/{name}"))}

    def is_being_unpacked(self) -> bool:
        return any(any((self.prefix / top).glob("*.dpkg-new")) for top in (self.bin, *self.loaded))


def _installation(server: Path) -> Installation | None:
    found = re.fullmatch(r"(.+)/lib/postgresql/(\d+)/bin/postgres", os.path.realpath(server))
    return Installation(Path(found[1]), found[2]) if found else None


def _version(path: str | Path) -> tuple[int, int] | None:
    try:
        status = os.stat(path)
    except (FileNotFoundError, PermissionError):
        return None
    return status.st_size, int(status.st_mtime)


class ProgramCopy:
    """Its methods block. All that the next agent needs is in the files."""

    def __init__(self, settings: Postgres) -> None:
        self._settings = settings
        # The server's user cannot enter the state directory of root.
        state = settings.state if os.geteuid() != 0 else None
        root = state / "programs" if state else Path(f"{settings.data}.programs")
        self._root = root.parent.resolve() / root.name
        self._clock = SystemClock()
        self._lock = threading.Lock()
        """Held while the copy is changed. The thread of a cancelled call continues, and could
        otherwise overlap with the next call."""
        self._scanned: object = None
        """The directories' times of change, and the period of RESCAN_S, for which `_outdated`
        holds. None forces a scan."""
        self._outdated = False
        """The last scan found installed files that the server gets only with a restart."""

    def renew(self) -> Path:
        """Call it before a start. Returns the executable: the installed one if there is no copy."""
        installed = self._settings.program("postgres")
        if (source := _installation(installed)) is None:
            return installed
        with self._lock:
            self._scanned = None
            try:
                self._renew(source)
            except (OSError, subprocess.SubprocessError) as error:
                log.warning(
                    "cannot run the server from a copy in %s, so restart it right after each "
                    "update of its package: %s",
                    self._root,
                    error,
                )
                return installed
        return self._root / source.server

    def _renew(self, source: Installation) -> None:
        boot, server = BOOT_ID.read_text(), self._root / source.server
        with self._as_account():
            for _ in range(ATTEMPTS):
                files, old = source.files(), ""
                stamp = boot + sha256(repr(files).encode()).hexdigest()
                with suppress(FileNotFoundError):
                    old = (self._root / STAMP).read_text(errors="replace")
                is_whole = old.startswith(boot) and server.exists()
                if is_whole and (old == stamp or source.is_being_unpacked()):
                    return
                with suppress(FileNotFoundError):
                    self._copy(source, files)
                    if files == source.files():
                        break
            else:
                raise OSError("the installed files are incomplete, or keep changing")
        # The volume may forbid execution.
        trial = self._settings.as_account((str(server), "--version"))
        subprocess.run(trial, capture_output=True, timeout=60, check=True)
        with self._as_account():
            (self._root / STAMP).write_text(stamp)

    def _copy(self, source: Installation, files: Files) -> None:
        root = self._root
        (root / STAMP).unlink(missing_ok=True)
        for top in ("lib", "share"):
            with suppress(FileNotFoundError):
                shutil.rmtree(root / top / "postgresql")
        root.mkdir(mode=0o700, exist_ok=True)
        if shutil.disk_usage(root).free < SPARE_BYTES + sum(size for size, _ in {*files.values()}):
            raise OSError("its volume has too little space")
        for folder in {*source.loaded, *map(os.path.dirname, files)}:
            (root / folder).mkdir(parents=True, exist_ok=True)
        copies: dict[tuple[int, int], str] = {}  # PostGIS has many links to one large script.
        for name in files:
            original, target = f"{source.prefix}/{name}", f"{root}/{name}"
            status = os.stat(original)
            if (first := copies.setdefault((status.st_dev, status.st_ino), target)) != target:
                os.link(first, target)
                continue
            with suppress(PermissionError):  # The server could not read it either.
                _copy_file(original, target)
        # Tools, translations, and the dictionaries that administrators edit, stay the originals.
        shared = [
            one for top in (source.bin, source.share) for one in source.prefix.glob(f"{top}/*")
        ]
        for path in (*shared, source.prefix / "share/locale"):
            with suppress(FileExistsError):
                (root / path.relative_to(source.prefix)).symlink_to(path)

    def in_use(self) -> bool:
        """Whether the running server was started from the copy."""
        command = (self._settings.data / "postmaster.opts").read_bytes()
        return command.startswith(bytes(self._root) + b"/")

    def follow_installation(self) -> bool:
        """Gives the running server the extensions that were installed since its start. Returns
        whether a restart would give it other files. Raises OSError."""
        source = _installation(self._settings.program("postgres"))
        if source is None or not (self._root / source.server).exists():
            return True
        with self._lock, self._as_account():
            times = [(source.prefix / top).stat().st_ctime for top in (source.bin, *source.loaded)]
            # A further change may get the same time, so a recent one does not end the scans.
            now_s = self._clock.wall_ms() / 1000
            recent = abs(now_s - max(times)) < 1
            state = (times, now_s // RESCAN_S)
            if state != self._scanned:
                self._outdated = self._add_new_files(source)
                self._scanned = None if recent else state
            return self._outdated

    def _add_new_files(self, source: Installation) -> bool:
        for top in source.loaded:
            for entry in list(os.scandir(self._root / top)):
                if entry.is_symlink() and not os.path.exists(entry):
                    os.unlink(entry)
        built, outdated = int((self._root / source.server).stat().st_mtime), False
        for name, version in source.files().items():
            original, target = f"{source.prefix}/{name}", f"{self._root}/{name}"
            if kept := _version(target):
                outdated |= kept != version
                continue
            try:
                os.makedirs(os.path.dirname(target), exist_ok=True)
                if not BUILT_WITH_SERVER.search(name):
                    os.symlink(original, target)  # It may still be being written.
                elif version[1] == built:
                    _copy_file(original, f"{target}.new")
                    os.rename(f"{target}.new", target)
                else:
                    outdated = True
            except OSError as error:
                log.warning("cannot give the running server %s: %s", original, error)
                return True
        return outdated

    @contextmanager
    def _as_account(self) -> Iterator[None]:
        """Gives this thread the file access of the server's user, who may place links there."""
        if os.geteuid() != 0 or (owner := self._settings.owner) is None:
            yield
            return
        libc = ctypes.CDLL(None)
        dumpable = libc.prctl(PR_GET_DUMPABLE, 0, 0, 0, 0)  # A change of user resets it.
        group, user = libc.setfsgid(owner[1]), libc.setfsuid(owner[0])
        try:
            yield
        finally:
            libc.setfsuid(user)
            libc.setfsgid(group)
            libc.prctl(PR_SET_DUMPABLE, dumpable, 0, 0, 0)


def _copy_file(original: str, target: str) -> None:
    with open(original, "rb", buffering=0) as source:
        status = os.fstat(source.fileno())
        copy = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o700)
        try:
            while os.sendfile(copy, source.fileno(), None, 1 << 30):
                pass
            os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
        finally:
            os.close(copy)
