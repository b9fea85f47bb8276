"""A guardian process: the real `agent.process.jobs.Jobs` on a simulated host."""

import asyncio
import json
import signal
from collections import deque
from collections.abc import Container

from coord.agent.process.deadline import KillDeadline, Reading
from coord.agent.process.jobs import Jobs
from coord.core.pauses import HostOffset
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.programs import Programs
from tools.sim.env.kernel import Handle, SimLoop, current

RESUME_POLL_US = 10_000
"""How often the kill timer looks whether its machine has resumed."""


class GuardianSocket:
    """The socket between agent and guardian. Serves the agent as its `asyncio.StreamWriter`."""

    def __init__(self, guardian: "SimGuardian") -> None:
        self.agent = current()
        self.reader = asyncio.StreamReader()
        self.transport = self
        self.unread: deque[bytes] = deque()
        """Lines for the guardian; an empty one at the end."""
        self._guardian = guardian
        self._closed = False
        self.agent.on_exit.append(self.close)

    def write(self, line: bytes) -> None:
        if not self._closed:
            self.unread.append(line)
            self._guardian.notify()

    def close(self) -> None:
        self.write(b"")
        self._closed = True

    def is_closing(self) -> bool:
        return self._closed

    def get_write_buffer_size(self) -> int:
        return 0

    def hang_up(self) -> None:
        """Closes the guardian's end."""
        self.agent.call_soon(self.reader.feed_eof)


class SimGuardian:
    """Implements `jobs.Host`, in place of `agent.process.guardian`."""

    def __init__(self, member: SimMember, programs: Programs, parent: SimLoop) -> None:
        self.process = member.kernel.fork()
        self.pid = self.process.pid
        self.jobs = Jobs(self)
        self._member = member
        self._parent = parent
        self._programs = programs
        self._link: GuardianSocket | None = None
        self._pending: deque[GuardianSocket] = deque()
        self._notified = False
        self._exited: dict[int, str] = {}
        self._timer: Handle | None = None
        self._armed: KillDeadline | None = None
        self._backstop: Handle | None = None
        self._kill_timer_ns: int | None = None
        self.process.on_exit.append(self._on_exit)

    def connect(self) -> GuardianSocket:
        self._pending.append(link := GuardianSocket(self))
        self.process.call_soon(self._accept)
        return link

    def notify(self) -> None:
        if not self._notified:
            self._notified = True
            self.process.call_later(self._member.kernel.link_delay_ms / 1000, self._readable)

    def _accept(self) -> None:
        self._read()
        self._link = self._pending.popleft()
        if self.jobs.abandoned:
            self._hang_up()
        else:
            self.jobs.connect()
        self._readable()

    def _readable(self) -> None:
        self._notified = False
        self._read()
        self._step()

    def _read(self) -> None:
        while self._link is not None and self._link.unread:
            if line := self._link.unread.popleft():
                self.jobs.handle(json.loads(line))
            else:
                self._hang_up()
                self.jobs.disconnect()

    def _step(self) -> None:
        self.jobs.step()
        if self.jobs.abandoned:
            self._hang_up()
        if self._timer is not None:
            self._timer.cancel()
        if self.jobs.finished:
            if self.jobs.exit_report is not None:
                self._member.reporter.report(self.jobs.exit_report["ward"]["secret"])
            self.process.kill()
        elif (timeout_ms := self.jobs.timeout_ms()) is not None:
            self._timer = self.process.call_later(timeout_ms / 1000, self._step)

    def _hang_up(self) -> None:
        if self._link is not None:
            self._link.hang_up()
            self._link = None

    def _on_exit(self) -> None:
        if not self.jobs.finished:
            self._programs.kill_all()  # The parent does this.
        self._hang_up()
        for link in self._pending:
            link.hang_up()

    def _check_kill_timer(self, boot_ns: int) -> None:
        """Models the kernel's timer, which runs while every process is frozen."""
        if boot_ns != self._kill_timer_ns or not self.process.alive:
            return
        clock, left_us = self._member.clock, (boot_ns - self.now()[0]) / 1000
        if left_us <= 0 and not clock.suspended:
            self.process.kill()
        else:
            delay_us = RESUME_POLL_US if clock.suspended else clock.true_span_us(left_us)
            self._member.world.after(delay_us, lambda: self._check_kill_timer(boot_ns))

    def _child_exited(self, pid: int, status: str) -> None:
        self._exited[pid] = status
        self.process.call_soon(self._step)

    # ---- jobs.Host ----

    def now(self) -> Reading:
        return self._member.clock.steady_ns()

    def read_host_clock(self, name: str, since_ns: int) -> HostOffset | None:
        return self._member.clock.read_host_clock(name, since_ns)

    def spawn(
        self, argv: list[str], env: dict[str, str], *, guarded: bool, main: bool = True
    ) -> int:
        return self._programs.spawn(argv[0], env, guarded, self._child_exited)

    def signal_group(self, pid: int, number: int) -> None:
        self._programs.signal(pid, number)

    def kill(self, pid: int, number: int = signal.SIGKILL) -> None:
        if pid in self._programs.children:
            self._programs.signal(pid, number)
        else:
            self._member.kernel.kill(pid)

    def kill_cgroup(self) -> None:
        for pid in self._programs.guarded:
            self.kill(pid)

    def reap(self) -> dict[int, str]:
        exited, self._exited = self._exited, {}
        return exited

    def orphans(self, running: Container[int]) -> list[int] | None:
        programs = self._programs
        if programs.children and self._member.kernel.failing == "proc":
            return None
        return [pid for pid in programs.children if programs.parents.get(pid, pid) not in running]

    def descendants(self, pid: int) -> list[int]:
        return [child for child, parent in self._programs.parents.items() if parent == pid]

    def adopted_groups(self, running: Container[int]) -> list[int]:
        return self.orphans(running) or []

    def next_to_stop(
        self, hooks: Container[int], signalled: Container[int], number: int
    ) -> list[int]:
        programs = self._programs
        due = (pid for pid in self.orphans(hooks) or () if pid not in signalled)
        return [pid for pid in due if programs.parents.get(pid) not in programs.children]

    def send(self, event: dict[str, object]) -> None:
        if (link := self._link) is not None:
            link.agent.call_soon(link.reader.feed_data, json.dumps(event).encode() + b"\n")

    def set_kill_timer(self, boot_ns: int | None) -> None:
        if boot_ns != self._kill_timer_ns:
            self._kill_timer_ns = boot_ns
            if boot_ns is not None:
                self._member.world.after(0, lambda: self._check_kill_timer(boot_ns))

    def arm(self, deadline: KillDeadline | None) -> None:
        """Models the parent, which kills a guardian that misses its deadline."""
        if deadline is self._armed and not (deadline and deadline.passed(self.now())):
            return
        self._armed = deadline
        if self._backstop is not None:
            self._backstop.cancel()
        if deadline is not None:
            left_ms = deadline.backstop(self.now()).left_ms(self.now())
            self._backstop = self._parent.call_later(left_ms / 1000, self.process.kill)

    def log(self, text: str) -> None:
        """Never blocks: the real one queues the line."""
