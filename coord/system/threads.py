"""Starts threads ahead of their use."""

import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from coord.errors import Fatal
from coord.system.journal import as_error

THREAD_START_TIMEOUT_S = 10
"""How long to wait for threads to start. It takes milliseconds, even on a busy machine."""


def thread_class() -> type[threading.Thread]:
    """`threading.Thread`, even while an application's test has replaced that with a mock."""
    return next(one for one in type(threading.main_thread()).mro() if one.__name__ == "Thread")


def start_thread_pool(count: int, name: str) -> ThreadPoolExecutor:
    """Returns a pool whose threads are all running, because starting them on demand could fail
    later. Raises Fatal if they cannot be started now."""
    pool, release = ThreadPoolExecutor(count, name), threading.Event()
    try:
        with starting_threads():
            for _ in range(count):
                pool.submit(release.wait)
    finally:
        release.set()
    return pool


@contextmanager
def starting_threads() -> Iterator[None]:
    """Raises Fatal if the block cannot start its threads.

    Python waits forever for a thread that the kernel created but that has no memory to run. If the
    main thread hangs like that, the process exits with a message on standard error.
    """
    guarded = threading.current_thread() is threading.main_thread() and hasattr(signal, "SIGALRM")
    if guarded:
        before = signal.signal(signal.SIGALRM, _exit_without_thread)
        signal.alarm(THREAD_START_TIMEOUT_S)
    try:
        yield
    except (RuntimeError, MemoryError) as error:
        raise Fatal(f"{NO_THREAD} ({error})") from error
    finally:
        if guarded:
            signal.alarm(0)
            signal.signal(signal.SIGALRM, before)


NO_THREAD = (
    "this process can start no more threads: is there memory left, and what do ulimit -u, "
    "TasksMax or pids.max allow?"
)


def _exit_without_thread(*_: object) -> None:
    os.write(2, f"{as_error(NO_THREAD)}\n".encode())
    os._exit(1)
