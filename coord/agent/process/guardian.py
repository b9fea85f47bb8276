"""The guardian: a small process beside the agent, under which a member's program runs.

It knows no roles, only processes and one deadline, the fuse. When the fuse burns down, everything
is killed. Since this is a process of its own, it works when the agent is frozen, crashed, or has a
defect. And since all processes are its descendants, wherever they fork themselves to, it can tell
for sure when none is left.

When its agent is gone, it keeps the program for the next one, for as long as the lease leaves room:
what that must know has been left here, in `bequest`. If none comes in time, or there is no bequest,
or nobody is there to start one (see `parent.py`), the program is ended in good order, and then the
coordinator is told. An agent that hangs is killed a little before, so that there is a next one.

The decisions are in `jobs.py`. This file does the I/O, and waits nowhere but in its one `poll`.

It speaks with the agent through a socket, a line of JSON each:

    -> {"run": ID, "argv": [...], "env": {...}, "main": bool, "spared": bool, "stop": [signal, ms]}
    -> {"stop": ID}          the stop signal, then SIGKILL after `ms`
    -> {"fuse": [boot_ns, raw_ns], "margin_ms": N, "grace_ms": N}
          when it burns down (system.steady_ns); how much later the lease ends; how much earlier the
          program is told to stop if there is no agent; null: none
    -> {"will": {"argv", "env", "patience_ms"}}
          what to run after all has ended because the fuse burnt down or the agent was lost, or null
    -> {"bequest": {"agent": PID, ...}}
          for the next agent; null: there shall be none, the program ends with this one
    -> {"epitaph": {...}}
          what the coordinator is told when all has ended (`last_word.py`); null: it need not know
    <- {"held": {"bequest", "fuse", "margin_ms", "epitaph", "main": [ID, PID], "how", "last": ID,
                 "guardian": PID, "version": N}}
          the first line: what there is from the last agent; `result` the last program ended; the
          highest ID so far
    <- {"enforced": [boot_ns, raw_ns]}     this deadline has passed, and SIGKILL was sent
    <- {"ran": ID, "pid": PID}
    <- {"ended": ID, "how": "exit code 1"}

The `main` program has ended when all that it left behind has ended, too. `spared` ones take
authority away, so they are neither killed by the fuse nor kept from starting after it.
"""

import json
import os
import select
import signal
import socket
import sys
from collections.abc import Container
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from coord.agent.process import procfs
from coord.agent.process.cgroup import Cgroup
from coord.agent.process.deadline import KillDeadline, Reading
from coord.agent.process.jobs import Jobs
from coord.agent.process.linux import (
    adopt_orphans,
    came,
    end_with,
    ending,
    forget_signals,
    fork,
    go_by,
    log,
    receive,
    signal_group,
    wake_by_signals,
)
from coord.logqueue import Output, stderr, stdout
from coord.system import steady_ns

LINE_MAX = 1 << 20
NOT_RUN = 127
RESEND_MS = 50
FLUSH_S = 0.25
DONE = "done"
"""To the parent, with the epitaph: nothing is left, and no agent can take over here any more."""
EXIT_REPORT_VARIABLE = "COORD_EPITAPH"
"""The environment variable that `last_word.py` reads."""


class Guardian:
    """The event loop, and the real `jobs.Host`."""

    def __init__(self, parent: socket.socket, cgroup: Cgroup) -> None:
        """`parent`: brings each agent's socket; silent when the parent is gone."""
        self.pid = os.getpid()
        self._parent = parent
        self._link: socket.socket | None = None
        self._cgroup = cgroup
        self._poll = select.epoll()  # poll() fails if RLIMIT_NOFILE is lowered far enough.
        self._received = b""
        self._relayed: dict[int, Output] = {}
        self._hook_output = [self._relay_to(stdout), self._relay_to(stderr)]
        """Hooks and checks write here, so that a blocked log cannot stall a demotion."""
        self._jobs = Jobs(self)
        self._armed: KillDeadline | None = None
        self._unsent = False
        """The parent's socket had no room for `_armed`."""

    def serve(self) -> dict[str, Any] | None:
        """Until nobody takes over and nothing is left to guard. Returns the epitaph, unless the
        parent has taken it."""
        adopt_orphans()
        woken = wake_by_signals()
        for ready in (woken, self._parent.fileno()):
            self._poll.register(ready, select.EPOLLIN)
        try:
            while not self._jobs.finished:
                self._wait(woken)
                self._jobs.step()
                if self._jobs.abandoned:
                    self._close_link()
        finally:
            for pid in self.orphans(()) or ():
                self.kill(pid)
            self._cgroup.kill()
        self._cgroup.close()
        with suppress(OSError):
            self._parent.send(
                json.dumps({DONE: self._jobs.exit_report}).encode(), socket.MSG_DONTWAIT
            )
            return None
        return self._jobs.exit_report

    def flush(self) -> None:
        for pipe, output in self._relayed.items():
            output.copy_from(pipe)
            output.queue.flush(FLUSH_S)

    def _relay_to(self, output: Output) -> int:
        reader, writer = os.pipe()
        os.set_blocking(reader, False)
        self._poll.register(reader, select.EPOLLIN)
        self._relayed[reader] = output
        return writer

    def _wait(self, woken: int) -> None:
        timeout_ms = self._jobs.timeout_ms()
        if self._unsent and (timeout_ms is None or timeout_ms > RESEND_MS):
            timeout_ms = RESEND_MS
        for ready, _ in self._poll.poll(timeout_ms and timeout_ms / 1000):
            if ready == woken:
                came(woken)
            elif ready == self._parent.fileno():
                self._read_parent()
            elif ready in self._relayed:
                self._relayed[ready].copy_from(ready)
            else:
                self._read_agent()

    def _read_parent(self) -> None:
        packet, files = receive(self._parent)
        for file in files:
            self._accept(socket.socket(fileno=file))
        if not packet:
            # Without it nobody starts another agent. The one that lives ends with it.
            self._poll.unregister(self._parent.fileno())
            self._close_link()
            self._jobs.abandon()

    def _accept(self, link: socket.socket) -> None:
        """A new agent. The last one is dead, so all that it sent can be read without waiting."""
        while self._read_agent():
            pass
        if self._link is not None:
            self._close_link()
            self._jobs.disconnect()
        if self._jobs.abandoned:
            link.close()  # It will ask for another guardian.
            return
        link.setblocking(False)
        self._link = link
        self._poll.register(link, select.EPOLLIN)
        self._jobs.connect()

    def _read_agent(self) -> bool:
        """False if there was nothing to read."""
        if self._link is None:
            return False
        try:
            data = self._link.recv(1 << 16)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            self._jobs.handle(json.loads(line))
        if not data or len(self._received) >= LINE_MAX:
            self._close_link()
            self._jobs.disconnect()
        return bool(data)

    def _close_link(self) -> None:
        if self._link is not None:
            self._poll.unregister(self._link.fileno())
            self._link.close()
            self._link, self._received = None, b""

    # ---- jobs.Host ----

    def now(self) -> Reading:
        return steady_ns()

    def spawn(self, argv: list[str], env: dict[str, str], *, guarded: bool, main: bool) -> int:
        if pid := fork():
            return pid
        try:
            os.setsid()
            end_with(self.pid)
            if guarded:
                self._cgroup.enter()
            forget_signals()
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            if not main:
                for number, pipe in enumerate(self._hook_output, 1):
                    os.dup2(pipe, number)
            os.execvpe(argv[0], argv, {**os.environ, **env})
        except OSError as error:
            log(f"cannot run {argv[0]}: {error.strerror}")
            stderr.queue.flush()
        finally:
            os._exit(NOT_RUN)

    def signal_group(self, pid: int, number: int) -> None:
        signal_group(pid, number)

    def kill(self, pid: int) -> None:
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)

    def kill_cgroup(self) -> None:
        self._cgroup.kill()

    def reap(self) -> dict[int, str]:
        exited = {}
        with suppress(ChildProcessError):
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                exited[child[0]] = ending(os.waitstatus_to_exitcode(child[1]))
        return exited

    def orphans(self, running: Container[int]) -> list[int] | None:
        return procfs.orphans(running)

    def send(self, event: dict[str, object]) -> None:
        if self._link is not None:
            with suppress(OSError):  # Gone, or frozen for long: the deadline decides then.
                self._link.send(json.dumps(event).encode() + b"\n")

    def arm(self, deadline: KillDeadline | None) -> None:
        # Repeated after the deadline, which shows the parent that this process still works.
        if self._unsent or deadline != self._armed or (deadline and deadline.passed(self.now())):
            self._armed, self._unsent = deadline, True
            packet = json.dumps(deadline and (deadline.at, deadline.margin_ms)).encode()
            with suppress(OSError):
                self._parent.send(packet, socket.MSG_DONTWAIT)
                self._unsent = False

    def log(self, text: str) -> None:
        log(text)


def main(options: str) -> NoReturn:
    """`options`: JSON with "parent" (a socket to it), "keep" (a file that stays open until the
    end), "cgroup" (its name), "state" (the member's folder), "last_word" (what this process becomes
    when it has an epitaph, and no parent to take it)."""
    go_by("coord-guardian")
    chosen = json.loads(options)
    for descriptor in (chosen["parent"], chosen["keep"]):
        os.set_inheritable(descriptor, False)
    parent = socket.socket(fileno=chosen["parent"])
    guardian = Guardian(parent, Cgroup(chosen["cgroup"], Path(chosen["state"])))
    exit_report = guardian.serve()
    guardian.flush()
    if exit_report is None:
        sys.exit()
    os.environ[EXIT_REPORT_VARIABLE] = json.dumps(exit_report)
    os.execv(chosen["last_word"][0], chosen["last_word"])
