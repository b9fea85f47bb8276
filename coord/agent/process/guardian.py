"""The guardian: a small process, separate from the agent, under which a member's program runs.

It knows nothing about roles, only processes and one kill deadline, at which it kills them. As a
separate process it works even if the agent is frozen, has crashed or has a bug. It is a subreaper,
so every process stays its descendant, however it forks, and the guardian knows when none is left.

If the agent exits, the guardian keeps the program and the handoff state for the next agent, for as
long as the lease allows. If no agent connects in time, there is no handoff state, or the parent is
gone (see `parent.py`), it stops the program gracefully and has its exit reported. It kills a hung
agent shortly before the deadline, so that the parent replaces it.

The logic is in `jobs.py`. This module does the I/O, and blocks only in its one `poll`, and
briefly for the thread that reads the host clock. Its memory is locked, so that a kill waits for no
disk on a host that is short of memory. It must therefore import nothing after its start. If it is
late all the same, the parent or the agent kills it with its program, or else the kernel does
(`kernel_kill.py`).

The guardian runs without site-packages. It keeps running during an upgrade, so the keys of its
protocol must stay the same between releases. Messages are lines of JSON; `->` is from the agent:

    -> {"run": ID, "argv": [...], "env": {...}, "main": bool, "spared": bool, "stop": [signal, ms],
        "tree": bool, "ordered": bool}
          see `jobs.Job` for the last two keys
    -> {"stop": ID}          send the stop signal, then SIGKILL after `ms`
    -> {"signal": ID, "number": N}
          forward a signal. If the first process then exits, the others get `ms` to stop.
    -> {"fuse": [boot_ns, raw_ns], "margin_ms": N, "grace_ms": N, "host": [name, [low, high]]}
          the kill deadline (system.steady_ns), or null. The lease expires `margin_ms` later.
          Without an agent, the program gets the stop signal `grace_ms` earlier. "host" is the host
          clock and its offset (see `KillDeadline`), or null.
    -> {"will": {"argv", "env", "patience_ms"}}
          the cleanup command and its timeout, or null. It runs once all processes have exited
          because the deadline passed or the agent was lost.
    -> {"bequest": {"agent": PID, ...}}
          the handoff state for the next agent. With null, the program stops when this agent exits.
    -> {"epitaph": {...}}
          the exit report (witness/exit_report.py), or null if none is needed
    <- {"held": {"bequest", "fuse", "margin_ms", "host", "epitaph", "main": [ID, PID], "how",
                 "last": ID, "guardian": PID, "version": N, "memory_locked": bool}}
          the first message: what the previous agent stored, the running program, the last
          program's exit status ("how") and the highest ID so far ("last").
    <- {"enforced": [boot_ns, raw_ns]}     this deadline has passed, and SIGKILL was sent
    <- {"ran": ID, "pid": PID}
    <- {"ended": ID, "how": "exit code 1", "left": bool}     see `ExitStatus`; "left" is optional

The "main" program counts as ended only when all of its descendants have exited. Any other process
that has to be killed is killed with its descendants, and ends with them. "spared" processes are
demotion hooks: the deadline neither kills them nor prevents them from starting.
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

from coord.agent.process import procfs, stop_order
from coord.agent.process.cgroup import Cgroup
from coord.agent.process.deadline import KillDeadline
from coord.agent.process.jobs import Jobs
from coord.agent.process.kernel_kill import GroupKiller, KillTimer, group_has_ended
from coord.agent.process.linux import (
    become_subreaper,
    describe_exit,
    die_with_parent,
    fork,
    log,
    open_signal_pipe,
    read_signals,
    reap_children,
    receive,
    reset_signals,
    set_process_name,
    signal_group,
)
from coord.agent.process.server_log import RELAY_VARIABLE, ServerLog
from coord.system import journal, steady_ns
from coord.system.host_clock import read_host_clock
from coord.system.logqueue import Output, stderr, stdout
from coord.system.memory import drop_unit_protection, lock_memory, lock_used_memory

LINE_MAX = 1 << 20
NOT_RUN = 127
"""The exit code of a child whose exec failed."""
GROUPS_MAX = 32
"""Further hooks and checks get no `GroupKiller`, in case each run leaves a process behind."""
RESEND_MS = 50
FLUSH_S = 0.25
OUTPUT_MARKER = "output: "
"""Begins each line that a hook or check prints."""
DONE = "done"
"""The key of the last packet to the parent, whose value is the exit report. All processes have
exited, and no agent can take over any more."""
EXIT_REPORT_VARIABLE = "COORD_EPITAPH"
"""Passes the exit report to `python -m coord.agent.last_word`. The name is permanent."""
PROTECTED_VARIABLE = "COORD_PROTECTED"
"""With this in its environment, a process of coord's own keeps the agent's protection from a
shortage of memory."""


class Guardian:
    """The event loop, and the real `jobs.JobHost`."""

    def __init__(self, parent: socket.socket, cgroup: Cgroup, *, stdin: bool = False) -> None:
        """The parent passes each new agent's socket over `parent`. EOF means that it has exited.
        With `stdin`, the program inherits the standard input."""
        self._stdin = stdin
        self.pid = os.getpid()
        self._parent = parent
        self._agent: socket.socket | None = None
        self._cgroup = cgroup
        self._poll = select.epoll()  # poll() fails if RLIMIT_NOFILE is lowered far enough.
        self._received = b""
        self._relayed: dict[int, Output] = {}
        self._hook_output = [self._relay_to(stdout), self._relay_to(stderr)]
        """Hooks and checks write here, so that a blocked log cannot stall a demotion."""
        self._server_log = ServerLog()
        self._jobs = Jobs(self)
        self._armed: KillDeadline | None = None
        self._unsent = False
        """`_armed` has yet to be sent, because the parent's socket buffer was full."""
        self._killers: dict[GroupKiller, int] = {}
        """With the pid of the guarded child whose process group each kills. One outlasts its child
        if that leaves other processes in the group, as a hook may."""
        self._kill_timer: KillTimer | None = None
        try:
            self._kill_timer = KillTimer()
        except OSError as error:
            log(f"cannot create a timer, so the kernel will not act for a late guardian: {error}")
        self._memory_locked = lock_memory()

    def serve(self) -> dict[str, Any] | None:
        """Runs until no agent can take over and all processes have exited. Returns the exit report
        if it could not be passed to the parent."""
        become_subreaper()
        signal_fd = open_signal_pipe()
        for ready in (signal_fd, self._parent.fileno()):
            self._poll.register(ready, select.EPOLLIN)
        try:
            while not self._jobs.finished:
                self._wait(signal_fd)
                self._jobs.step()
                if self._jobs.abandoned:
                    self._close_agent()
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
        self._server_log.close(FLUSH_S)
        for pipe, output in self._relayed.items():
            output.copy_from(pipe, OUTPUT_MARKER)
            output.queue.flush(FLUSH_S)

    def _relay_to(self, output: Output) -> int:
        reader, writer = os.pipe()
        os.set_blocking(reader, False)
        self._poll.register(reader, select.EPOLLIN)
        self._relayed[reader] = output
        return writer

    def _wait(self, signal_fd: int) -> None:
        timeout_ms = self._jobs.timeout_ms()
        if self._unsent and (timeout_ms is None or timeout_ms > RESEND_MS):
            timeout_ms = RESEND_MS
        for ready, _ in self._poll.poll(timeout_ms and timeout_ms / 1000):
            if ready == signal_fd:
                read_signals(signal_fd)
            elif ready == self._parent.fileno():
                self._read_parent()
            elif ready in self._relayed:
                self._relayed[ready].copy_from(ready, OUTPUT_MARKER)
            else:
                self._read_agent()

    def _read_parent(self) -> None:
        packet, files = receive(self._parent)
        for file in files:
            self._accept(socket.socket(fileno=file))
        if not packet:
            # The parent is gone, so the current agent dies and no other will be started.
            self._poll.unregister(self._parent.fileno())
            self._close_agent()
            self._jobs.abandon()

    def _accept(self, connection: socket.socket) -> None:
        """Accepts a new agent. The previous one is dead, so its messages can be read without
        blocking."""
        while self._read_agent():
            pass
        if self._agent is not None:
            self._close_agent()
            self._jobs.disconnect()
        if self._jobs.abandoned:
            connection.close()  # The agent will request another guardian.
            return
        connection.setblocking(False)
        self._agent = connection
        self._poll.register(connection, select.EPOLLIN)
        self._jobs.connect(memory_locked=self._memory_locked)

    def _read_agent(self) -> bool:
        """False if there was nothing to read."""
        if self._agent is None:
            return False
        try:
            data = self._agent.recv(1 << 16)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            self._jobs.handle(json.loads(line))
        if not data or len(self._received) >= LINE_MAX:
            self._close_agent()
            self._jobs.disconnect()
        return bool(data)

    def _close_agent(self) -> None:
        if self._agent is not None:
            self._poll.unregister(self._agent.fileno())
            self._agent.close()
            self._agent, self._received = None, b""

    def _close_unused_killers(self) -> None:
        for killer, child in list(self._killers.items()):
            if group_has_ended(child):
                killer.close()
                del self._killers[killer]

    # ---- jobs.JobHost ----

    now = staticmethod(steady_ns)
    read_host_clock = staticmethod(read_host_clock)
    signal_group = staticmethod(signal_group)
    orphans = staticmethod(procfs.orphans)
    descendants = staticmethod(procfs.descendants)
    adopted_groups = staticmethod(procfs.child_groups)
    log = staticmethod(log)

    def spawn(self, argv: list[str], env: dict[str, str], *, guarded: bool, main: bool) -> int:
        errors = self._server_log.descriptor() if RELAY_VARIABLE in env else 2
        self._close_unused_killers()
        killer = GroupKiller() if guarded and (main or len(self._killers) < GROUPS_MAX) else None
        try:
            if not main:  # Without a descriptor, it would look like a check that has failed.
                os.close(os.open(os.devnull, os.O_RDONLY))
            pid = fork()
        except OSError:
            if killer:
                killer.close()
            raise
        if pid:
            if killer:
                self._killers[killer] = pid
            return pid
        own_errors = 2
        try:
            os.setsid()
            die_with_parent(self.pid)
            if killer:
                killer.attach()
            if guarded:
                self._cgroup.enter()
            reset_signals()
            if PROTECTED_VARIABLE not in env:
                drop_unit_protection(is_main=main)
            if not (main and self._stdin):
                os.dup2(os.open(os.devnull, stop_order.STDIN_FLAGS), 0)
            if journal.IN_USE:
                own_errors = os.dup(2)
            if not main:
                for number, pipe in enumerate(self._hook_output, 1):
                    os.dup2(pipe, number)
            elif errors != 2:
                os.dup2(errors, 2)
            os.execvpe(argv[0], argv, {**os.environ, **env})
        except OSError as error:
            os.dup2(own_errors, 2)
            log(f"cannot run {argv[0]}: {error.strerror}")
            stderr.queue.flush()
        finally:
            os._exit(NOT_RUN)

    def kill(self, pid: int, number: int = signal.SIGKILL) -> None:
        with suppress(OSError):
            os.kill(pid, number)

    def kill_cgroup(self) -> None:
        self._cgroup.kill()

    def reap(self) -> dict[int, str]:
        return {pid: describe_exit(code) for pid, code in reap_children()}

    def next_to_stop(
        self, hooks: Container[int], signalled: Container[int], number: int
    ) -> list[int]:
        with suppress(MemoryError):
            return stop_order.next_to_stop(procfs.children_outside(hooks), signalled, number)
        return []

    def send(self, event: dict[str, object]) -> None:
        if self._agent is not None:
            with suppress(OSError):  # The agent is dead or frozen; the deadline still applies.
                self._agent.send(json.dumps(event).encode() + b"\n")

    def set_kill_timer(self, boot_ns: int | None) -> None:
        if self._kill_timer is not None:
            self._kill_timer.set(boot_ns)

    def arm(self, deadline: KillDeadline | None) -> None:
        # Repeated after the deadline, which shows the parent that this process still works.
        if self._unsent or deadline != self._armed or (deadline and deadline.passed(self.now())):
            self._armed, self._unsent = deadline, True
            packet = json.dumps(deadline and (deadline.at, deadline.margin_ms)).encode()
            with suppress(OSError):
                self._parent.send(packet, socket.MSG_DONTWAIT)
                self._unsent = False
            if deadline and self._memory_locked:
                lock_used_memory()  # New heap and the stacks of new threads could be swapped out.


def main(options: str) -> NoReturn:
    """Runs a guardian.

    `options` is a JSON object with these keys:

        "parent"      the descriptor of a socket to the parent
        "keep"        a descriptor to keep open until exit: the state directory's lock
        "cgroup"      the name of the program's cgroup
        "state"       the member's state directory
        "last_word"   the command to exec if there is an exit report and the parent is gone
        "stdin"       whether the program inherits the standard input

    Only "parent" and "cgroup" are required.
    """
    set_process_name("coord-guardian")
    parsed = json.loads(options)
    for name in parsed.keys() & {"parent", "keep"}:
        os.set_inheritable(parsed[name], False)
    parent = socket.socket(fileno=parsed["parent"])
    cgroup = Cgroup(parsed["cgroup"], Path(parsed["state"]) if "state" in parsed else None)
    guardian = Guardian(parent, cgroup, stdin=parsed.get("stdin", False))
    exit_report = guardian.serve()
    guardian.flush()
    if exit_report is None:
        sys.exit()
    os.environ[EXIT_REPORT_VARIABLE] = json.dumps(exit_report)
    os.execv(parsed["last_word"][0], parsed["last_word"])
