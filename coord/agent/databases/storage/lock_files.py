"""The files in which a server names its process: its pid file, and a lock file for each socket.

A crash leaves them behind. PostgreSQL and MySQL then refuse to start if any process or thread of
their user has that number, as is common after a boot, or if a power cut has left no number. So the
agent writes one that no process can have. The file stays, because it shows that the server has
crashed, and names the shared memory by which PostgreSQL finds surviving backends.

No proof here uses times or the boot id: clocks are set, and a container has its host's boot id.
"""

import errno
import logging
import os
import re
import socket
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.process.procfs import may_work_in

log = logging.getLogger("coord.agent")

UNUSED_PID: Final = 99_999_999
"""A pid above Linux's limit, also in the seven digits that MySQL reads."""
SERVER_NAMES: Final = re.compile(rb"postgres|postmaster|mysqld|mariadbd")


def may_be_server(pid: int, user: int, data: Path) -> bool:
    """Whether `pid` could be a server on these data, judged by its working directory. Where that is
    hidden, as for a process with other capabilities, the program's name decides."""
    if _is_thread(pid) or _is_same(f"/proc/{pid}/exe", "/proc/self/exe"):
        return False
    return _is_same(f"/proc/{pid}/cwd", data) or (
        not _is_other_program(pid) and may_work_in(pid, user, data)
    )


def clear_stale_pids(pid_file: Path, sockets: Sequence[Path]) -> None:
    """Clears stale pids, even unused ones, which the next process may get. Call it before a start,
    with the data directory locked. The server reports a file that cannot be changed."""
    if any(map(_is_listening, sockets)):
        return  # That server may be in another pid namespace.
    for path in (pid_file, *(Path(f"{one}.lock") for one in sockets)):
        with suppress(OSError):
            _clear(path, pid_file.parent)


def _clear(path: Path, data: Path) -> None:
    """Overwrites a stale pid in place, which spares a starting server's new file."""
    with open(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "r+b", buffering=0) as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode) or status.st_nlink != 1:
            return
        number, _, rest = (content := file.read()).partition(b"\n")
        # PostgreSQL negates it in single-user mode, and has its data directory in the next line.
        pid = abs(int(number)) if re.fullmatch(rb"-?\d{1,9}", number) else 0
        if pid == UNUSED_PID:
            return
        if not pid:
            is_stale = not _any_server_works_in(data, status.st_uid)
        elif _is_same(path.parent, data) or _is_same(rest.partition(b"\n")[0], data):
            is_stale = not may_be_server(pid, status.st_uid, data)
        else:  # The socket may be that of a server on other data.
            is_stale = _is_unused(pid) or _is_thread(pid) or _is_other_program(pid)
        if is_stale and os.pread(file.fileno(), len(content) + 1, 0) == content:
            log.info("%s is left over from a server that no longer runs", path)
            file.truncate(os.pwrite(file.fileno(), b"%d\n%s" % (UNUSED_PID, rest), 0))


def _any_server_works_in(data: Path, user: int) -> bool:
    pids = map(int, filter(str.isdigit, os.listdir("/proc")))
    return any(not _is_other_program(pid) and may_work_in(pid, user, data) for pid in pids)


# Each of these returns False if it cannot find out.


def _is_unused(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return error.errno == errno.ESRCH
    return False


def _is_thread(pid: int) -> bool:
    with suppress(OSError):
        return b"\nTgid:\t%d\n" % pid not in Path(f"/proc/{pid}/status").read_bytes()
    return False


def _is_other_program(pid: int) -> bool:
    with suppress(OSError):
        return not SERVER_NAMES.search(Path(f"/proc/{pid}/comm").read_bytes())
    return False


def _is_same(one: str | bytes | Path, other: str | Path) -> bool:
    with suppress(OSError, ValueError):
        return os.path.samefile(one, other)
    return False


def _is_listening(path: Path) -> bool:
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        return probe.connect_ex(str(path)) in (0, errno.EAGAIN)
    return False
