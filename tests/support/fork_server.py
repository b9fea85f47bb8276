"""Imports one of coord's programs, and forks it for each request on stdin. See forking.py.

It is run by its path, with the program's module and the folder that has `coord` as arguments.
"""

import atexit
import ctypes
import gc
import json
import os
import runpy
import select
import signal
import socket
import sys
import threading
import traceback
from contextlib import suppress
from importlib import import_module, reload
from pathlib import Path

PR_SET_PDEATHSIG, PR_SET_NAME = 1, 15
REQUEST_MAX = 1 << 18
AGENT, NODE, COORDCTL = "coord.agent.main", "coord.daemon.main", "coord.cli.main"
IMPORTED_ON_USE = {
    NODE: ["uvloop"],
    COORDCTL: [
        "coord.cli.commands.status",
        "coord.cli.commands.switchover",
        "coord.cli.commands.backup",
        "coord.cli.commands.router",
        "coord.router.run",
        "coord.agent.lock",
    ],
    AGENT: [
        "coord.agent.cli",
        "coord.agent.parent_client",
        "coord.agent.runtime",
        "coord.agent.http.server",
        "coord.agent.databases.postgres.driver",
        "coord.agent.databases.mysql.mariadb",
    ],
}


def fork_for_each_request():
    """Returns only in a child, with the request and its standard streams.

    The first descriptor of a request is a socket, which gets the pid and later the wait status.
    """
    server, replies = os.getpid(), {}
    exits, wakeup = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(wakeup)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    with socket.socket(fileno=os.dup(0)) as requests:
        requests.send(b"ready")
        while True:
            if exits in select.select([exits, requests], [], [])[0]:
                os.read(exits, 4096)
                report_exits(replies)
                continue
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_MAX, 4)
            if not request:
                os._exit(0)
            pid = os.fork()
            replies[pid], *streams = descriptors
            if not pid:
                break
            with suppress(OSError):
                os.write(replies[pid], b"%d" % pid)
            for stream in streams:
                os.close(stream)
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != server:
        os._exit(1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.set_wakeup_fd(-1)
    for descriptor in (exits, wakeup, *replies.values()):
        os.close(descriptor)
    return json.loads(request), streams


def report_exits(replies):
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            reply = replies.pop(ended[0])
            with suppress(OSError):
                os.write(reply, b"%d" % ended[1])
            os.close(reply)


def run(arguments, environment):
    """Does what Python does with these arguments."""
    os.environ.clear()
    os.environ.update(environment)
    if "coord.cli" in sys.modules:
        reload(sys.modules["coord.cli"])  # It reads the environment.
    match arguments:
        case ["-m", module, *rest]:
            sys.argv = ["-m", *rest]
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case ["-c" | "-ISc", code, *rest]:
            sys.argv = ["-c", *rest]
            exec(code, {})
        case _:
            sys.argv = arguments
            runpy.run_path(arguments[0], run_name="__main__")


def keep_imports_of_first_agent():
    """`coord-agent` executes its parent, which forks and executes the agent. Both run in this image
    instead. Guardians, and the agent after a reload, execute their programs as always."""
    execv, execve = os.execv, os.execve

    def restore():
        os.execv, os.execve = execv, execve

    def become_parent(_, command):
        os.execv, os.execve = execv, become_agent
        os.register_at_fork(after_in_parent=restore)
        run(command[1:], dict(os.environ))

    def become_agent(_, command, environment):
        restore()
        reset_as_exec_does()
        code = 0
        try:
            run(command[1:], environment)
        except SystemExit as error:
            code = error.code or 0
        except BaseException:
            traceback.print_exc()
            code = 1
        threading._shutdown()
        atexit._run_exitfuncs()
        os._exit(code)

    os.execv = become_parent


def reset_as_exec_does():
    signal.set_wakeup_fd(-1)
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):
            if not os.get_inheritable(descriptor):
                os.close(descriptor)
    ctypes.CDLL(None).prctl(PR_SET_NAME, Path(sys.executable).name.encode())
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_IGN)


def main(module, root):
    sys.path[0] = root
    gc.disable()
    import_module(module)
    for name in IMPORTED_ON_USE[module]:
        with suppress(ImportError):  # It is optional, or an earlier release lacks it.
            import_module(name)
    del sys.modules[module]  # Each child runs it again, with its own environment.
    if len(os.listdir("/proc/self/task")) > 1:
        sys.exit("an import has started a thread, which a forked process would lack")
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    gc.enable()

    request, streams = fork_for_each_request()
    if request["new_session"]:
        os.setsid()
    for standard, stream in enumerate(streams):
        os.dup2(stream, standard)
        os.close(stream)
    os.chdir(request["directory"])
    if module == AGENT:
        keep_imports_of_first_agent()
    run(request["arguments"], request["environment"])


if __name__ == "__main__":
    main(*sys.argv[1:])
