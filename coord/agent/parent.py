"""The process that stays while agents come and go: `coord-agent` itself, as others see it.

It is small, and does little: it starts the agent, and a guardian for each member (guardian.py); it
has another agent go on when one has crashed, or when the operator asks for a new one (SIGHUP, or
`coord-agent reload`), and brings each its guardians' sockets. After a crash that is a copy, which
the agent has left behind when it began (`link.await_turn`). So neither a defect of the agent nor
an upgrade ends a program. There is never a second agent: the next one gets nothing before the last
one is dead, as the kernel says. One that was asked for first shows that it can start.

When a guardian was killed, everything that ran under it becomes this process's, and is killed
before another guardian begins. When this process is killed, the kernel ends the agent, and the
guardians end all the rest. A guardian that misses its deadline is killed with its program.

Packets between the agent and this process, in JSON, some with a file:

    -> {"ready": true, "watchdog": {"device", "required"}}      it can start; waits for "go"
    <- {"go": true}                        with a channel for its copy, and the state folder's lock
                                           if an agent had it before
    -> {"spare": PID}                      the copy is ready, too; waits for "go"
    -> {"lock": true}                      with that lock
    -> {"guard": MEMBER, "cgroup", "state", "last_word"}
    <- {"guard": MEMBER}                   with a socket to its guardian
    -> {"only": [MEMBER, ...]}             others are no longer wanted: their programs end
    -> {"reload": true}
    <- {"refused": CODE}                   the new agent ended before it was ready
    <- {"ended": WARD}                     a guardian's program; the coordinator shall be told
    -> {"over": CODE}                      it ends for good, and so shall this process
"""

import json
import os
import select
import signal
import socket
import traceback
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NoReturn

from coord.agent.process import guardian
from coord.agent.process.deadline import KillDeadline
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
    unreaped,
    wake_by_signals,
)
from coord.agent.process.procfs import kill_tree, orphans
from coord.agent.process.watchdog import Watchdog
from coord.logqueue import stderr
from coord.system import steady_ns

CHANNEL = "COORD_AGENT_PARENT"
"""The environment variable that names the agent's socket to this process."""
LOOK_AGAIN_MS = 5
DELAYS_MS = (0, 100, 300, 1000, 3000)
"""Before an agent that crashed is replaced; the last one for all further ones in a row."""
RETRY_MS = 500
"""After a process could not be started."""
STEADY_MS = 5_000
"""An agent that lived so long starts a new row."""
LAST_WORDS_MS = 5_000


@dataclass(slots=True)
class AgentProcess:
    pid: int
    socket: socket.socket
    born_ns: int
    ready: bool = False
    over: int | None = None


@dataclass(slots=True)
class GuardianProcess:
    """A guardian, and until when all under it must have ended."""

    pid: int
    socket: socket.socket
    armed: tuple[tuple[int, int], int] | None = None
    backstop: KillDeadline | None = None
    killed: bool = False


class Parent:
    def __init__(self, command: list[str]) -> None:
        self._command = command
        self._poll = select.poll()
        self._agent: AgentProcess | None = None
        self._next: AgentProcess | None = None
        self._spare: AgentProcess | None = None
        """A copy of the agent that waits to go on for it."""
        self._crashes = 0
        self._start_ns: int | None = None
        """When the next agent is due."""
        self._guards: dict[str, GuardianProcess] = {}
        self._asked: dict[str, dict[str, Any]] = {}
        """Guardians that the agent waits for."""
        self._epitaphs: list[dict[str, Any]] = []
        """Of guardians that have ended: the coordinator should know."""
        self._speaking: set[int] = set()
        """Processes that tell it, where there is no agent to do so."""
        self._lock: int | None = None
        self._watchdog = Watchdog()
        self._code: int | None = None
        """How this process shall end, once it shall."""

    def run(self) -> int:
        """Returns the exit code."""
        adopt_orphans()
        woken = wake_by_signals()
        self._poll.register(woken, select.POLLIN)
        self._start()
        while self._code is None or self._agent or self._next or self._guards:
            for ready, _ in self._poll.poll(self._patience_ms()):
                if ready == woken:
                    self._signalled(came(woken))
                else:
                    self._hear(ready)
            self._kill_late_guardians()
            self._reap()
            self._settle()
        ends_ns = steady_ns()[0] + LAST_WORDS_MS * 1_000_000
        while self._speaking and steady_ns()[0] < ends_ns:
            self._poll.poll(LOOK_AGAIN_MS * 10)
            self._reap()
        return self._code

    # ---- agents ----

    def _replace(self) -> None:
        """After a crash. What crashes again may be wrong itself: a new program is read then."""
        self._start_ns = None
        spare = self._spare
        # One that died with the agent may have been reaped before its socket was looked at.
        if spare is not None and spare.ready and self._crashes == 1 and unreaped(spare.pid):
            self._next, self._spare = spare, None
        else:
            self._start()

    def _start(self) -> None:
        """A new agent, beside the last one if that still lives."""
        parent, self._start_ns = os.getpid(), None
        try:
            pid, near, far = self._fork()
        except OSError as error:
            log(f"cannot start an agent: {error.strerror}")
            if self._agent is None:
                self._start_ns = steady_ns()[0] + RETRY_MS * 1_000_000
            else:
                _send(self._agent.socket, {"refused": guardian.NOT_RUN}, [])
            return
        if pid:
            far.close()
            self._next = AgentProcess(pid, near, steady_ns()[0])
            return
        try:
            end_with(parent)
            forget_signals()
            os.set_inheritable(far.fileno(), True)
            environment = os.environ | {CHANNEL: str(far.fileno())}
            os.execve(self._command[0], self._command, environment)
        finally:
            os._exit(guardian.NOT_RUN)

    def _dismiss_spare(self) -> None:
        if self._spare is not None:
            self._poll.unregister(self._spare.socket.fileno())
            self._spare.socket.close()
            self._spare = None

    def _signalled(self, numbers: bytes) -> None:
        # Whoever closes a terminal wants an end, not a new agent.
        ends = {signal.SIGTERM, signal.SIGINT} | ({signal.SIGHUP} if os.isatty(0) else set())
        if ends & set(numbers):
            self._code = 0 if self._code is None else self._code
            self._start_ns = None
            if self._next is not None:
                os.kill(self._next.pid, signal.SIGTERM)
            if self._agent is not None:
                os.kill(self._agent.pid, signal.SIGTERM)
            else:
                self._dismiss(set(self._guards))
        elif signal.SIGHUP in numbers:
            self._reload()

    def _reload(self) -> None:
        if self._next is None and self._code is None:
            self._start()

    def _ended(self, agent: AgentProcess, how: int) -> None:
        """An agent is gone; `how`: its exit code, or minus the signal."""
        while self._hear(agent.socket.fileno()):
            pass
        self._poll.unregister(agent.socket.fileno())
        agent.socket.close()
        if agent is self._next:
            self._next = None
            if self._agent is not None:
                log(f"the new agent did not start (exit code {how}); the last one goes on")
                _send(self._agent.socket, {"refused": how}, [])
                return
            if not self._guards and self._code is None:
                agent.over = how if how > 0 else 1  # There is nothing to go on with.
        else:
            self._agent = None
            self._asked.clear()
        if agent.over is not None or self._code is not None:
            self._code = self._code or agent.over or 0
            self._dismiss(set(self._guards))
            self._dismiss_spare()
        elif self._next is None:
            now_ns = steady_ns()[0]
            if agent.ready and now_ns - agent.born_ns > STEADY_MS * 1_000_000:
                self._crashes = 0
            delay_ms = DELAYS_MS[min(self._crashes, len(DELAYS_MS) - 1)]
            self._crashes += 1
            self._start_ns = now_ns + delay_ms * 1_000_000
            log(f"the agent ended ({ending(how)}); another one takes over")

    def _hear(self, ready: int) -> bool:
        """Reads one packet; False if there was none."""
        for agent in (self._agent, self._next):
            if agent is not None and agent.socket.fileno() == ready:
                told, files = receive(agent.socket)
                if told:
                    self._heed(agent, json.loads(told), files)
                return bool(told)
        if self._spare is not None and self._spare.socket.fileno() == ready:
            told, _ = receive(self._spare.socket)
            if told:
                self._spare.pid, self._spare.ready = json.loads(told)["spare"], True
            else:
                self._dismiss_spare()
            return bool(told)
        for guard in self._guards.values():
            if not guard.killed and guard.socket.fileno() == ready:
                packet, _ = receive(guard.socket)
                news = json.loads(packet) if packet else None
                if packet and not isinstance(news, dict):
                    guard.armed = news and ((news[0][0], news[0][1]), news[1])
                    guard.backstop = guard.armed and KillDeadline(*guard.armed).backstop(
                        steady_ns()
                    )
                    return True
                self._poll.unregister(ready)
                guard.socket.close()
                if news is None:
                    guard.killed = True
                else:
                    self._epitaphs += [news[guardian.DONE]] if news[guardian.DONE] else []
                    self._guards = {k: one for k, one in self._guards.items() if one is not guard}
                return False
        return False

    def _heed(self, agent: AgentProcess, told: dict[str, Any], files: list[int]) -> None:
        match told:
            case {"ready": _}:
                agent.ready = True
                self._watchdog = self._watchdog.reconfigured(**told["watchdog"])
                if self._agent is not None:
                    os.kill(self._agent.pid, signal.SIGKILL)
            case {"lock": _}:
                self._lock = files[0]
            case {"guard": name}:
                self._asked[name] = told
            case {"only": names}:
                self._dismiss(set(self._guards) - set(names))
            case {"reload": _}:
                self._reload()
            case {"over": code}:
                agent.over = code

    # ---- guardians ----

    def _dismiss(self, names: set[str]) -> None:
        """Their programs end, and so do they."""
        for name in names:
            with suppress(OSError):
                self._guards[name].socket.shutdown(socket.SHUT_WR)

    def _kill_late_guardians(self) -> None:
        now = steady_ns()
        for name, guard in list(self._guards.items()):
            if guard.killed or guard.backstop is None or not guard.backstop.passed(now):
                continue
            if guard.socket.fileno() not in dict(self._poll.poll(0)):  # No newer deadline waits.
                guard.backstop = None
                kill_tree(guard.pid)
                log(f"the guardian of {name} missed its deadline, and was killed with its program")

    def _settle(self) -> None:
        """Whatever could not be done before."""
        if self._start_ns is not None and steady_ns()[0] >= self._start_ns:
            self._replace()
        if self._next is not None and self._next.ready and self._agent is None:
            self._agent, self._next = self._next, None
            self._dismiss_spare()
            near, far = self._channel()
            self._spare = AgentProcess(0, near, steady_ns()[0])
            with far:
                files = [far.fileno(), *([] if self._lock is None else [self._lock])]
                _send(self._agent.socket, {"go": True}, files)
        if any(guard.killed for guard in self._guards.values()):
            self._clean_up()
        while self._epitaphs:
            with suppress(OSError):  # Without a report, the lease decides.
                self._speak(self._epitaphs.pop())
        for name in [name for name in self._asked if not self._killed(name)]:
            try:
                self._bring(name, self._asked[name])
                del self._asked[name]
            except OSError as error:
                log(f"cannot start a guardian for {name}: {error.strerror}")
        armed = [guard.armed for guard in self._guards.values() if guard.armed]
        fuse, margin_ms = min(armed, key=lambda one: one[0][0] + one[1] * 10**6, default=(None, 0))
        self._watchdog.look_after(fuse, margin_ms, armed=fuse is not None)

    def _speak(self, exit_report: dict[str, Any]) -> None:
        """The agent is quick; without one, a process of its own does it."""
        if self._agent is not None:
            _send(self._agent.socket, {"ended": exit_report["ward"]}, [])
        elif pid := fork():
            self._speaking.add(pid)
        else:
            try:
                forget_signals()
                command = [self._command[0], "-m", "coord.agent.last_word"]
                environment = os.environ | {guardian.EXIT_REPORT_VARIABLE: json.dumps(exit_report)}
                os.execve(command[0], command, environment)
            finally:
                os._exit(guardian.NOT_RUN)

    def _killed(self, name: str) -> bool:
        return name in self._guards and self._guards[name].killed

    def _clean_up(self) -> None:
        """What ran under a guardian that was killed is this process's now, and ends."""
        agents = (self._agent, self._next, self._spare)
        running = {one.pid for one in agents if one is not None}
        running |= {guard.pid for guard in self._guards.values() if not guard.killed}
        left = orphans(running | self._speaking)
        for pid in left or ():
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        if left == []:
            self._guards = {name: one for name, one in self._guards.items() if not one.killed}

    def _bring(self, name: str, asked: dict[str, Any]) -> None:
        """Connects the agent with a member's guardian."""
        assert self._agent is not None
        if name not in self._guards:
            self._guards[name] = self._start_guardian(asked)
        near, far = socket.socketpair()
        with near, far:
            # One that is about to end closes it unread: the agent asks again.
            _send(self._guards[name].socket, {}, [far.fileno()])
            _send(self._agent.socket, {"guard": name}, [near.fileno()])

    def _start_guardian(self, asked: dict[str, Any]) -> GuardianProcess:
        pid, near, far = self._fork()
        if pid:
            far.close()
            return GuardianProcess(pid, near)
        try:
            os.setsid()
            kept = {0, 1, 2, far.fileno(), self._lock}
            for number in [int(name) for name in os.listdir("/proc/self/fd")]:
                if number not in kept:
                    with suppress(OSError):
                        os.close(number)
            options = {name: asked[name] for name in ("cgroup", "state", "last_word")}
            guardian.main(json.dumps(options | {"parent": far.fileno(), "keep": self._lock}))
        except BaseException as error:
            if not isinstance(error, SystemExit):
                log(f"a guardian failed: {error!r}")
            stderr.queue.flush()
        finally:
            os._exit(0)

    # ---- small things ----

    def _channel(self) -> tuple[socket.socket, socket.socket]:
        """This process's end, and the other one."""
        near, far = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        near.setblocking(False)
        self._poll.register(near, select.POLLIN)
        return near, far

    def _fork(self) -> tuple[int, socket.socket, socket.socket]:
        """Forks with a new channel. Raises OSError."""
        near, far = self._channel()
        try:
            return fork(), near, far
        except OSError:
            self._poll.unregister(near)
            near.close()
            far.close()
            raise

    def _reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            self._speaking.discard(pid)
            for agent in (self._agent, self._next):
                if agent is not None and agent.pid == pid:
                    self._ended(agent, os.waitstatus_to_exitcode(status))

    def _patience_ms(self) -> int | None:
        if any(guard.killed for guard in self._guards.values()):
            return LOOK_AGAIN_MS
        waits = self._watchdog.timeout_ms()
        for guard in self._guards.values():
            if guard.backstop is not None:
                waits.append(guard.backstop.timeout_ms(steady_ns()) or 0)
        if self._asked:
            waits.append(RETRY_MS)
        if self._start_ns is not None:
            waits.append(max(0, (self._start_ns - steady_ns()[0]) // 1_000_000 + 1))
        return min(waits, default=None)


def _send(link: socket.socket, told: dict[str, Any], files: list[int]) -> None:
    with suppress(OSError):  # Whoever is gone is noticed elsewhere.
        socket.send_fds(link, [json.dumps(told).encode()], files)


def main(command: str) -> NoReturn:
    """`command`: the agent's, as JSON."""
    go_by("coord-agent")
    code = 1
    try:
        code = Parent(json.loads(command)).run()
    except Exception:
        log(traceback.format_exc())
    finally:
        # Guardians act when this process is gone, so a blocked log must not keep it alive.
        stderr.queue.flush()
        os._exit(code)
