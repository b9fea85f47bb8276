"""Shortages of threads, memory and descriptors, in the test's own process or in another."""

import _thread
import resource
import sys
import threading
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from tools.chaos.faults import limited

START = "_start_joinable_thread" if sys.version_info >= (3, 13) else "_start_new_thread"


def refuse_thread(*_, **__):
    raise RuntimeError("can't start new thread")


def lose_thread(*_, **__):
    """The kernel has created it, but it had no memory to run."""
    return 1


@contextmanager
def without_threads(start=refuse_thread):
    with patch.object(threading, START, start), patch.object(_thread, "start_new_thread", start):
        yield


@contextmanager
def exhausted(limit: int, *pids: int):
    """The processes keep what they have of a resource, and get no more."""
    with ExitStack() as stack:
        for pid in pids:
            stack.enter_context(limited(pid, limit, lambda _: 3))
        yield


def without_descriptors(*pids: int):
    return exhausted(resource.RLIMIT_NOFILE, *pids)
