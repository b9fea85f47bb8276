"""Closes the sessions of a process that the SDK ends, so that successors need not wait for leases.

The report says that all work has stopped, and Python cannot stop a thread. So the process replaces
itself with a new interpreter: the kernel ends all other threads before that starts. It waits until
the killed children are gone, reports, and exits. A helper process would not do, because systemd
and container runtimes kill it with the main one. If any step fails, the leases run out.
"""

import ctypes
import os
import pickle
import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Protocol
from weakref import WeakValueDictionary

from coord.api.v1 import member_pb2
from coord.client.callbacks.processes import Process
from coord.client.transport.blocking import BlockingCaller
from coord.system import sleep
from coord.system.thread_pool import ThreadPool
from coord.system.threads import start_thread

TIMEOUT_S = 3.0
"""The longest delay of the exit, and so of the program's restart."""
NEXT_NODE_S = 0.25
POLL_S = 0.005
CLOSING_MAX = 64
"""Sessions that are being closed at one time."""
INTERPRETER = "/proc/self/exe"
PROGRAM = """
import _thread, os, sys, time
try:
    timer = _thread.allocate_lock()
    timer.acquire()
    _thread.start_new_thread(
        lambda: (timer.release(), time.sleep({timeout_s}), os._exit({status})), ()
    )
    if not timer.acquire(timeout={timeout_s}):  # The thread has found no memory.
        os._exit({status})
    os.closerange(3, {descriptor})
    os.closerange({descriptor} + 1, 65536)
    sys.path[:] = sys.argv[1:]
    from coord.client.callbacks.processes import Process, descendants, kill_trees
    # The work may have started further children while the first ones were killed.
    killed = {killed} | kill_trees(descendants([os.getpid()]))
    from coord.client.callbacks.exiting import close_sessions
    close_sessions({descriptor}, killed)
finally:
    os._exit({status})
"""


class SessionOwner(Protocol):
    def session_to_close(self) -> tuple[bytes, BlockingCaller] | None:
        """For any thread."""


owners: WeakValueDictionary[int, SessionOwner] = WeakValueDictionary()
"""The members of this process, by their ids."""


def replace_process(status: int, kill_children: Callable[[], set[Process]]) -> None:
    """Returns or raises if there is nothing to close, or no way to do it."""
    # Otherwise, as in uWSGI or a frozen program, the application itself would start again.
    if hasattr(sys, "frozen") or not Path(INTERPRETER).readlink().name.startswith("python"):
        return
    members = filter(None, (reference() for reference in owners.valuerefs()))
    if not (sessions := [one for member in members if (one := member.session_to_close())]):
        return
    descriptor = _create_memory_file()  # Unlike arguments, it is hidden from other users.
    os.pwrite(descriptor, pickle.dumps(sessions), 0)
    paths = [*map(str, sys.path), str(Path(__file__).parents[3])]
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # Keeps the exit status.
    program = PROGRAM.format(
        timeout_s=TIMEOUT_S, status=status, descriptor=descriptor, killed=kill_children()
    )
    # -S leaves out what tracers and debuggers add to every interpreter.
    os.execv(INTERPRETER, [sys.executable, "-S", "-P", "-c", program, *paths])


def _create_memory_file() -> int:
    """A file on a disk could block. Python lacks the function when built against an old libc."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("coord", 0)
    return int(ctypes.CDLL(None).memfd_create(b"coord", 0))


def close_sessions(descriptor: int, killed: set[Process]) -> None:
    """Runs in the new interpreter, which exits after TIMEOUT_S wherever this is."""
    with open(descriptor, "rb") as file:
        sessions = pickle.load(file)
    while any(child.is_running() for child in killed):
        sleep(POLL_S)
    with ThreadPool(CLOSING_MAX, "closing") as pool:
        for session, caller in sessions:
            pool.submit(_close, session, caller)


def _close(session: bytes, caller: BlockingCaller) -> None:
    request = member_pb2.HeartbeatRequest(exited=member_pb2.Close(session_id=session))
    closed = threading.Event()

    def attempt(endpoint: str) -> None:
        if caller.call(endpoint, request, TIMEOUT_S) is not None:
            closed.set()

    attempts: list[threading.Thread] = []
    for endpoint in caller.endpoints:
        if not closed.is_set():
            attempts.append(start_thread(partial(attempt, endpoint), "closing"))
            attempts[-1].join(NEXT_NODE_S)
    while not closed.is_set() and any(thread.is_alive() for thread in attempts):
        sleep(POLL_S)
