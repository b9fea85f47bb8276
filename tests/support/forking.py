"""Starts coordd, coord-agent and coordctl by forking a process that has done their imports.

The imports cost most of such a process's CPU time in a test. `install` changes `subprocess.Popen`,
and with it asyncio's subprocesses, so the tests and the harness start the programs as always. Any
command that is not understood here is executed.
"""

import atexit
import inspect
import json
import os
import select
import socket
import subprocess
import sys
import threading
from functools import cache
from pathlib import Path
from signal import SIGKILL

from coord.daemon.local import _ENDS_WITH_PARENT
from tests.support import fork_server
from tests.support.fork_server import AGENT, COORDCTL, NODE

ROOT = Path(__file__).parents[2]
INSTALLATIONS = {ROOT}
"""The folders with a `coord` package that does not change during the run."""
SCRIPTS = {
    str(Path(sys.executable).with_name(name)): module
    for name, module in (("coordd", NODE), ("coord-agent", AGENT), ("coordctl", COORDCTL))
}
COORDCTL_CODE = f"from {COORDCTL} import main; main()"
READ_AT_START = ("PYTHON", "GRPC_", "COVERAGE_", "LANG", "LC_", "LOCPATH", "TZ")
"""Prefixes of the environment variables that a fork would get too late. Each set of values has its
own servers."""
OTHER_CODE = {"PYTHONPATH", "LD_PRELOAD"}
UNSUPPORTED = {"shell": False, "pass_fds": (), "umask": -1, "process_group": -1} | dict.fromkeys(
    ("executable", "preexec_fn", "uid", "gid", "gids")
)
"""Arguments of Popen that must have these defaults."""
STREAMS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")

_execute_child, _poll, _waitpid = subprocess.Popen._execute_child, subprocess.Popen.poll, os.waitpid
_waitid, _pidfd_open = os.waitid, getattr(os, "pidfd_open", None)
_signature = inspect.signature(_execute_child)
_starting = threading.Lock()
_running = {}


class Forked:
    """A child of a fork server."""

    def __init__(self, replies):
        self._replies, self._status, self._reading = replies, None, threading.Lock()
        pid = os.read(replies, 32)
        assert pid, "the fork server has ended; see the captured stderr, or use --no-fork"
        self.pid = int(pid)

    def has_exited(self, options):
        exited = select.poll()
        exited.register(self._replies, select.POLLIN)
        return bool(exited.poll(0 if options & os.WNOHANG else None))

    def wait(self, options):
        """As `os.waitpid`. Several threads may call it."""
        if not self.has_exited(options):
            return 0, 0
        with self._reading:
            if self._status is None:
                # Without a reply the server has ended, which kills its children.
                self._status = int(os.read(self._replies, 32) or SIGKILL)
                del _running[self.pid]
        return self.pid, self._status

    def __del__(self, close=os.close):
        close(self._replies)


def install(patch):
    patch.setattr(subprocess.Popen, "_execute_child", _fork_or_execute)
    os.waitpid, subprocess.Popen.poll = _wait_for_any_child, _poll_any_child  # Children outlive it.
    os.waitid = _wait_without_reaping
    if _pidfd_open:
        os.pidfd_open = _open_even_if_reaped


def _wait_without_reaping(kind, pid, options):
    """asyncio calls this in a Python without pidfds, and ignores the result."""
    forked = _running.get(pid) if (kind, options) == (os.P_PID, os.WEXITED | os.WNOWAIT) else None
    return forked.has_exited(options) if forked else _waitid(kind, pid, options)


def _open_even_if_reaped(pid, flags=0):
    """The server reaps its children at once, but asyncio expects to do that itself."""
    try:
        return _pidfd_open(pid, flags)
    except ProcessLookupError:
        if pid not in _running:
            raise
        return os.eventfd(1)


def _wait_for_any_child(pid, options):
    forked = _running.get(pid)
    return forked.wait(options) if forked else _waitpid(pid, options)


def _poll_any_child(process):
    """`Popen.poll` would not use the replaced `os.waitpid`."""
    if not hasattr(process, "forked"):
        return _poll(process)
    pid, status = process.forked.wait(os.WNOHANG)
    if pid:
        process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode


def _parse(command, directory):
    """The program's module, Python's arguments and the working directory, or None."""
    match command:
        case [sys.executable, "-ISc", code, _, *rest] if code == _ENDS_WITH_PARENT:
            return _parse(rest, directory)
        case ["/usr/bin/env", "-C", other, *rest]:
            return _parse(rest, directory / other)
        case ["/usr/bin/env", *rest]:
            return _parse(rest, directory)
        case [sys.executable, "-m", module, *_] if module in SCRIPTS.values():
            return module, command[1:], directory
        case [sys.executable, "-c", code, *_] if code.strip() == COORDCTL_CODE:
            return COORDCTL, command[1:], directory
        case [script, *_] if script in SCRIPTS:
            return SCRIPTS[script], command, directory
    return None


def _choose_server(options):
    """The server's socket and the request, or None if a fork would differ from the command."""
    if any(options[name] != default for name, default in UNSUPPORTED.items()):
        return None
    if not isinstance(options["args"], list | tuple):
        return None
    parsed = _parse(list(map(os.fsdecode, options["args"])), Path(options["cwd"] or ".").absolute())
    environment = os.environ if options["env"] is None else options["env"]
    if parsed is None or OTHER_CODE & environment.keys():
        return None
    variables = frozenset(one for one in environment.items() if one[0].startswith(READ_AT_START))
    module, arguments, directory = parsed
    has_release = arguments[0] not in SCRIPTS and (directory / "coord" / "__init__.py").exists()
    root = directory if has_release else ROOT
    # The parent of an earlier release's agent may work differently.
    if root not in INSTALLATIONS or (module == AGENT and root != ROOT):
        return None
    # The nodes of a cluster differ in their hash seeds, as on machines of their own.
    seed = sum(arguments[-1].encode()) % 3 if module == NODE else 0
    request = {
        "arguments": arguments,
        "directory": str(directory),
        "environment": {name: os.fsdecode(value) for name, value in environment.items()},
        "new_session": options["start_new_session"],
    }
    with _starting:
        server = _server(module, root, variables, seed)
    # Waiting for the imports would block the test's event loop for seconds, and coordctl runs while
    # that loop has leases and calls in progress.
    return (server, request) if module != COORDCTL or _is_ready(server) else None


def _is_ready(server):
    """Its only message says so, and is never read."""
    message = select.poll()
    message.register(server, select.POLLIN)
    return bool(message.poll(0))


@cache
def _server(module, root, variables, seed):
    requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    environment = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
    with theirs:
        # Python chooses the buffering of its streams at the start. A socket's is that of a pipe.
        process = subprocess.Popen(
            [sys.executable, fork_server.__file__, module, root],
            stdin=theirs,
            stdout=theirs,
            env=environment | dict(variables),
        )
    atexit.register(process.wait)
    atexit.register(process.kill)
    return requests


def _fork_or_execute(process, *arguments):
    options = _signature.bind(process, *arguments).arguments
    given = [options[name] for name in ("p2cread", "c2pwrite", "errwrite")]
    streams = [standard if stream == -1 else stream for standard, stream in enumerate(given)]
    if any(map(os.isatty, streams)) or not (chosen := _choose_server(options)):
        _execute_child(process, *arguments)
        return
    server, request = chosen
    replies, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        socket.send_fds(server, [json.dumps(request).encode()], [theirs.fileno(), *streams])
    forked = Forked(replies.detach())
    _running[forked.pid] = forked
    process.pid, process.forked, process._child_created = forked.pid, forked, True
    process._close_pipe_fds(*(options[name] for name in STREAMS))
