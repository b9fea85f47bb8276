"""Which processes get the stop signal with `stop_mode = "main"`.

A process is left to its parent, unless that has exited or cannot pass the signal on. A mistake here
costs only a clean stop: SIGKILL does not depend on this module.
"""

import os
import stat
from collections.abc import Container, Sequence
from contextlib import suppress

from coord.agent.process import procfs

SHELLS = frozenset({"sh", "ash", "bash", "busybox", "dash", "ksh", "ksh93", "mksh", "zsh"})
STDIN_FLAGS = os.O_RDWR
"""For the program's /dev/null. A shell opens it again for a background command, and read-only."""


def next_to_stop(children: Sequence[int], signalled: Container[int], number: int) -> list[int]:
    """The processes that are due for the signal, parents first. `children` are the guardian's."""
    if all(pid in signalled for pid in children):
        return []
    due = [pid for pid in _without_readers(children) if pid not in signalled]
    for pid in due:
        with suppress(OSError):
            due.extend(_without_readers(_unreached_children(pid, number)))
    return due


def _unreached_children(pid: int, number: int) -> list[int]:
    """Those to which a shell cannot forward the signal. It runs no trap until its foreground
    command has ended."""
    program = os.path.basename(os.readlink(f"/proc/{pid}/exe")).removesuffix(" (deleted)")
    if program not in SHELLS:
        return []
    children = procfs.children(pid)
    if _ignores(pid, number) or _in_background(pid):  # The latter is inherited by all children.
        return children
    return [child for child in children if not _in_background(child)]


def _ignores(pid: int, number: int) -> bool:
    with open(f"/proc/{pid}/status", "rb") as status:
        masks = [int(line.split()[1], 16) for line in status if line.startswith(b"SigIgn:")]
    return any(mask >> (number - 1) & 1 for mask in masks)


def _in_background(pid: int) -> bool:
    with suppress(OSError):
        writable = os.lstat(f"/proc/{pid}/fd/0").st_mode & stat.S_IWUSR
        return not writable and _open_file(pid, 0) == os.devnull
    return False


def _without_readers(pids: Sequence[int]) -> list[int]:
    """Spares the `tee` of `server | tee log`, or the server's next line would raise SIGPIPE."""
    outputs = {_open_file(pid, descriptor) for pid in pids for descriptor in (1, 2)}
    pipes = {name for name in outputs if name.startswith("pipe:")}
    return [pid for pid in pids if _open_file(pid, 0) not in pipes] or list(pids)


def _open_file(pid: int, descriptor: int) -> str:
    with suppress(OSError):
        return os.readlink(f"/proc/{pid}/fd/{descriptor}")
    return ""
