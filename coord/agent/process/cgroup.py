"""A dedicated cgroup for the program, if the system permits creating one.

It allows killing all of a program's processes at once, including those that a killed guardian left
behind, because they cannot leave the cgroup. An empty cgroup therefore proves that they have
exited, even if no process observed it.
"""

import os
import select
from contextlib import suppress
from pathlib import Path

PATH_FILE = "cgroup"
"""A file in the state directory that holds the cgroup's path."""
TIMEOUT_MS = 2000
"""How long to wait for killed processes, which may have much memory to free."""
POLL_MS = 10


def name_for(state: Path) -> str:
    import hashlib  # It loads OpenSSL, which a guardian would lock in memory.

    return f"coord-{hashlib.sha256(os.fsencode(state)).hexdigest()[:16]}"


class Cgroup:
    def __init__(self, name: str, state: Path | None) -> None:
        """Kills any processes left in the cgroup. `state` is the member's state directory."""
        self._directory = _own_cgroup()
        self._kill: int | None = None
        """Opened in advance: no descriptor may be free at the deadline."""
        if self._directory is not None:
            self._directory /= name
            try:
                self._directory.mkdir(exist_ok=True)
                if not (os.access(self._directory / "cgroup.kill", os.W_OK) and self._can_enter()):
                    self._directory.rmdir()
                    self._directory = None
            except OSError:
                self._directory = None
        if state is not None:
            (state / PATH_FILE).unlink(missing_ok=True)
        if self._directory is not None:
            kill_and_wait(self._directory)
            with suppress(OSError):  # Without this file, the next agent waits for the lease.
                self._kill = os.open(self._directory / "cgroup.kill", os.O_WRONLY)
                if state is not None:
                    (state / PATH_FILE).write_text(str(self._directory))

    def enter(self) -> None:
        """Moves the calling process into the cgroup. Raises OSError."""
        if self._directory is not None:
            (self._directory / "cgroup.procs").write_text("0")

    def kill(self) -> None:
        if self._kill is not None:
            with suppress(OSError):
                os.write(self._kill, b"1")

    def close(self) -> None:
        if self._directory is not None:
            with suppress(OSError):
                self._directory.rmdir()

    def _can_enter(self) -> bool:
        """Whether a process can enter. The permission rules are complex, so a child tries it."""
        pid = os.fork()
        if pid:
            return os.waitpid(pid, 0)[1] == 0
        try:
            self.enter()
            os._exit(0)
        finally:
            os._exit(1)


def kill_leftovers(state: Path) -> bool:
    """Kills what is left of the previous agent's program, and waits for it.

    Returns True if all of its processes have certainly exited. Returns False if it had no cgroup.
    """
    try:
        directory = Path((state / PATH_FILE).read_text())
    except (OSError, ValueError):
        return False
    # A different name means that the file is truncated, or was copied from an agent that may still
    # be running.
    return directory.name == name_for(state) and kill_and_wait(directory)


def remove(name: str) -> None:
    """Removes the empty cgroup that a killed guardian of this process has left behind."""
    if (directory := _own_cgroup()) is not None:
        with suppress(OSError):
            (directory / name).rmdir()


def kill_and_wait(directory: Path, timeout_ms: int = TIMEOUT_MS) -> bool:
    """Kills a cgroup's processes. Returns True once it is empty or has been removed."""
    _kill(directory)
    for _ in range(0, timeout_ms, POLL_MS):
        try:
            if "populated 0" in (directory / "cgroup.events").read_text():
                return True
        except FileNotFoundError:
            # Removed, unless the hierarchy is not mounted here.
            return any(
                os.path.exists(ancestor / "cgroup.controllers") for ancestor in directory.parents
            )
        except OSError:
            return False
        select.select([], [], [], POLL_MS / 1000)
    return False


def _kill(directory: Path) -> None:
    with suppress(OSError), open(directory / "cgroup.kill", "r+") as kill:
        kill.write("1")


def _own_cgroup() -> Path | None:
    """This process's directory in the cgroup v2 hierarchy."""
    try:
        path = next(
            line[3:].strip()
            for line in Path("/proc/self/cgroup").read_text().splitlines()
            if line.startswith("0::")
        )
        mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
        return Path(next(mount[1] for mount in mounts if mount[2] == "cgroup2") + path)
    except (OSError, StopIteration):
        return None
