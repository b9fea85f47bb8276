"""What the guardian and the agent's parent ask of Linux, with nothing but the standard library."""

import ctypes
import os
import signal
import socket
from contextlib import suppress

from coord.agent.process.procfs import children_file
from coord.logqueue import stderr

PR_SET_PDEATHSIG, PR_SET_NAME, PR_SET_CHILD_SUBREAPER = 1, 15, 36
PACKET_MAX = 1 << 17
HEEDED = (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)

_libc = ctypes.CDLL(None, use_errno=True)


def log(text: str) -> None:
    """Never blocks, never raises."""
    stderr.write(f"coord-agent: {text}")


def go_by(name: str) -> None:
    """What `ps -o comm` and `top` call this process; 15 letters."""
    _libc.prctl(PR_SET_NAME, name.encode(), 0, 0, 0)


def adopt_orphans() -> None:
    """Descendants whose parents have ended become this process's children: none gets away."""
    _libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with suppress(OSError):
        children_file(os.getpid())


def end_with(parent: int) -> None:
    """The kernel kills this process when its parent, which must be `parent`, is gone."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def wake_by_signals() -> int:
    """A file that is readable after one of HEEDED has come."""
    woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    # Handlers, since what is ignored stays ignored in the programs that are started.
    for number in HEEDED:
        signal.signal(number, lambda number, frame: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, HEEDED)
    return woken


def came(woken: int) -> bytes:
    """The signals, a byte each."""
    with suppress(BlockingIOError):
        return os.read(woken, 4096)
    return b""


def fork() -> int:
    """As os.fork. The child hears no signal before `forget_signals`: one that comes before it is
    what it shall be must not be taken for its parent's."""
    signal.pthread_sigmask(signal.SIG_BLOCK, HEEDED)
    pid = -1
    try:
        pid = os.fork()
    finally:
        if pid:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, HEEDED)
    return pid


def forget_signals() -> None:
    for number in (*HEEDED, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, HEEDED)


def receive(link: socket.socket, most: int = 1) -> tuple[bytes, list[int]]:
    """One packet with its files; nothing if there is none, or nobody to send one."""
    for _ in range(2):
        try:
            return socket.recv_fds(link, PACKET_MAX, most, socket.MSG_CMSG_CLOEXEC)[:2]
        except ConnectionResetError:
            continue  # The other side went without reading all. What it had said is still there.
        except OSError:
            break
    return b"", []


def unreaped(pid: int) -> bool:
    """Whether the process is there, or its end has yet to be heard of."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def ending(code: int) -> str:
    """`code`: as of `os.waitstatus_to_exitcode`."""
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:  # Real-time signals have no names.
        return f"killed by signal {-code}"


def signal_group(pid: int, number: int) -> None:
    # The process may not have made its group yet.
    for send in (os.killpg, os.kill):
        with suppress(OSError):
            send(pid, number)
            return
