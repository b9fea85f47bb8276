"""What runs under a simulated guardian: a program, a worker that it forks, and hooks."""

import signal
from collections.abc import Callable, Mapping

from tools.sim.cluster.member import SimMember
from tools.sim.env.kernel import SimLoop

PROGRAM, PROMOTE, DEMOTE = "program", "promote", "demote"
KILL_MAX_S = 0.01
"""From SIGKILL to the end of a process."""
HOOK_MAX_S = 0.1
LATE_PROMOTION_S = 2
"""How much longer a program works on a promotion whose hook was killed."""


class Programs:
    """The program is unaware of leases. It acts as primary from its start in that role, or from a
    promote hook, until a demote hook completes or its last process exits. A promote hook only sends
    a request, so killing it does not end the promotion."""

    def __init__(self, member: SimMember, on_role_change: Callable[[], None]) -> None:
        self.ignores_sigterm = False
        self.next_promotion_hangs = False
        """The next promote hook gets no answer, and runs until it is killed."""
        self.changes = 0
        """How often the program was started, promoted or demoted."""
        self.children: dict[int, SimLoop] = {}
        self.guarded: dict[int, None] = {}
        """The cgroup."""
        self.parents: dict[int, int] = {}
        """Worker -> the process that forked it. Workers leave its process group."""
        self._member = member
        self._on_role_change = on_role_change
        self._terms: dict[int, dict[int, int]] = {}
        """For each process of the program: slot -> term under which it works."""
        self._killed: set[int] = set()

    def terms(self) -> dict[int, int]:
        """Of the oldest process that works as primary."""
        return next(filter(None, self._terms.values()), {})

    def spawn(
        self, name: str, env: Mapping[str, str], guarded: bool, exited: Callable[[int, str], None]
    ) -> int:
        member, process = self._member, self._fork(guarded, exited)
        primary = env["COORD_ROLE"] == "primary"
        terms = {int(env["COORD_SLOT"]): int(env["COORD_TERM"])} if primary else {}
        if name == PROGRAM:
            if self._terms:
                member.watcher.fail(f"{member.key}: the program was started a second time")
            self._terms[process.pid] = {}
            if member.rng.happens(0.3):
                worker = self._fork(guarded, exited).pid
                self._terms[worker], self.parents[worker] = {}, process.pid
            self._set_terms(terms)
        else:
            delay_s = HOOK_MAX_S * member.time_scale * member.rng.fraction() ** 3
            if name == DEMOTE:
                delay_s += member.stop_ms / 1000
            else:
                self._promote_late_if_killed(process, terms)
                if self.next_promotion_hangs:
                    self.next_promotion_hangs = False
                    return process.pid
            process.call_later(delay_s, self._complete_hook, process, terms)
        return process.pid

    def signal(self, pid: int, number: int) -> None:
        process, member = self.children.get(pid), self._member
        if process is None or pid in self._killed:
            return
        if number == signal.SIGKILL:
            self._killed.add(pid)
            process.call_later(KILL_MAX_S * member.rng.fraction(), process.kill)
        elif number == signal.SIGTERM and not self.ignores_sigterm:
            process.call_later(member.stop_ms / 1000, process.kill)

    def crash(self) -> bool:
        """Ends the program's first process. False if there is none."""
        for pid in self._terms:
            self.children[pid].kill()
            return True
        return False

    def kill_all(self) -> None:
        for process in list(self.children.values()):
            process.kill()

    def _fork(self, guarded: bool, exited: Callable[[int, str], None]) -> SimLoop:
        process = self._member.kernel.fork()
        pid = process.pid
        self.children[pid] = process
        if guarded:
            self.guarded[pid] = None

        def on_exit() -> None:
            for table in (self.children, self.guarded, self.parents, self._terms):
                table.pop(pid, None)
            exited(pid, "killed by SIGKILL" if pid in self._killed else "exit code 0")
            self._killed.discard(pid)

        process.on_exit.append(on_exit)
        return process

    def _promote_late_if_killed(self, hook: SimLoop, terms: dict[int, int]) -> None:
        receiver = next(iter(self._terms), 0)

        def on_exit() -> None:
            if hook.pid in self._killed and (program := self.children.get(receiver)):
                delay_s = LATE_PROMOTION_S * self._member.time_scale
                program.call_later(delay_s, self._set_terms, terms)

        hook.on_exit.insert(0, on_exit)  # While `_killed` still has it.

    def _complete_hook(self, hook: SimLoop, terms: dict[int, int]) -> None:
        if hook.pid not in self._killed:
            self._set_terms(terms)
            hook.kill()

    def _set_terms(self, terms: dict[int, int]) -> None:
        self.changes += 1
        self._terms = dict.fromkeys(self._terms, terms)
        self._on_role_change()
