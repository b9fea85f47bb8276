"""A control group of the program's own, where the system lets us make one.

With it, all of a program's processes are killed in one stroke, also those that a guardian left
behind when it was killed itself: they cannot leave the group. So an empty one proves that they have
ended, even where nobody was there to see it.
"""

import hashlib
import os
import select
from contextlib import suppress
from pathlib import Path

NOTE = "cgroup"
"""In the agent's folder: where the program's group is."""
TIMEOUT_MS = 2000
"""For processes that were killed and have much memory to give back."""
LOOK_AGAIN_MS = 10


def name_for(state: Path) -> str:
    return f"coord-{hashlib.sha256(os.fsencode(state)).hexdigest()[:16]}"


class Cgroup:
    def __init__(self, name: str, state: Path) -> None:
        """Kills whatever is in the group from before. `state`: the agent's folder."""
        self._folder = _own_folder()
        self._kill: int | None = None
        """Opened in advance: no descriptor may be free at the deadline."""
        if self._folder is not None:
            self._folder /= name
            try:
                self._folder.mkdir(exist_ok=True)
                if not (os.access(self._folder / "cgroup.kill", os.W_OK) and self._opens()):
                    self._folder.rmdir()
                    self._folder = None
            except OSError:
                self._folder = None
        (state / NOTE).unlink(missing_ok=True)
        if self._folder is not None:
            emptied(self._folder)
            with suppress(OSError):  # Without the note, the next agent waits for the lease.
                self._kill = os.open(self._folder / "cgroup.kill", os.O_WRONLY)
                (state / NOTE).write_text(str(self._folder))

    def enter(self) -> None:
        """Puts the calling process into the group. Raises OSError."""
        if self._folder is not None:
            (self._folder / "cgroup.procs").write_text("0")

    def kill(self) -> None:
        if self._kill is not None:
            with suppress(OSError):
                os.write(self._kill, b"1")

    def close(self) -> None:
        if self._folder is not None:
            with suppress(OSError):
                self._folder.rmdir()

    def _opens(self) -> bool:
        """Whether a process can enter: there are rules about who may, best found out by one."""
        pid = os.fork()
        if pid:
            return os.waitpid(pid, 0)[1] == 0
        try:
            self.enter()
            os._exit(0)
        finally:
            os._exit(1)


def left_empty(state: Path) -> bool:
    """Whether all processes of the last agent's program have certainly ended: kills them if need
    be, and waits for it. False also if the program had no group."""
    try:
        folder = Path((state / NOTE).read_text())
    except (OSError, ValueError):
        return False
    # Another name: the note is truncated, or was copied from an agent that may be running.
    return folder.name == name_for(state) and emptied(folder)


def emptied(folder: Path, timeout_ms: int = TIMEOUT_MS) -> bool:
    """Kills what is in a group. True: nothing is left. One that is gone was empty."""
    _kill(folder)
    for _ in range(0, timeout_ms, LOOK_AGAIN_MS):
        try:
            if "populated 0" in (folder / "cgroup.events").read_text():
                return True
        except FileNotFoundError:
            # Removed, unless the hierarchy is not mounted here.
            return any(os.path.exists(above / "cgroup.controllers") for above in folder.parents)
        except OSError:
            return False
        select.select([], [], [], LOOK_AGAIN_MS / 1000)
    return False


def _kill(folder: Path) -> None:
    with suppress(OSError), open(folder / "cgroup.kill", "r+") as kill:
        kill.write("1")


def _own_folder() -> Path | None:
    """Where this process is in the second version of cgroups."""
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
