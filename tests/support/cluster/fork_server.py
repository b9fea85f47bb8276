"""Imports `coordd` once, and forks a node for each request on stdin. See forked_nodes.py."""

import ctypes
import gc
import json
import os
import signal
import socket
import sys
from contextlib import suppress

from coord.daemon.main import main

with suppress(ImportError):
    import uvloop  # noqa: F401

PR_SET_PDEATHSIG = 1
REQUEST_MAX = 1 << 18


def fork():
    """The child is killed when its parent ends."""
    parent = os.getpid()
    if not (pid := os.fork()):
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)
    return pid


def fork_for_each_request():
    """Returns only in a child, with the request and its descriptors."""
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_MAX, 2)
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
            if not request:
                os._exit(0)
            if not fork():
                return json.loads(request), *descriptors
            for descriptor in descriptors:
                os.close(descriptor)


def run_node(request, log, replies):
    """Replies with the node's pid, and later with its exit code."""
    if pid := fork():
        try:
            os.write(replies, b"%d" % pid)
            os.write(replies, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        finally:
            os._exit(0)
    os.setsid()
    null = os.open(os.devnull, os.O_RDONLY)
    for standard, descriptor in enumerate((null, log, log)):
        os.dup2(descriptor, standard)
    for descriptor in (null, log, replies):
        os.close(descriptor)
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    main(request["arguments"], prog_name="coordd")


if __name__ == "__main__":
    if len(os.listdir("/proc/self/task")) > 1:
        sys.exit("an import has started a thread, which a forked node would lack")
    gc.freeze()
    run_node(*fork_for_each_request())
