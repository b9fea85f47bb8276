"""Refuses a reload if the new agent could not run.

The parent kills the running agent as soon as the new one has loaded, so the new one first tries
what it will need. At a start or after a crash nothing is checked, because no other agent could go
on.
"""

import _thread
import errno
import mmap
import os
import resource
import socket
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from coord.agent.config.load import AgentConfig
from coord.agent.process import procfs
from coord.client.witness import peer_credentials
from coord.errors import Unavailable
from coord.system.process import process_stat

HEAP_BYTES: Final = 16 << 20
"""More than an agent allocates between loading and serving."""
NEEDED_MAX: Final = 64
NEEDED_MAX_PER_MEMBER: Final = 16
"""Bound the threads and descriptors that are tried. The running agent may have leaked more."""


def check_reload(config: AgentConfig) -> None:
    """Raises Unavailable if this process is to replace a running agent, and lacks something."""
    with _refusing("cannot inspect the running agent"):
        if (running := _running_agent()) is None:
            return
    # Only routers and databases cannot go on without writing their files.
    needs_space = bool(config.routers) or any(member.database for member in config.members)
    for directory in {config.state, *(member.state for member in config.members)}:
        with _refusing(f"cannot write in {directory}"):
            try:
                _try_writing(directory)
            except OSError as error:
                if needs_space or error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
    with _refusing(f"cannot listen on {config.socket}"):
        _try_listening(config.socket, running)
    with _refusing("cannot start a process"):
        most = NEEDED_MAX + NEEDED_MAX_PER_MEMBER * len(config.members)
        if lacking := _lacking_resource(running, most):
            raise _refusal(f"gets too {lacking}")


@contextmanager
def _refusing(failure: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _refusal(f"{failure}: {error.strerror or error}") from None


def _refusal(cause: str) -> Unavailable:
    return Unavailable(
        f"the reload is refused, because a new agent {cause}. Correct that, and reload again"
    )


def _running_agent() -> int | None:
    """The parent's other child in this session; each guardian has its own. A spare that has
    outlived its agent is such a child too, but has only one thread."""
    for pid in procfs.children(os.getppid()):
        with suppress(FileNotFoundError, ProcessLookupError):
            is_agent = pid != os.getpid() and os.getsid(pid) == os.getsid(0)
            if is_agent and process_stat(pid).threads > 1:
                return pid
    return None


def _try_writing(directory: Path) -> None:
    existing = next(path for path in (directory, *directory.parents) if path.exists())
    # Some file systems refuse a write to a file without a name.
    with tempfile.NamedTemporaryFile(buffering=0, prefix=".", dir=existing) as file:
        file.write(b"\0")


def _try_listening(path: Path, running: int) -> None:
    if path.exists() and not path.is_socket():
        raise OSError("it is not a socket")
    with socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)
        if not client.connect_ex(str(path)) and peer_credentials(client)[0] != running:
            raise OSError("another process listens on it")
    path.parent.mkdir(parents=True, exist_ok=True)
    trial = path.with_name(f".{os.getpid()}".ljust(len(path.name), "_"))  # The length is limited.
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(trial))
        trial.unlink()


def _lacking_resource(running: int, most: int) -> str:
    """Has a child take as much as the running agent has, and names what it did not get."""
    threads, descriptors = process_stat(running).threads, most
    with suppress(PermissionError):
        descriptors = len(os.listdir(f"/proc/{running}/fd"))
    pages = int(Path(f"/proc/{running}/statm").read_bytes().split()[0])
    trials: dict[str, Callable[[], object]] = {
        "few file descriptors": partial(_open_files, min(descriptors, most)),
        "little memory": partial(_allocate, pages * resource.getpagesize()),
        "few threads, or too little memory for them": partial(_start_threads, min(threads, most)),
    }
    if pid := os.fork():
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        return ("", *trials)[code] if code >= 0 else "little memory"
    code, taken = 0, []
    try:
        for trial in trials.values():
            code += 1
            taken.append(trial())
        code = 0
    finally:
        os._exit(code)


def _open_files(count: int) -> None:
    """Counts those that are open already."""
    while os.open(os.devnull, os.O_RDONLY) < count:
        pass


def _allocate(address_space: int) -> mmap.mmap:
    if 0 <= resource.getrlimit(resource.RLIMIT_AS)[0] < address_space:
        raise MemoryError
    return mmap.mmap(-1, HEAP_BYTES, mmap.MAP_PRIVATE)


def _start_threads(count: int) -> None:
    held = _thread.allocate_lock()
    held.acquire()
    for _ in range(count):
        _thread.start_new_thread(held.acquire, ())
