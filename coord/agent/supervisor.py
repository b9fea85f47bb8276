"""The supervisor: when a program runs, in which role, and when it must be dead.

A pure machine. Whoever drives it passes the time (`now`, in ms on the member's clock), tells it
what happened, and carries out the actions that it returns, in their order.

The rules:

1. Nothing works under a tenure before a fuse is set, and the fuse burns down BEFORE the lease
   ends: by then every process is dead, whether this machine still runs or not. Each acknowledged
   heartbeat moves it; it is taken away only when nothing works under the tenure any more.
2. So that the end is no surprise, the program is told to stop a grace earlier. The grace is part of
   the lease, at most a quarter of it: one lost heartbeat stops nobody.
3. What cannot be told that it is no longer primary is ended. Without an `on_demote`, or if that
   fails, the program is stopped, and started again as a standby where it runs always.
4. A program that ends by itself, or fails its checks, is started again: at once the first time,
   then later each time. The role stays meanwhile: this is quicker than any failover. Beyond the
   budget the role is given away at once, not when the lease ends. Waiting for the coordinator, and
   restarts that the role asks for, are not counted.
5. The slot moves only after all that worked under it has ended.

Each step compares what should be with what is, and does the one thing that comes next: there are no
paths to follow, so none can be lost.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from enum import Enum
from typing import Any, Self

from coord.agent.actions import (
    Action,
    ChangeRole,
    Grant,
    Interrupt,
    Log,
    Report,
    RoleChange,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
)

MARGIN_PART = 10
"""The fuse burns down a tenth of the lease before its end (at least MARGIN_MS): killing takes
milliseconds, but a large program's memory, or a busy machine, may take longer."""
MARGIN_MS = 50
FIRST_DELAY_MS = 100
"""Before the second restart in a row; doubles with each further one."""
RESTART_DELAY_MAX_MS = 30_000
RETRY_MS = 500
"""Before a step is repeated whose failure was not the program's fault."""
UNFIT_MS = 1000
"""A member that gave its role away is not fit before this time, doubled like the delay."""


class Phase(Enum):
    DOWN = "down"
    STARTING = "starting"
    READY = "ready"
    STOPPING = "stopping"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckRule:
    rise: int = 1
    fall: int = 3
    host: bool = False
    """It is about the machine, not the program: it counts whether the program runs or not, and
    gives the role away when it fails, for a new process would mend nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """How a program is kept. Times in ms."""

    always: bool = True
    """It runs on standbys, too."""
    role_changes: frozenset[RoleChange] = frozenset()
    """What the role wants to be told."""
    role_specific_start: bool = False
    """What is done before a start differs between primary and standby, and may take long: a change
    of the role calls it off, and a program that was primary is started anew as a standby."""
    checks: Mapping[str, CheckRule] = field(default_factory=dict)
    stop_timeout_ms: int = 5000
    start_timeout_ms: int = 30_000
    restarts: int = 3
    within_ms: int = 60_000


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisorHandoff:
    """Where a program was when its agent ended."""

    working: Grant | None
    began: bool
    """Its process had been started."""
    ready: bool
    serving: bool
    undemoted: bool
    followed: str | None
    failures: int

    def told(self) -> dict[str, Any]:
        """For JSON."""
        return asdict(self)

    @classmethod
    def of(cls, told: dict[str, Any]) -> Self:
        """From what `told` gave."""
        working = told["working"]
        return cls(**(told | {"working": Grant(*working) if working else None}))


@dataclass(slots=True)
class _Health:
    """How a check went lately."""

    passed: int = 0
    failed: int = 0
    good: bool = False
    bad: bool = False
    """Neither, until there were enough of one kind."""


class Supervisor:
    """Rules 1-5 for one program. Every method returns the actions to carry out now."""

    def __init__(self, rules: Rules) -> None:
        self.rules = rules
        self.phase = Phase.DOWN
        self.working: Grant | None = None
        """What anything may be working under: set before it begins, cleared after it has ended."""
        self.change: RoleChange | None = None
        """What the role is being told."""
        self.trouble = ""
        """Why the member is not fit."""
        self._given: Grant | None = None
        self._until_ms = 0
        self._lease_ms = 0
        self._primary = ""
        self._joined = False
        self._offline = False
        """The program may run as a standby although the member has not joined."""
        self._winding_up = False
        """The end of `working` has begun. It is completed even if the lease is renewed."""
        self._leaving = False
        self._returning: Grant | None = None
        """The coordinator waits for the end of the work."""
        self._serving = False
        """The role has been told that it is primary, as far as it wants to know."""
        self._followed: str | None = None
        self._interrupted = False
        self._undemoted = False
        """on_demote is due before the tenure ends."""
        self._there = False
        self._prepared: Grant | None = None
        """What the program was, or is being, started under."""
        self._begun_ms = 0
        self._progressed_ms = 0
        self._retry_ms = 0
        self._failures = 0
        """In a row, with less than `within_ms` between them."""
        self._resume_ms = 0
        self._health = {name: _Health() for name in rules.checks}

    @property
    def role(self) -> str:
        """ "primary": serving; "standby": ready to; "none"."""
        if self.working is not None and self._serving:
            return "primary"
        fit = self._joined and not self.trouble and not self._leaving
        return "standby" if fit and (self.phase == Phase.READY or not self.rules.always) else "none"

    def serves(self, now: int) -> bool:
        """Whether clients should be sent to the program as primary at this instant."""
        current = self._wanted(now) == self.working and not self._winding_up
        return self.role == "primary" and current

    def wake_at(self, now: int) -> int | None:
        """When to call `tick` if nothing happens before."""
        times = [
            self._stop_deadline_ms(),
            self._resume_ms,
            self._retry_ms,
            self._start_deadline_ms(),
        ]
        if self.trouble:
            times.append(self._begun_ms + UNFIT_MS)
        return min((at_ms for at_ms in times if at_ms > now), default=None)

    # From one agent to the next.

    def handoff(self) -> SupervisorHandoff | None:
        """None while something is being ended, or wrong: then nobody should go on from here."""
        ending = self.phase == Phase.STOPPING or self._winding_up or self._leaving
        # One that has just resumed does not know yet what the member owns; the next may find out.
        changing = self._joined and self.working != self._given
        if ending or changing or self.trouble or self._returning:
            return None
        return SupervisorHandoff(
            working=self.working,
            began=self._there and self.phase != Phase.DOWN,
            ready=self.phase == Phase.READY,
            serving=self._serving,
            undemoted=self._undemoted,
            followed=None if self.change == RoleChange.STANDBY else self._followed,
            failures=self._failures,
        )

    def resume(self, now: int, handoff: SupervisorHandoff, *, left_ms: int, lease_ms: int) -> None:
        """Begins where another agent's supervisor was. What follows from it waits until it is known
        what the member still owns: `promoted`, then `joined`."""
        self._until_ms, self._lease_ms = now + left_ms, lease_ms
        self.working = self._prepared = handoff.working
        self._undemoted, self._failures = handoff.undemoted, handoff.failures
        if handoff.began:
            self.phase = Phase.READY if handoff.ready else Phase.STARTING
            self._serving, self._followed = handoff.serving, handoff.followed
            self._there, self._begun_ms = True, now

    # What happened.

    def tick(self, now: int) -> list[Action]:
        return self._settle(now)

    def joined(self, now: int) -> list[Action]:
        """The member has a session: no other process is this member."""
        self._joined = True
        return self._settle(now)

    def join_failed(self, now: int, *, refused: bool) -> list[Action]:
        """For a program that is safe to run as a standby while no coordinator answers. `refused`:
        one has answered, and another process may be this member."""
        self._offline = not refused
        actions = self._stop("the member may not join its group") if refused else []
        return actions + self._settle(now)

    def promoted(self, now: int, grant: Grant) -> list[Action]:
        self._given = grant
        self._retry_ms = 0
        return self._settle(now)

    def demoted(self, now: int, grant: Grant) -> list[Action]:
        """The coordinator wants the slot back, or has taken it. `Stopped` is the answer."""
        if self._given == grant:
            self._given = None
        self._returning = grant
        return self._settle(now)

    def renewed(self, now: int, *, left_ms: int, lease_ms: int) -> list[Action]:
        """How long the lease still runs."""
        self._until_ms, self._lease_ms = now + left_ms, lease_ms
        fuse: list[Action] = [SetKillDeadline(self._kill_deadline_ms())] if self.working else []
        return fuse + self._settle(now)

    def follow(self, now: int, primary: str) -> list[Action]:
        """Another member is primary, as far as is known; empty: none."""
        self._primary = primary
        return self._settle(now)

    def started(self, now: int) -> list[Action]:
        """The program's process is there: from now on it shall become ready."""
        self._begun_ms = now
        self._there = True
        if self.phase == Phase.STARTING and not self._awaited():
            self.phase = Phase.READY
        return self._settle(now)

    def progressed(self, now: int) -> list[Action]:
        """The program is not ready, but its recovery advances: the start timeout begins again."""
        self._progressed_ms = now
        return self._settle(now)

    def restart(self, now: int, why: str) -> list[Action]:
        """The role wants the program started again."""
        actions = self._stop(why)
        if actions:
            self._retry_ms = self._begun_ms + RETRY_MS if self._there else now + RETRY_MS
        return actions + self._settle(now)

    def exited(self, now: int, result: str, *, retry: bool = False) -> list[Action]:
        """The program and all its processes are gone. `retry`: it could not be started, through no
        fault of its own."""
        asked = self.phase == Phase.STOPPING or self._wanted(now) != self.working
        asked = asked or self._winding_up
        if retry and not asked:
            self._retry_ms = now + RETRY_MS
        self.phase, self._serving, self._followed = Phase.DOWN, False, None
        actions = [] if asked or retry else self._failed(now, f"the program ended: {result}")
        return actions + self._settle(now)

    def checked(self, now: int, name: str, good: bool, detail: str = "") -> list[Action]:
        """A check's outcome."""
        rule, health = self.rules.checks[name], self._health[name]
        if not rule.host and self.phase not in (Phase.STARTING, Phase.READY):
            return []
        health.passed = health.passed + 1 if good else 0
        health.failed = 0 if good else health.failed + 1
        actions: list[Action] = []
        if health.passed >= rule.rise:
            health.good, health.bad = True, False
            if self.phase == Phase.STARTING and not self._awaited():
                self.phase = Phase.READY
        elif health.failed >= rule.fall and not health.bad:
            why = f"check '{name}' failed {rule.fall} times: {detail}"
            if rule.host:
                health.good, health.bad = False, True
                actions = self._give_away(why)
            elif self.phase == Phase.READY:
                actions = [*self._failed(now, why), *self._stop(why)]
        return actions + self._settle(now)

    def told(self, now: int, good: bool, detail: str = "", *, retry: bool = False) -> list[Action]:
        """The role was told its turn, or that failed. `retry`: through no fault of the program."""
        change, self.change = self.change, None
        interrupted, self._interrupted = self._interrupted, False
        if change is None or interrupted:
            return self._settle(now)
        actions: list[Action] = []
        match change:
            case RoleChange.PROMOTE | RoleChange.STANDBY if retry:
                self._retry_ms = now + RETRY_MS
                self._followed = None
            case RoleChange.PROMOTE if good:
                self._serving = True
            case RoleChange.PROMOTE if self.phase == Phase.READY:
                delay_ms = UNFIT_MS << min(self._count(now) - 1, 16)
                self._resume_ms = now + min(delay_ms, RESTART_DELAY_MAX_MS)
                actions = self._give_away(f"on_promote failed: {detail}")
            case RoleChange.DEMOTE if not good:
                actions = [Log(f"on_demote failed, the program is ended: {detail}", bad=True)]
                actions += self._stop("on_demote failed")
            case RoleChange.STANDBY if not good:
                actions = [Log(f"on_standby failed: {detail}", bad=True)]
        return actions + self._settle(now)

    def leave(self, now: int) -> list[Action]:
        """Ends the program. Final."""
        self._leaving = True
        return self._settle(now)

    # What follows from it.

    def _awaited(self) -> list[str]:
        """Checks of the program that have not passed since it was started."""
        checks = self.rules.checks.items()
        return [name for name, rule in checks if not rule.host and not self._health[name].good]

    def _start_deadline_ms(self) -> int:
        return max(self._begun_ms, self._progressed_ms) + self.rules.start_timeout_ms

    def _wanted(self, now: int) -> Grant | None:
        """The tenure to work under at this instant."""
        safe = not self._leaving and now < self._stop_deadline_ms()
        return self._given if safe else None

    @property
    def margin_ms(self) -> int:
        """From the fuse's end to the lease's."""
        return max(MARGIN_MS, self._lease_ms // MARGIN_PART)

    @property
    def grace_ms(self) -> int:
        """From when the program is told to stop to the fuse's end."""
        most_ms = self._lease_ms // 4 - self.margin_ms
        return max(0, min(self.rules.stop_timeout_ms, most_ms))

    def _kill_deadline_ms(self) -> int:
        """Rule 1."""
        return self._until_ms - self.margin_ms

    def _stop_deadline_ms(self) -> int:
        """Rule 2."""
        return self._kill_deadline_ms() - self.grace_ms

    def _settle(self, now: int) -> list[Action]:
        actions: list[Action] = []
        timeout_ms = self.rules.start_timeout_ms
        late = self._there and now >= self._start_deadline_ms()
        if self.phase == Phase.STARTING and late:
            missing = ", ".join(self._awaited())
            why = f"the program was not ready within {timeout_ms} ms (checks: {missing})"
            actions += [*self._failed(now, why), *self._stop(why)]
        # Each step does one thing; more of them than there are things would be a defect.
        for _ in range(16):
            step = self._next(now)
            if not step:
                break
            actions += step
        return actions

    def _next(self, now: int) -> list[Action]:
        """The one thing that comes next; nothing: all is as it should be, or under way."""
        wanted = self._wanted(now)
        if self.change is not None:
            outdated = self.change == RoleChange.PROMOTE and (
                wanted != self.working or self.phase != Phase.READY
            )
            outdated |= self.change == RoleChange.STANDBY and (
                self._leaving or wanted is not None or self.phase != Phase.READY
            )
            if outdated and not self._interrupted:
                self._interrupted = True
                return [Interrupt()]
            return []
        if self.phase == Phase.STOPPING:
            return []
        if self.working is not None and (self.working != wanted or self._winding_up):
            return self._wind_up()
        if self._returning is not None:  # What worked under it has been wound up by the step above.
            self._returning = None
            return [Stopped()]
        if wanted is not None and self.working is None:
            self.working = wanted
            self._serving = False
            self._undemoted = RoleChange.DEMOTE in self.rules.role_changes
            return [SetKillDeadline(self._kill_deadline_ms())]
        if self._leaving and self.phase != Phase.DOWN:
            return self._stop("the agent is stopping")
        return self._bring_up(now)

    def _wind_up(self) -> list[Action]:
        """Ends what works under a tenure that is over (rules 3 and 5)."""
        self._winding_up = True
        if self._undemoted:
            self._undemoted = False
            self.change = RoleChange.DEMOTE
            return [ChangeRole(RoleChange.DEMOTE, self.working)]
        heard = RoleChange.DEMOTE in self.rules.role_changes and self.phase == Phase.READY
        heard = heard and not self.rules.role_specific_start
        if self.phase != Phase.DOWN and not (self.rules.always and heard):
            return self._stop("it is no longer primary")
        self.working = None
        self._winding_up = False
        self._serving = False
        self._followed = None
        return [SetKillDeadline(None)]

    def _bring_up(self, now: int) -> list[Action]:
        """Starts the program, and tells it its role."""
        outdated = self.phase == Phase.STARTING and self._prepared != self.working
        if outdated and not self._there and self.rules.role_specific_start:
            return self._stop("its role has changed")
        allowed = self._joined or (self._offline and self.working is None)
        if now < max(self._resume_ms, self._retry_ms) or self._leaving or not allowed:
            return []
        if self.phase == Phase.DOWN and (self.rules.always or self.working):
            self.phase = Phase.STARTING
            self._there = False
            self._prepared = self.working
            for name, rule in self.rules.checks.items():
                if not rule.host:
                    self._health[name] = _Health()
            return [Start(self.working)]
        if self.trouble and self._recovered(now):
            self.trouble = ""
            return [Report(True)]
        if self.phase != Phase.READY or not self._joined:
            return []
        if self.working is not None and not self._serving:
            if RoleChange.PROMOTE in self.rules.role_changes:
                self.change = RoleChange.PROMOTE
                return [ChangeRole(RoleChange.PROMOTE, self.working)]
            self._serving = True
        news = self._followed is None or (self._primary and self._primary != self._followed)
        if self.working is None and news:
            self._followed = self._primary
            if RoleChange.STANDBY in self.rules.role_changes:
                self.change = RoleChange.STANDBY
                return [ChangeRole(RoleChange.STANDBY, None)]
        return []

    def _recovered(self, now: int) -> bool:
        """Whether it is worth being given a slot again. A program that always runs shows it."""
        if any(one.bad for one in self._health.values()):
            return False
        steady = self.phase == Phase.READY and now >= self._begun_ms + UNFIT_MS
        return steady or not self.rules.always

    def _stop(self, why: str) -> list[Action]:
        if self.phase in (Phase.DOWN, Phase.STOPPING):
            return []
        self.phase = Phase.STOPPING
        self._serving = False
        return [Stop(why)]

    def _failed(self, now: int, why: str) -> list[Action]:
        """Rule 4: again in place, or not here any more."""
        beyond = self._count(now) - self.rules.restarts
        if beyond <= 0:
            delay_ms = 0 if self._failures == 1 else FIRST_DELAY_MS << min(self._failures - 2, 16)
            self._resume_ms = now + min(delay_ms, RESTART_DELAY_MAX_MS)
            which = f"restart {self._failures} of {self.rules.restarts}"
            return [Log(f"{why}; {which}", bad=True)]
        self._resume_ms = now + min(UNFIT_MS << min(beyond - 1, 16), RESTART_DELAY_MAX_MS)
        return self._give_away(f"{why}; {self.rules.restarts} restarts in place are used up")

    def _count(self, now: int) -> int:
        """One more failure; the first one, if all went well for long enough."""
        if now - self._resume_ms >= self.rules.within_ms:
            self._failures = 0
        self._failures += 1
        return self._failures

    def _give_away(self, why: str) -> list[Action]:
        self.trouble = why
        actions: list[Action] = [Log(why, bad=True), Report(False, why)]
        if self._given is not None:
            actions.append(StepDown(self._given.slot))
        return actions
