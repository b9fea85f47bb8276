"""The guardian: a small process beside the agent, under which a member's program runs.

It knows no roles, only processes and one deadline, the fuse. When the fuse burns down, everything
is killed. Since this is a process of its own, it works when the agent is frozen, crashed, or has a
defect. And since all processes are its descendants, wherever they fork themselves to, it can tell
for sure when none is left.

When its agent is gone, it keeps the program for the next one, for as long as the lease leaves room:
what that must know has been left here, in `bequest`. If none comes in time, or there is no bequest,
or nobody is there to start one (see `parent.py`), the program is ended in good order, and then the
coordinator is told. An agent that hangs is killed a little before, so that there is a next one.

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
                 "guardian": PID}}
          the first line: what there is from the last agent; `how` the last program ended; the
          highest ID so far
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
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

from coord.agent.cgroup import Cgroup
from coord.agent.deadline import Due, KillDeadline
from coord.agent.kernel import (
    adopt_orphans,
    came,
    end_with,
    ending,
    forget_signals,
    fork,
    go_by,
    orphans,
    receive,
    signal_group,
    wake_by_signals,
)
from coord.system import steady_ns

LOOK_AGAIN_MS = 5
"""While processes are being killed: new ones may have been forked meanwhile."""
LINE_MAX = 1 << 20
NOT_RUN = 127
SPARED_MS = 3000
"""For what was taking authority away when the agent was lost."""
LAST_BREATH_S = 1.0
"""For reading what a dead agent still said."""
WILL = -1
DONE = "done"
"""To the parent, with the epitaph: nothing is left, and no agent can take over here any more."""
EPITAPH = "COORD_EPITAPH"
"""The environment variable that `last_word.py` reads."""


@dataclass(slots=True)
class Job:
    name: int
    pid: int
    main: bool
    spared: bool
    signal: int
    patience_ms: int
    kill_at_ns: int | None = None
    how: str = ""
    """How its first process ended."""


class Guardian:
    def __init__(self, parent: socket.socket, cgroup: Cgroup) -> None:
        """`parent`: brings each agent's socket; silent when the parent is gone."""
        self._parent = parent
        self._link: socket.socket | None = None
        self._alone = False
        """Nobody will take over any more: all shall end."""
        self._cgroup = cgroup
        self._poll = select.poll()
        self._heard = b""
        self._jobs: dict[int, Job] = {}
        self._last = 0
        self._how = ""
        """How the last program ended."""
        self._deadline: KillDeadline | None = None
        self._will: dict[str, Any] | None = None
        self._heeded = False
        """The agent itself has begun to take the authority away."""
        self._bequest: dict[str, Any] | None = None
        self._epitaph: dict[str, Any] | None = None
        self._armed: tuple[tuple[int, int], int] | None = None
        """What the parent knows: until when all must have ended."""

    def serve(self) -> dict[str, Any] | None:
        """Until nobody takes over and nothing is left to guard. Returns the epitaph, unless the
        parent has taken it."""
        adopt_orphans()
        woken = wake_by_signals()
        for ready in (woken, self._parent.fileno()):
            self._poll.register(ready, select.POLLIN)
        while not self._alone or self._jobs or self._left_behind():
            for ready, _ in self._poll.poll(self._patience_ms()):
                if ready == woken:
                    came(woken)
                elif ready == self._parent.fileno():
                    self._heed_parent()
                elif self._link is not None and not self._listen():
                    self._lose_agent()
            self._look_after()
        self._cgroup.close()
        with suppress(OSError):
            self._parent.send(json.dumps({DONE: self._epitaph}).encode())
            return None
        return self._epitaph

    # ---- the parent ----

    def _heed_parent(self) -> None:
        told, files = receive(self._parent)
        for file in files:
            self._welcome(socket.socket(fileno=file))
        if not told:
            # Without it nobody starts another agent. The one that lives ends with it.
            self._poll.unregister(self._parent.fileno())
            self._abandon()

    def _welcome(self, link: socket.socket) -> None:
        """Another agent: the last one has ended."""
        if self._link is not None:
            self._link.settimeout(LAST_BREATH_S)
            while self._listen():
                pass
            self._lose_agent()
        if self._alone:
            link.close()  # It will ask for another guardian.
            return
        link.setblocking(False)
        self._link = link
        self._poll.register(link, select.POLLIN)
        main = next(([job.name, job.pid] for job in self._jobs.values() if job.main), None)
        self._tell(
            held={
                "bequest": self._bequest,
                "fuse": self._deadline.at if self._deadline else None,
                "margin_ms": self._deadline.margin_ms if self._deadline else 0,
                "last": self._last,
                "main": main,
                "how": self._how,
                "epitaph": self._epitaph,
                "guardian": os.getpid(),
            }
        )

    def _tell_parent(self, ended: bool) -> None:
        """The parent feeds the machine's watchdog: until when?"""
        deadline = self._deadline
        armed = None if ended or deadline is None else (deadline.at, deadline.margin_ms)
        if armed != self._armed:
            with suppress(OSError):  # Said again at the next look.
                self._parent.send(json.dumps(armed).encode())
                self._armed = armed

    # ---- the agent ----

    def _listen(self) -> bool:
        """False: the agent is gone."""
        assert self._link is not None
        try:
            heard = self._link.recv(1 << 16)
        except BlockingIOError:
            return True
        except OSError:
            heard = b""
        *lines, self._heard = (self._heard + heard).split(b"\n")
        for line in lines:
            self._heed(json.loads(line))
        return bool(heard) and len(self._heard) < LINE_MAX

    def _heed(self, told: dict[str, Any]) -> None:
        match told:
            case {"run": _}:
                self._run(told)
            case {"stop": name} if (job := self._jobs.get(name)) is not None:
                self._stop(job)
            case {"fuse": _}:
                self._deadline = KillDeadline.from_message(told)
            case {"will": will}:
                self._will, self._heeded = will, False
            case {"bequest": bequest}:
                self._bequest = bequest
            case {"epitaph": epitaph}:
                self._epitaph = epitaph

    def _tell(self, **event: object) -> None:
        if self._link is not None:
            with suppress(OSError):  # Gone, or frozen for long: the fuse is what counts then.
                self._link.send(json.dumps(event).encode() + b"\n")

    def _lose_agent(self) -> None:
        """The program goes on for the next agent, if there can be one. It begins the rest anew."""
        assert self._link is not None
        self._poll.unregister(self._link.fileno())
        self._link.close()
        self._link, self._heard = None, b""
        if self._bequest is None:
            self._abandon()
            return
        self._heeded = False
        self._bequest.pop("agent", 0)
        for job in self._jobs.values():
            if not job.main:
                job.kill_at_ns = 0

    def _end_hanging_agent(self) -> None:
        """One that lives has begun to stop the program by now, and taken its bequest back."""
        if self._link is not None and self._bequest and (agent := self._bequest.pop("agent", 0)):
            os.kill(agent, signal.SIGKILL)  # As long as the link is open, this pid is the agent's.
            with suppress(OSError):
                os.write(2, b"coord-agent: the agent hung, and was killed\n")

    def _abandon(self) -> None:
        """Nobody renews the lease any more, nor hands the role over: all shall end."""
        if self._alone:
            return
        self._alone = True
        if self._link is not None:
            self._poll.unregister(self._link.fileno())
            self._link.close()
            self._link = None
        for job in self._jobs.values():
            if not job.spared:
                self._stop(job)
            elif job.kill_at_ns is None:
                # It may finish; if it cannot, the will is there to do the same.
                job.kill_at_ns = steady_ns()[0] + SPARED_MS * 1_000_000

    # ---- processes ----

    def _run(self, told: dict[str, Any]) -> None:
        job = Job(told["run"], 0, told["main"], told["spared"], *told["stop"])
        self._last = max(self._last, job.name)
        if self._due().kill_program and not job.spared:
            self._tell(ended=job.name, how="not started: the lease is about to end")
            return
        self._heeded |= job.spared
        job.pid = self._spawn(told["argv"], told["env"], guarded=not job.spared)
        self._jobs[job.name] = job
        self._tell(ran=job.name, pid=job.pid)

    def _spawn(self, argv: list[str], env: dict[str, str], *, guarded: bool) -> int:
        guardian = os.getpid()
        # This process has one thread and no locks: it may fork, and say more than posix_spawn can.
        pid = fork()
        if pid:
            return pid
        try:
            os.setsid()
            end_with(guardian)
            if guarded:
                self._cgroup.enter()
            forget_signals()
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.execvpe(argv[0], argv, {**os.environ, **env})
        except OSError as error:
            os.write(2, f"coord-agent: cannot run {argv[0]}: {error.strerror}\n".encode())
        finally:
            os._exit(NOT_RUN)

    def _stop(self, job: Job) -> None:
        if job.kill_at_ns is None:
            signal_group(job.pid, job.signal)
            # One that was stopped would hear the signal only when it goes on.
            signal_group(job.pid, signal.SIGCONT)
            job.kill_at_ns = steady_ns()[0] + job.patience_ms * 1_000_000

    def _look_after(self) -> None:
        """Notices who has ended, and kills whose time is up."""
        self._reap()
        due = self._due()
        if due.stop_program:
            self._abandon()
        elif due.kill_agent:
            self._end_hanging_agent()
        now_ns, burnt = steady_ns()[0], due.kill_program
        for job in self._jobs.values():
            late = job.kill_at_ns is not None and now_ns >= job.kill_at_ns
            if late or (burnt and not job.spared):
                signal_group(job.pid, signal.SIGKILL)
                if job.main:
                    self._cgroup.kill()
        left = self._left_behind() if burnt or self._without_main() else []
        for pid in left:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        for job in [job for job in self._jobs.values() if job.how]:
            if not (job.main and left):
                del self._jobs[job.name]
                self._how = job.how if job.main else self._how
                self._tell(ended=job.name, how=job.how)
        ended = not left and all(job.spared for job in self._jobs.values())
        if ended and (burnt or self._alone):
            self._execute_will()
        self._tell_parent(ended)

    def _without_main(self) -> bool:
        """The program has ended, or will not be started any more: its orphans shall follow."""
        mains = [job for job in self._jobs.values() if job.main]
        return bool(mains[0].how) if mains else self._alone

    def _execute_will(self) -> None:
        if self._will is None or self._jobs or (self._link is not None and self._heeded):
            return
        will, self._will = self._will, None
        told = {"run": WILL, "main": False, "spared": True, "stop": [signal.SIGKILL, 0]}
        self._run(will | told)
        self._jobs[WILL].kill_at_ns = steady_ns()[0] + will["patience_ms"] * 1_000_000

    def _reap(self) -> None:
        of_pid = {job.pid: job for job in self._jobs.values()}
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            if pid in of_pid:
                code = os.waitstatus_to_exitcode(status)
                of_pid[pid].how = ending(code)

    def _left_behind(self) -> list[int]:
        """Descendants that belong to no running job: what ended programs left running."""
        return orphans({job.pid for job in self._jobs.values() if not job.how})

    # ---- time ----

    def _due(self) -> Due:
        if self._deadline is None:
            return Due()
        return self._deadline.due(steady_ns(), agent_connected=self._link is not None)

    def _patience_ms(self) -> int | None:
        """How long nothing needs to be looked after."""
        burnt = self._due().kill_program
        if any(job.how or (burnt and not job.spared) for job in self._jobs.values()):
            return LOOK_AGAIN_MS
        if self._alone and not self._jobs:
            return LOOK_AGAIN_MS
        now = steady_ns()
        due = [job.kill_at_ns - now[0] for job in self._jobs.values() if job.kill_at_ns is not None]
        waits = [max(wait_ns // 1_000_000 + 1, LOOK_AGAIN_MS) for wait_ns in due]
        if self._deadline is not None and not burnt:
            waits.append(self._deadline.timeout_ms(now) or 0)
        return min(waits, default=None)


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
    epitaph = guardian.serve()
    if epitaph is None:
        sys.exit()
    os.environ[EPITAPH] = json.dumps(epitaph)
    os.execv(chosen["last_word"][0], chosen["last_word"])
