"""The parent: the long-lived `coord-agent` process, which starts agents and guardians.

It starts the agent and one guardian per member (process/guardian.py), and connects the two. It
replaces the agent after a crash or on request (SIGHUP or `coord-agent reload`), so neither a bug in
the agent nor an upgrade stops a program. After a crash the replacement is the spare, a copy that
the agent forked at startup (`parent_client.wait_until_active`). On a reload, the new agent first
has to load successfully. Only one agent is ever active: the next one is activated only after the
kernel has reported the previous one's exit.

If a guardian is killed, its descendants become children of this process, which kills them before
it starts another guardian. If this process is killed, the kernel kills the agent, and the guardians
stop everything else. A guardian that misses its deadline is killed with its program.

This module runs without site-packages. It keeps running during an upgrade, so these JSON packets
must stay compatible between releases. `->` is from the agent; some packets carry descriptors:

    -> {"ready": true, "watchdog": {"device", "required"}}      it has loaded, and waits for "go"
    <- {"go": true}                  with a channel for its spare, and the state directory's lock
                                     if a previous agent acquired it
    -> {"spare": PID}                the spare is ready, and waits for "go"
    -> {"lock": true}                with the state directory's lock
    -> {"guard": MEMBER, "cgroup", "state", "last_word"}
                                     requests a guardian; see `guardian.main` for the options
    <- {"guard": MEMBER}             with a socket to that guardian
    -> {"only": [MEMBER, ...]}       stop all other guardians and their programs
    -> {"reload": true}              replace the agent
    <- {"refused": CODE}             the new agent exited before it was ready
    <- {"ended": {"group", "member", "secret"}}
                                     a guardian's program has exited; report it to the coordinator
    -> {"over": CODE}                the agent is shutting down, and this process must exit too
"""

import json
import os
import select
import signal
import socket
import traceback
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NoReturn

from coord.agent.process import guardian
from coord.agent.process.deadline import KillDeadline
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
    unreaped,
)
from coord.agent.process.procfs import kill_tree, orphans
from coord.agent.process.watchdog import WatchdogDevice
from coord.system import steady_ns
from coord.system.logqueue import stderr
from coord.system.memory import lock_memory

CHANNEL = "COORD_AGENT_PARENT"
"""The environment variable with the descriptor of the agent's socket to this process."""
POLL_MS = 5
RESTART_DELAYS_MS = (0, 100, 300, 1000, 3000)
"""The delays before replacing an agent after consecutive crashes. The last value repeats."""
RETRY_MS = 500
"""The delay after a failed fork."""
STABLE_MS = 5_000
"""An agent that has run this long resets the crash count."""
EXIT_REPORT_TIMEOUT_MS = 5_000
"""How long this process waits for pending exit reports before it exits."""


@dataclass(slots=True)
class AgentProcess:
    pid: int
    socket: socket.socket
    started_ns: int
    ready: bool = False
    exit_code: int | None = None
    """Set when the agent has announced its shutdown."""
    exit_reports: dict[tuple[str, str], dict[str, Any]] = field(default_factory=dict)
    """The last report that was passed to it for each member."""


@dataclass(slots=True)
class GuardianProcess:
    """A guardian, and the deadline by which its processes must be dead."""

    pid: int
    socket: socket.socket
    armed: KillDeadline | None = None
    """As last reported by the guardian."""
    backstop: KillDeadline | None = None
    killed: bool = False


class Parent:
    def __init__(self, command: list[str]) -> None:
        self._command = command
        self._poll = select.epoll()  # poll() fails if RLIMIT_NOFILE is lowered far enough.
        self._agent: AgentProcess | None = None
        self._next: AgentProcess | None = None
        """An agent that has been started but not yet activated."""
        self._spare: AgentProcess | None = None
        """A forked copy of the agent, which takes over if that crashes."""
        self._crashes = 0
        self._start_ns: int | None = None
        """When the next agent is due."""
        self._guardians: dict[str, GuardianProcess] = {}
        self._guardian_requests: dict[str, dict[str, Any]] = {}
        """The agent's unanswered requests for guardians, by member."""
        self._exit_reports: list[dict[str, Any]] = []
        """Exit reports from finished guardians that have yet to be sent."""
        self._reporters: set[int] = set()
        """The pids of subprocesses that are sending exit reports."""
        self._lock: int | None = None
        self._watchdog = WatchdogDevice()
        self._exit_code: int | None = None
        """This process's exit code. Set when shutdown begins."""

    def run(self) -> int:
        """Returns the exit code."""
        become_subreaper()
        signal_fd = open_signal_pipe()
        self._poll.register(signal_fd, select.EPOLLIN)
        self._start_agent()
        lock_memory()  # This process feeds the watchdog, and kills for a guardian that is late.
        while self._exit_code is None or self._agent or self._next or self._guardians:
            timeout_ms = self._poll_timeout_ms()
            for ready, _ in self._poll.poll(timeout_ms and timeout_ms / 1000):
                if ready == signal_fd:
                    self._handle_signals(read_signals(signal_fd))
                else:
                    self._receive(ready)
            self._kill_late_guardians()
            self._reap()
            self._run_pending()
        deadline_ns = steady_ns()[0] + EXIT_REPORT_TIMEOUT_MS * 1_000_000
        while self._reporters and steady_ns()[0] < deadline_ns:
            self._poll.poll(POLL_MS * 10 / 1000)
            self._reap()
        return self._exit_code

    # ---- agents ----

    def _replace_agent(self) -> None:
        """Replaces a crashed agent. After repeated crashes the loaded code may be at fault, so the
        agent is started from disk instead of from the spare."""
        self._start_ns = None
        spare = self._spare
        # A spare that died with the agent may have been reaped before its socket was read.
        if spare is not None and spare.ready and self._crashes == 1 and unreaped(spare.pid):
            self._next, self._spare = spare, None
        else:
            self._start_agent()

    def _start_agent(self) -> None:
        """Starts a new agent, alongside the current one if that is still running."""
        parent, self._start_ns = os.getpid(), None
        try:
            pid, local, remote = self._fork()
        except OSError as error:
            if self._agent is None:
                log(f"cannot start an agent: {error.strerror}")
                self._start_ns = steady_ns()[0] + RETRY_MS * 1_000_000
            else:
                log(f"cannot start an agent: {error.strerror}; the old one keeps running")
                _send(self._agent.socket, {"refused": guardian.NOT_RUN}, [])
            return
        if pid:
            remote.close()
            self._next = AgentProcess(pid, local, steady_ns()[0])
            return
        try:
            die_with_parent(parent)
            reset_signals()
            os.set_inheritable(remote.fileno(), True)
            environment = os.environ | {CHANNEL: str(remote.fileno())}
            os.execve(self._command[0], self._command, environment)
        finally:
            os._exit(guardian.NOT_RUN)

    def _stop_spare(self) -> None:
        if self._spare is not None:
            self._poll.unregister(self._spare.socket.fileno())
            self._spare.socket.close()
            self._spare = None

    def _handle_signals(self, numbers: bytes) -> None:
        # On a terminal, SIGHUP means that the terminal was closed: exit instead of reloading.
        stop_signals = {signal.SIGTERM, signal.SIGINT} | (
            {signal.SIGHUP} if os.isatty(0) else set()
        )
        if stop_signals & set(numbers):
            self._exit_code = 0 if self._exit_code is None else self._exit_code
            self._start_ns = None
            if self._next is not None:
                os.kill(self._next.pid, signal.SIGTERM)
            if self._agent is not None:
                os.kill(self._agent.pid, signal.SIGTERM)
            else:
                self._stop_guardians(set(self._guardians))
        elif signal.SIGHUP in numbers:
            self._reload()

    def _reload(self) -> None:
        if self._next is None and self._exit_code is None:
            self._start_agent()

    def _handle_agent_exit(self, agent: AgentProcess, status: int) -> None:
        """Handles an agent's exit. `status` is its exit code, or the negated signal number."""
        while self._receive(agent.socket.fileno()):
            pass
        self._poll.unregister(agent.socket.fileno())
        agent.socket.close()
        if agent is self._next:
            self._next = None
            if self._agent is not None:
                log(f"the new agent did not start (exit code {status}); the old one keeps running")
                _send(self._agent.socket, {"refused": status}, [])
                return
            if not self._guardians and self._exit_code is None:
                agent.exit_code = status if status > 0 else 1  # There is no program to take over.
        else:
            self._agent = None
            self._guardian_requests.clear()
            if agent.exit_code is None:
                # A guardian can finish before its killed agent is reaped. Repeating is harmless.
                self._exit_reports += agent.exit_reports.values()
        if agent.exit_code is not None or self._exit_code is not None:
            self._exit_code = self._exit_code or agent.exit_code or 0
            self._stop_guardians(set(self._guardians))
            self._stop_spare()
        elif self._next is None:
            now_ns = steady_ns()[0]
            if agent.ready and now_ns - agent.started_ns > STABLE_MS * 1_000_000:
                self._crashes = 0
            delay_ms = RESTART_DELAYS_MS[min(self._crashes, len(RESTART_DELAYS_MS) - 1)]
            self._crashes += 1
            self._start_ns = now_ns + delay_ms * 1_000_000
            log(f"the agent exited ({describe_exit(status)}); starting a replacement")

    def _receive(self, ready: int) -> bool:
        """Reads one packet; False if there was none."""
        for agent in (self._agent, self._next):
            if agent is not None and agent.socket.fileno() == ready:
                message, files = receive(agent.socket)
                if message:
                    self._handle_agent_message(agent, json.loads(message), files)
                return bool(message)
        if self._spare is not None and self._spare.socket.fileno() == ready:
            message, _ = receive(self._spare.socket)
            if message:
                self._spare.pid, self._spare.ready = json.loads(message)["spare"], True
            else:
                self._stop_spare()
            return bool(message)
        for name, process in self._guardians.items():
            if not process.killed and process.socket.fileno() == ready:
                packet, _ = receive(process.socket)
                update = json.loads(packet) if packet else None
                if packet and not isinstance(update, dict):
                    process.armed = update and KillDeadline(tuple(update[0]), update[1])
                    process.backstop = process.armed and process.armed.backstop(steady_ns())
                    return True
                self._poll.unregister(ready)
                process.socket.close()
                if update is None:
                    process.killed = True
                else:
                    self._exit_reports += [update[guardian.DONE]] if update[guardian.DONE] else []
                    del self._guardians[name]
                return False
        return False

    def _handle_agent_message(
        self, agent: AgentProcess, message: dict[str, Any], files: list[int]
    ) -> None:
        match message:
            case {"ready": _}:
                agent.ready = True
                self._watchdog = self._watchdog.reconfigured(**message["watchdog"])
                if self._agent is not None:
                    os.kill(self._agent.pid, signal.SIGKILL)
            case {"lock": _}:
                self._lock = files[0]
            case {"guard": name}:
                self._guardian_requests[name] = message
            case {"only": names}:
                self._stop_guardians(set(self._guardians) - set(names))
            case {"reload": _}:
                self._reload()
            case {"over": code}:
                agent.exit_code = code

    # ---- guardians ----

    def _stop_guardians(self, names: set[str]) -> None:
        """Has these guardians stop their programs and exit."""
        for name in names:
            with suppress(OSError):
                self._guardians[name].socket.shutdown(socket.SHUT_WR)

    def _kill_late_guardians(self) -> None:
        now = steady_ns()
        for name, process in list(self._guardians.items()):
            if process.killed or process.backstop is None or process.armed is None:
                continue
            if process.backstop.passed(now):
                event = "missed its deadline and was killed with its program"
            elif self._watchdog.must_kill(process.armed):
                event = "was killed with its program, or the watchdog might have reset this host"
            else:
                continue
            # No newer deadline is queued.
            if process.socket.fileno() not in dict(self._poll.poll(0)):
                process.backstop = None
                kill_tree(process.pid)
                log(f"the guardian of {name} {event}")

    def _run_pending(self) -> None:
        """Does the work that is due: starts agents and guardians, sends reports, feeds the
        watchdog."""
        if self._start_ns is not None and steady_ns()[0] >= self._start_ns:
            self._replace_agent()
        if self._next is not None and self._next.ready and self._agent is None:
            self._agent, self._next = self._next, None
            self._stop_spare()
            local, remote = self._channel()
            self._spare = AgentProcess(0, local, steady_ns()[0])
            with remote:
                files = [remote.fileno(), *([] if self._lock is None else [self._lock])]
                _send(self._agent.socket, {"go": True}, files)
        if any(process.killed for process in self._guardians.values()):
            self._kill_orphans()
        while self._exit_reports:
            with suppress(OSError):  # Without a report, the lease expires.
                self._send_exit_report(self._exit_reports.pop())
        for name in [name for name in self._guardian_requests if not self._is_killed(name)]:
            try:
                self._connect_guardian(name, self._guardian_requests[name])
                del self._guardian_requests[name]
            except OSError as error:
                log(f"cannot start a guardian for {name}: {error.strerror}")
        armed = [process.armed for process in self._guardians.values() if process.armed]
        first = min(armed, key=lambda one: one.at[0] + one.margin_ms * 10**6, default=None)
        self._watchdog.feed(first)

    def _send_exit_report(self, exit_report: dict[str, Any]) -> None:
        """Sends the exit report through the agent, which is faster, or through a subprocess if no
        agent is running."""
        if self._agent is not None:
            member = exit_report["ward"]
            self._agent.exit_reports[member["group"], member["member"]] = exit_report
            _send(self._agent.socket, {"ended": member}, [])
        elif pid := fork():
            self._reporters.add(pid)
        else:
            try:
                reset_signals()
                command = [self._command[0], "-m", "coord.agent.last_word"]
                environment = os.environ | {guardian.EXIT_REPORT_VARIABLE: json.dumps(exit_report)}
                os.execve(command[0], command, environment)
            finally:
                os._exit(guardian.NOT_RUN)

    def _is_killed(self, name: str) -> bool:
        return name in self._guardians and self._guardians[name].killed

    def _kill_orphans(self) -> None:
        """Kills the processes that this process has inherited from a killed guardian."""
        agents = (self._agent, self._next, self._spare)
        running = {other.pid for other in agents if other is not None}
        running |= {process.pid for process in self._guardians.values() if not process.killed}
        remaining = orphans(running | self._reporters)
        for pid in remaining or ():
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        if remaining == []:
            self._guardians = {
                name: other for name, other in self._guardians.items() if not other.killed
            }

    def _connect_guardian(self, name: str, request: dict[str, Any]) -> None:
        """Connects the agent to a member's guardian, which is started if necessary."""
        assert self._agent is not None
        if name not in self._guardians:
            self._guardians[name] = self._start_guardian(request)
        local, remote = socket.socketpair()
        with local, remote:
            # A guardian that is exiting closes this unread, and the agent asks again.
            _send(self._guardians[name].socket, {}, [remote.fileno()])
            _send(self._agent.socket, {"guard": name}, [local.fileno()])

    def _start_guardian(self, request: dict[str, Any]) -> GuardianProcess:
        pid, local, remote = self._fork()
        if pid:
            remote.close()
            return GuardianProcess(pid, local)
        try:
            os.setsid()
            kept = {0, 1, 2, remote.fileno(), self._lock}
            for number in [int(name) for name in os.listdir("/proc/self/fd")]:
                if number not in kept:
                    with suppress(OSError):
                        os.close(number)
            options = {name: request[name] for name in ("cgroup", "state", "last_word")}
            guardian.main(json.dumps(options | {"parent": remote.fileno(), "keep": self._lock}))
        except BaseException as error:
            if not isinstance(error, SystemExit):
                log(f"a guardian failed: {error!r}")
            stderr.queue.flush()
        finally:
            os._exit(0)

    # ---- helpers ----

    def _channel(self) -> tuple[socket.socket, socket.socket]:
        """A new socket pair: this process's end, and the child's."""
        local, remote = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        local.setblocking(False)
        self._poll.register(local, select.EPOLLIN)
        return local, remote

    def _fork(self) -> tuple[int, socket.socket, socket.socket]:
        """Forks with a new channel. Raises OSError."""
        local, remote = self._channel()
        try:
            return fork(), local, remote
        except OSError:
            self._poll.unregister(local)
            local.close()
            remote.close()
            raise

    def _reap(self) -> None:
        for pid, code in reap_children():
            self._reporters.discard(pid)
            for agent in (self._agent, self._next):
                if agent is not None and agent.pid == pid:
                    self._handle_agent_exit(agent, code)

    def _poll_timeout_ms(self) -> int | None:
        if any(process.killed for process in self._guardians.values()):
            return POLL_MS
        timeouts = self._watchdog.timeout_ms()
        for process in self._guardians.values():
            if process.backstop is not None:
                timeouts.append(process.backstop.timeout_ms(steady_ns()) or 0)
        if self._guardian_requests:
            timeouts.append(RETRY_MS)
        if self._start_ns is not None:
            timeouts.append(max(0, (self._start_ns - steady_ns()[0]) // 1_000_000 + 1))
        return min(timeouts, default=None)


def _send(channel: socket.socket, message: dict[str, Any], files: list[int]) -> None:
    with suppress(OSError):  # A dead peer is detected by `_reap` or `_receive`.
        socket.send_fds(channel, [json.dumps(message).encode()], files)


def main(command: str) -> NoReturn:
    """`command` is the agent's command line, as JSON."""
    set_process_name("coord-agent")
    code = 1
    try:
        code = Parent(json.loads(command)).run()
    except Exception:
        log(traceback.format_exc())
    finally:
        # Guardians act when this process is gone, so a blocked log must not keep it alive.
        stderr.queue.flush()
        os._exit(code)
