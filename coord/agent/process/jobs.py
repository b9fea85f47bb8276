"""The guardian's logic: which processes start, stop and are killed, and when.

No I/O: everything goes through a `JobHost`. `guardian.py` has the real one, and lists the messages.
Their keys "fuse", "will", "bequest" and "epitaph" are the kill deadline, the cleanup command, the
handoff state and the exit report.
"""

import signal
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from coord.agent.process.deadline import NS_PER_MS, Due, KillDeadline, Reading
from coord.core.pauses import HostOffset

VERSION = 3
"""The protocol version. An agent of 0.7.0 reads it after a rollback."""
RETRY_MS = 5
"""The poll interval while processes are being killed, because they may fork meanwhile."""
ADOPTED_MS = 50
"""The poll interval while a process tree stops. No event announces that a process was adopted."""
SPARED_MS = 3000
"""The timeout for a demotion hook that was running when the agent was lost."""
INTERRUPTED_MS = 200
"""If the deadline comes this much closer in one step, the machine was paused or has stalled."""
CLEANUP = -1
"""The job name of the cleanup command."""


class JobHost(Protocol):
    """The guardian's I/O. No method may block, and only `spawn` may raise."""

    pid: int

    def now(self) -> Reading: ...

    def read_host_clock(self, name: str, since_ns: int) -> HostOffset | None:
        """None without a reading that began at `since_ns` or later."""

    def spawn(self, argv: list[str], env: dict[str, str], *, guarded: bool, main: bool) -> int:
        """Returns the pid. Raises OSError."""

    def signal_group(self, pid: int, number: int) -> None: ...

    def kill(self, pid: int, number: int = signal.SIGKILL) -> None: ...

    def kill_cgroup(self) -> None: ...

    def reap(self) -> Mapping[int, str]:
        """The children that have exited since the last call, and how."""

    def orphans(self, running: Container[int]) -> list[int] | None:
        """All descendants but `running` and theirs; None if unknown."""

    def descendants(self, pid: int) -> list[int]:
        """The descendants, parents first. May be incomplete."""

    def adopted_groups(self, running: Container[int]) -> list[int]:
        """The process groups of all children but `running`, as far as they are known."""

    def next_to_stop(
        self, hooks: Container[int], signalled: Container[int], number: int
    ) -> list[int]:
        """See `stop_order`. Leaves out the process groups `hooks`, and may be incomplete."""

    def send(self, event: dict[str, object]) -> None:
        """Sends an event to the agent, if one is connected."""

    def arm(self, deadline: KillDeadline | None) -> None:
        """Informs the parent of the deadline; None while nothing runs under one."""

    def set_kill_timer(self, boot_ns: int | None) -> None:
        """Has the kernel kill the guardian and its jobs at that time; None cancels that."""

    def log(self, text: str) -> None: ...


@dataclass(slots=True)
class Job:
    name: int
    pid: int
    main: bool
    spared: bool
    """A demotion hook, which is exempt from the kill deadline."""
    signal: int
    stop_timeout_ms: int
    tree: bool = False
    """All of its processes get the stop signal and the stop timeout. Otherwise the others are
    killed as soon as the first one has exited."""
    ordered: bool = False
    """The stop signal goes to single processes of the tree, so that each can stop its children."""
    signalled: set[int] = field(default_factory=set)
    """The process groups, or if `ordered` the processes, that have been asked to stop."""
    program: str = ""
    """For the log."""
    killed: bool = False
    """It has outlasted its stop timeout or the kill deadline."""
    left_processes: bool = False
    """Others have outlived its first process, and were killed."""
    dying: set[int] = field(default_factory=set)
    """The descendants that were killed with a hook, check or tool, and may still exist. It has not
    ended before they have."""
    kill_at_ns: int | None = None
    result: str = ""
    """The exit status of its first process; empty while that runs."""


class Jobs:
    """A member's processes. Call `step` after every event, and after `timeout_ms` without one."""

    def __init__(self, host: JobHost) -> None:
        self.abandoned = False
        """No agent may take over any more, and everything is being stopped."""
        self.finished = False
        """Abandoned, and certain that no process is left."""
        self.exit_report: dict[str, Any] | None = None
        self._host = host
        self._connected = False
        self._jobs: dict[int, Job] = {}
        self._last_id = 0
        self._last_result = ""
        """The exit status of the last main program."""
        self._deadline: KillDeadline | None = None
        self._received: list[int] | None = None
        """The deadline as the agent sent it, before pauses were taken off."""
        self._received_ns = 0
        """An earlier reading of the host clock may be older than the deadline's own."""
        self._left_ms = 0
        """Until the deadline, at the last step."""
        self._resumed_with_ms: int | None = None
        """What was left after a pause or a stall, until the lease is renewed."""
        self._enforced: KillDeadline | None = None
        self._leftovers = False
        """Processes that must be dead may still exist."""
        self._draining = False
        """The program's first process has exited, and the others have time left to stop."""
        self._cleanup: dict[str, Any] | None = None
        self._demoting = False
        """The agent has started the demotion hook itself."""
        self._handoff: dict[str, Any] | None = None

    def connect(self, *, memory_locked: bool = True) -> None:
        self._connected, self._enforced = True, None
        deadline = self._deadline
        stored = {
            "version": VERSION,
            "bequest": self._handoff,
            "fuse": deadline.at if deadline else None,
            "margin_ms": deadline.margin_ms if deadline else 0,
            "host": deadline.host if deadline else None,
            "last": self._last_id,
            "main": next(([job.name, job.pid] for job in self._jobs.values() if job.main), None),
            "how": self._last_result,
            "epitaph": self.exit_report,
            "guardian": self._host.pid,
            "memory_locked": memory_locked,
        }
        self._host.send({"held": stored})

    def handle(self, message: dict[str, Any]) -> None:
        match message:
            case {"run": _}:
                self._run(message)
            case {"stop": name} if (job := self._jobs.get(name)) is not None:
                self._stop(job)
            case {"signal": name, "number": number} if (job := self._jobs.get(name)) is not None:
                self._forward(job, number)
            case {"fuse": _}:
                self._deadline, self._received = KillDeadline.from_message(message), message["fuse"]
                self._received_ns = self._host.now()[0]
            case {"will": cleanup}:
                self._cleanup, self._demoting = cleanup, False
            case {"bequest": handoff}:
                self._handoff = handoff
            case {"epitaph": exit_report}:
                self.exit_report = exit_report

    def disconnect(self) -> None:
        """Keeps the program for the next agent, if there is handoff state. Kills hooks and checks,
        which the next agent runs again."""
        self._connected = False
        if self._handoff is None:
            self.abandon()
            return
        self._demoting = False
        self._handoff.pop("agent", 0)
        for job in self._jobs.values():
            if not job.main:
                job.kill_at_ns = 0

    def abandon(self) -> None:
        self.abandoned, self._connected = True, False
        for job in self._jobs.values():
            if not job.spared:
                self._stop(job)
            elif job.kill_at_ns is None:
                job.kill_at_ns = self._after(SPARED_MS)

    def step(self) -> None:
        exited = self._host.reap()
        for job in self._jobs.values():
            job.result = job.result or exited.get(job.pid, "")
            if job.result and job.signalled and job.kill_at_ns is None:
                job.kill_at_ns = self._after(job.stop_timeout_ms)  # After a forwarded signal.
        due = self._due()
        if due.stop_program:
            self.abandon()
        self._kill(expired=due.kill_program)
        if not self._leftovers:
            self._signal_adopted()
        if due.kill_program and self._enforced != self._deadline:
            self._enforced = self._deadline
            self._host.send({"enforced": self._received})
        if due.kill_agent and self._handoff and (agent := self._handoff.pop("agent", 0)):
            self._host.kill(agent)  # While the socket is open, this pid is the agent's.
            self._host.log("the agent hung and was killed")
        for job in list(self._jobs.values()):
            if job.result and not self._has_processes(job):
                del self._jobs[job.name]
                self._last_result = job.result if job.main else self._last_result
                self._host.send({"ended": job.name, "how": job.result, "left": job.left_processes})
        ended = not self._leftovers and all(job.spared for job in self._jobs.values())
        if ended and (due.kill_program or self.abandoned):
            self._run_cleanup()
        # After the kill, the timer would reach no further process, and could prevent the cleanup.
        self._set_kill_timer(None if ended or due.kill_program else self._deadline)
        self._host.arm(None if ended else self._deadline)
        self.finished = self.abandoned and ended and not self._jobs

    def timeout_ms(self) -> int | None:
        if self._leftovers:
            return RETRY_MS
        now = self._host.now()
        timeouts = [
            max((job.kill_at_ns - now[0]) // NS_PER_MS + 1, RETRY_MS)
            for job in self._jobs.values()
            if job.kill_at_ns is not None
        ]
        if self._stopping_tree() is not None:
            timeouts.append(ADOPTED_MS)
        if self._deadline is not None and self._deadline != self._enforced:
            timeouts.append(self._deadline.timeout_ms(now) or 0)
        return min(timeouts, default=None)

    def _has_processes(self, job: Job) -> bool:
        """Whether a job whose first process has exited must wait for others."""
        if job.main:
            return self._leftovers or self._draining
        running = {other.pid for other in self._jobs.values() if not other.result}
        if job.dying and (left := self._host.orphans(running)) is not None:
            job.dying.intersection_update(left)
        return bool(job.dying)

    def _kill_with_descendants(self, job: Job) -> None:
        """Kills the job and its descendants. Some, such as `timeout`, leave the process group, and
        cannot be recognized once orphaned."""
        descendants = self._host.descendants(job.pid)
        job.dying.update(descendants)
        for pid in (job.pid, *descendants):
            self._host.signal_group(pid, signal.SIGKILL)

    def _kill(self, *, expired: bool) -> None:
        """Kills overdue jobs. Signals come first: they need no descriptor, memory or /proc."""
        host, jobs = self._host, self._jobs.values()
        now_ns = host.now()[0]
        overdue = [
            job
            for job in jobs
            if (expired and not job.spared)
            or (job.kill_at_ns is not None and now_ns >= job.kill_at_ns)
        ]
        for job in overdue:
            if not (job.main or job.result or expired):
                self._kill_with_descendants(job)
            elif not (job.result and (job.tree or job.dying)):  # Its pid may be reused by now.
                host.signal_group(job.pid, signal.SIGKILL)
        main = next((job for job in jobs if job.main), None)
        left: list[int] | None = []
        if expired or (main.result if main else self.abandoned):
            left = host.orphans({job.pid for job in jobs if not job.result and job not in overdue})
        self._draining = bool(left) and self._stopping_tree() not in (None, *overdue)
        if self._draining:
            self._leftovers = False
            return
        for pid in left or ():
            host.kill(pid)
        if left is None and main is not None and not self._leftovers:
            host.signal_group(main.pid, signal.SIGKILL)
        self._leftovers = left != []
        if main in overdue or left is None or (expired and left):
            host.kill_cgroup()
        if main is not None and main.result and left:
            main.left_processes = True
        if main is not None and main in overdue and (left or not main.result):
            self._log_kill(main, expired=expired)

    def _log_kill(self, job: Job, *, expired: bool) -> None:
        if job.killed or job.signal == signal.SIGKILL:
            return
        job.killed = True
        if expired:
            why = (
                "the lease is about to end; a stop must fit into the group's release_timeout in a "
                "planned move, and into 15 % of its lease otherwise"
            )
        else:
            why = (
                f"it did not stop within {job.stop_timeout_ms} ms of "
                f"{signal.Signals(job.signal).name}; if it needs longer, raise its stop timeout"
            )
        self._host.log(f"{job.program} (pid {job.pid}) was killed with SIGKILL, because {why}")

    def _run(self, message: dict[str, Any]) -> None:
        job = Job(message["run"], 0, message["main"], message["spared"], *message["stop"])
        job.tree = message.get("tree", False) and job.main and job.signal != signal.SIGKILL
        job.ordered, job.program = job.tree and message.get("ordered", False), message["argv"][0]
        self._last_id = max(self._last_id, job.name)
        if not job.spared:
            if self._due().kill_program:
                result = "not started: the lease is about to end"
                self._host.send({"ended": job.name, "how": result})
                return
            self._set_kill_timer(self._deadline)
            self._host.arm(self._deadline)
        try:
            job.pid = self._host.spawn(
                message["argv"], message["env"], guarded=not job.spared, main=job.main
            )
        except OSError as error:
            self._host.log(f"cannot run {message['argv'][0]}: {error.strerror}")
            self._host.send({"ended": job.name, "how": f"not started: {error.strerror}"})
            return
        self._demoting |= job.spared
        self._jobs[job.name] = job
        self._host.send({"ran": job.name, "pid": job.pid})

    def _stop(self, job: Job) -> None:
        if job.kill_at_ns is None and not job.result:
            if job.ordered:
                self._signal_in_order(job)
            elif job.signal == signal.SIGKILL and not job.main:
                self._kill_with_descendants(job)
            else:
                self._signal(job, job.pid, job.signal)
            job.kill_at_ns = self._after(job.stop_timeout_ms)

    def _forward(self, job: Job, number: int) -> None:
        """Sends a signal that the program may survive, so no timeout starts yet."""
        if not job.result:
            self._signal(job, job.pid, number)

    def _signal(self, job: Job, group: int, number: int) -> None:
        self._host.signal_group(group, number)
        # A stopped process handles the signal only when it continues.
        self._host.signal_group(group, signal.SIGCONT)
        job.signalled.add(group)

    def _signal_in_order(self, job: Job) -> None:
        hooks = {other.pid for other in self._jobs.values() if not (other.main or other.result)}
        due = self._host.next_to_stop(hooks, job.signalled, job.signal)
        for pid in due if job.result else (job.pid, *due):  # The first one needs no /proc.
            if pid not in job.signalled:
                job.signalled.add(pid)
                self._host.kill(pid, job.signal)
                self._host.signal_group(pid, signal.SIGCONT)

    def _stopping_tree(self) -> Job | None:
        jobs = self._jobs.values()
        return next((job for job in jobs if job.tree and job.kill_at_ns is not None), None)

    def _signal_adopted(self) -> None:
        """Sends the stop signal to processes that have left the program's process group and have
        lost their parent. A process that still has its parent is left to it, because servers stop
        their workers in a particular order."""
        if (main := self._stopping_tree()) is None:
            return
        if main.ordered:
            self._signal_in_order(main)
            return
        running = {job.pid for job in self._jobs.values() if not job.result}
        groups = set(self._host.adopted_groups(running)) - running
        for group in sorted(groups - main.signalled):
            self._signal(main, group, main.signal)

    def _run_cleanup(self) -> None:
        if self._cleanup is None or self._jobs or (self._connected and self._demoting):
            return
        cleanup, self._cleanup = self._cleanup, None
        stop = [signal.SIGKILL, 0]
        self._run(cleanup | {"run": CLEANUP, "main": False, "spared": True, "stop": stop})
        if CLEANUP in self._jobs:
            self._jobs[CLEANUP].kill_at_ns = self._after(cleanup["patience_ms"])
        elif self.abandoned:
            self.exit_report = None  # Not cleaned up, so the role must not move early.

    def _due(self) -> Due:
        if self._deadline is None:
            return Due()
        host, deadline = self._host, self._deadline
        if not deadline.passed(now := host.now()):  # The host clock must not delay a kill.
            deadline = self._deadline = deadline.after_pauses(
                lambda name: host.read_host_clock(name, self._received_ns), now
            )
        left_ms = deadline.left_ms(now := host.now())
        if self._left_ms - left_ms >= INTERRUPTED_MS:
            self._resumed_with_ms = left_ms
        elif left_ms > 2 * deadline.grace_ms:
            self._resumed_with_ms = None
        self._left_ms = left_ms
        if self._resumed_with_ms is not None and self._connected:
            # The agent does not hang: it waits for a renewal (`Interruption.delay_stop`).
            grace_ms = min(deadline.grace_ms, self._resumed_with_ms // 2)
            deadline = replace(deadline, grace_ms=grace_ms)
        return deadline.due(now, agent_connected=self._connected)

    def _set_kill_timer(self, deadline: KillDeadline | None) -> None:
        self._host.set_kill_timer(deadline.kill_timer_ns(self._host.now()) if deadline else None)

    def _after(self, ms: int) -> int:
        return self._host.now()[0] + ms * NS_PER_MS
