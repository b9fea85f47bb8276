"""The supervisor: decides when a program runs, in which role, and by when it must be dead.

A pure state machine. The caller passes the time (`now`, in ms on the member's clock) with each
event, and executes the returned actions in order.

The rules:

1. No process works under a grant before a kill deadline is set, and that deadline is BEFORE the
   lease expires. By then every process is dead, even if the agent no longer runs. Each acknowledged
   heartbeat extends the deadline, unless it has passed and the grant has ended. It is cleared only
   when no process works under the grant.
2. The program is asked to stop one grace period before the kill deadline. The grace period is part
   of the lease, at most a quarter of it, so one lost heartbeat stops nothing. If a pause or a stall
   has taken the agent into that period, it first waits briefly for a renewal.
3. A program that cannot be demoted is stopped. That is the case without `on_demote`, or if it
   fails. It is also stopped, after `on_demote`, if the outcome of a promotion is unknown, because
   that may yet take effect. With `run = "always"`, the program then restarts as a standby.
4. A program that exits or fails its checks is restarted: at once the first time, then with growing
   delays. The member keeps its role meanwhile, because a restart is faster than any failover. When
   the restart budget is used up, it steps down at once instead of letting the lease expire. Waiting
   for the coordinator, and restarts that the driver or an operator requests, do not count. A
   program that is not ready after the start timeout is restarted too, but its member reports itself
   failed meanwhile. The coordinator then moves the slot if, and only if, another member can take
   it.
5. The slot moves only after every process that worked under it has stopped.
6. While the group is paused, a failed check or a missed start timeout is only reported.
7. Virtual IPs are added when the program is promoted, and removed after its work has stopped, so
   that it can finish its requests. If the lease is running out, they are removed at once.
8. If a program that runs only on the primary repeatedly fails to start, other members may have the
   same fault. So the member reports itself failed as for a late start, and goes on trying. If it
   loses the slot, it stays failed for a while, unless the slot has no owner.
9. A hung database is killed and restarted. That does not count as a failure under rule 4, because
   stepping down could lose commits. If its driver knows that a move loses none, the member reports
   itself failed as for a late start.

After each event, `_reconcile` compares the desired state with the actual state and takes the next
step. There are no per-event sequences that an unexpected event could interrupt. `state.py` has the
states and their transitions.
"""

from collections.abc import Callable, Mapping
from enum import Enum

from coord.agent.supervisor.actions import (
    Action,
    AgentGrant,
    ChangeRole,
    Interrupt,
    ReportHealth,
    RoleChange,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
    UpdateAddresses,
    WriteLog,
)
from coord.agent.supervisor.checks import CheckResults, CheckVerdict
from coord.agent.supervisor.deadlines import Deadlines
from coord.agent.supervisor.failures import (
    UNHEALTHY_MS,
    ExitCause,
    FailedStarts,
    RestartBudget,
    is_failed_start,
)
from coord.agent.supervisor.settings import ADDRESS_CHECK, Rules
from coord.agent.supervisor.state import (
    AddressState,
    GroupView,
    JoinState,
    LaunchState,
    PendingChange,
    Phase,
    RunAttempt,
    Stage,
    SupervisorHandoff,
    Work,
)
from coord.core.pauses import Interruption
from coord.interfaces import MemberMs

RETRY_MS = 500
"""The delay before repeating a step whose failure was not the program's fault."""
OFFER_MS = 3000
"""How long the coordinator gets to move a hung database's slot, before the restart begins."""
RETURN_MS = 2000
"""How long a release waits for the restart of a program that was stopped only because its promotion
has failed. The next on_promote may compare its data with this program's, as that of Redis does. If
it failed whenever this program is down, the members would stop in turn, and none be promoted."""


class Hang(Enum):
    """A database does not answer. Says what to do if a check therefore fails (rule 9)."""

    KEEP_SLOT = "keep slot"
    OFFER_SLOT = "offer slot"


class Supervisor:
    """Applies the rules above to one program. Each event method returns the actions to execute."""

    def __init__(
        self, rules: Rules, last_interruption: Callable[[], Interruption | None] = lambda: None
    ) -> None:
        self.rules = rules
        self.deadlines = Deadlines(rules.stop_timeout_ms, last_interruption)
        self.checks = CheckResults(rules.checks)

        # What the coordinator has said.
        self._admission = JoinState.WAITING
        self._granted: AgentGrant | None = None
        """The coordinator's current grant to this member. `_work` follows it, with a delay."""
        self._revoked: AgentGrant | None = None
        """The grant for which the coordinator awaits `Stopped`."""
        self._group = GroupView()
        self.paused = False
        """An operator has paused the group (rule 6)."""

        # What the agent has asked for. Each can change in any state.
        self._leaving = False
        """The agent is stopping, so no grant is taken up and nothing is started. This is final."""
        self.stop_with_grant = False
        """When the grant ends, the program is stopped even if it could be demoted. A rolling
        restart sets this while it is this member's turn."""
        self.start_timeout_ms = rules.start_timeout_ms
        """How long the program may take to become ready (rule 4). If this is the default, the agent
        replaces it once it knows the cluster's timing."""

        # What happens on this host.
        self._attempt: RunAttempt | None = None
        """None exactly while the program is down."""
        self._work: Work | None = None
        """While this is None, nothing works under a grant, and no kill deadline is set."""
        self._change: PendingChange | None = None
        """Only a change to standby can be in progress without `_work`."""
        self._started_ms = MemberMs(0)
        """When the latest process of the program was started or taken over."""
        self._progressed_ms = MemberMs(0)
        """When a database's recovery last advanced. The start timeout runs from the later of this
        and `_started_ms`."""

        # Past failures, and the delays that they cause.
        self._budget = RestartBudget(rules)
        self._retry_at_ms = MemberMs(0)
        """Like the budget's delay, for a retry that counts as no failure. A new grant clears it."""
        self._return_by_ms = MemberMs(0)
        """Until when the program starts despite these delays, and `Stopped` waits for it. See
        RETURN_MS."""
        self._failed_starts = FailedStarts()
        """Consecutive failed starts (rule 8). Reset once the program has shown that it can start,
        or fails in another way."""
        self._backoff_until_ms = MemberMs(0)
        """Until then, a member that has lost its slot after failed starts stays failed (rule 8)."""
        self._unready_since_ms: MemberMs | None = None
        """The first start since the program was last ready. The start timeout also runs from here,
        or a program that keeps exiting early would never reach it. `_note_late` has the exceptions,
        such as databases."""

        # The reasons that are reported. Each is empty unless it applies, and several can apply.
        self.problem = ""
        """Why the member is unhealthy. Set when it steps down or backs off, until `_recovered`."""
        self._offer_reason = ""
        """Why the member reports itself failed but keeps its slot unless another can take it: a
        late start (rule 4) or a hang (rule 9). Cleared when the program is ready or not needed."""
        self._restart_reason = ""
        """Why the program is being restarted. Cleared when it is ready or not needed."""
        self._reported_failure = ""
        """What `_report_failure` last reported, so that it reports only changes."""

    @property
    def phase(self) -> Phase:
        return self._attempt.phase if self._attempt else Phase.DOWN

    @property
    def active_grant(self) -> AgentGrant | None:
        """The grant that processes may be working under. Set before they start, and cleared after
        they have stopped."""
        return self._work.grant if self._work else None

    @property
    def change(self) -> RoleChange | None:
        """The role change in progress."""
        return self._change.kind if self._change else None

    @property
    def holding(self) -> AgentGrant | None:
        """The grant under which the virtual IPs belong on this host."""
        return self._work.grant if self._work and self._work.wants_addresses else None

    @property
    def unknown_promotion(self) -> bool:
        return self._attempt is not None and self._attempt.unknown_promotion

    @property
    def _joined(self) -> bool:
        return self._admission == JoinState.JOINED

    @property
    def _promoted(self) -> bool:
        return self._work is not None and self._work.promoted

    @property
    def _releasing(self) -> bool:
        return self._work is not None and self._work.releasing

    @property
    def _launch(self) -> LaunchState | None:
        return self._attempt.launch if self._attempt else None

    @property
    def role(self) -> str:
        """One of "primary" (serving), "standby" (ready for promotion) and "none"."""
        if self._promoted:
            return "primary"
        healthy = self._joined and not (self.problem or self.tolerated or self._leaving)
        return (
            "standby"
            if healthy and (self.phase == Phase.READY or not self.rules.always)
            else "none"
        )

    def serves(self, now: MemberMs) -> bool:
        """Whether clients should be sent to the program as primary at this instant."""
        current = self._desired_grant(now) == self.active_grant and not self._releasing
        return (
            self.role == "primary" and current and not (self.tolerated or self._missing_address())
        )

    @property
    def not_serving(self) -> str:
        """Why the program does not serve under its grant; empty if it does, or has no grant."""
        grant = self._granted or self.active_grant
        if grant is None:
            return ""
        if reason := self.problem or self.not_ready:
            return reason
        if self._releasing or self._leaving or self.phase == Phase.STOPPING:
            return "the program is stopping"
        if self.phase != Phase.READY:
            return "the program is starting"
        if self._doubts_checks() and not self._promoted and self.change is None:
            return f"restarting: {self._failed_starts.reason}"
        if grant != self.active_grant or not self._promoted:
            return "the program is being promoted"
        return self._missing_address()

    @property
    def not_ready(self) -> str:
        """What has gone wrong with a program that is not ready, in either role; empty if nothing
        has."""
        if fault := self.tolerated:
            return fault
        if self._work and self._work.address_fault:
            return self._work.address_fault
        causes = self.checks.pending_causes() if self.phase == Phase.STARTING else ""
        if reason := self._restart_reason:
            return f"restarting: {reason}" + ("" if reason.endswith(causes) else f"; {causes}")
        return f"the program is starting: {causes}" if causes else ""

    @property
    def keeps_grant(self) -> bool:
        """Whether there is an active grant that is not being released."""
        return self.active_grant is not None and not self._releasing

    @property
    def tolerated(self) -> str:
        """The failures that had no consequence because of a pause; empty if there are none."""
        overdue = [self._describe_late_start()] if self._launch == LaunchState.OVERDUE else []
        return "; ".join([*self.checks.tolerated().values(), *overdue])

    @property
    def failure(self) -> str:
        """Why the member reports itself failed; empty if it does not."""
        return self.problem or self._reported_failure

    def is_steady(self, now: MemberMs) -> bool:
        """Whether the program is ready, and has run for long enough to count as started."""
        return self.phase == Phase.READY and now >= self._started_ms + self._failed_starts.steady_ms

    def may_fail_to_start(self, now: MemberMs) -> bool:
        """Whether `exited` should be given a cause. A database's driver explains its own faults."""
        running = (
            self.phase in (Phase.STARTING, Phase.READY) and self._launch != LaunchState.INHERITED
        )
        return running and now < self._start_deadline_ms() and not self.rules.has_data

    def holds(self, now: MemberMs, grant: AgentGrant) -> bool:
        """Whether a virtual IP may be added under the grant at this instant."""
        return self.holding == grant and now < self.deadlines.stop_at_ms()

    def wake_at(self, now: MemberMs) -> MemberMs | None:
        """When to call `tick` if nothing happens before."""
        times = [
            self.deadlines.stop_at_ms(),
            self._budget.restart_at_ms,
            self._retry_at_ms,
            self._return_by_ms,
            self._start_deadline_ms(),
        ]
        if self.problem or self._doubts_checks():
            times += [self._started_ms + self._failed_starts.steady_ms, self._backoff_until_ms]
        return min((at_ms for at_ms in times if at_ms > now), default=None)

    # ---- handoff between agents ----

    def handoff(self) -> SupervisorHandoff | None:
        """None while the member is stopping, changing its grant or unhealthy: no agent may take
        over then."""
        ending = self.phase == Phase.STOPPING or self._releasing or self._leaving
        # Right after `resume`, the current grant is still unknown. The next agent can learn it just
        # as well, so that is not a change.
        changing = self._joined and self.active_grant != self._granted
        if ending or changing or self.problem or self._revoked:
            return None
        attempt = self._attempt
        return SupervisorHandoff(
            working=self.active_grant,
            began=attempt is not None and attempt.spawned,
            ready=self.phase == Phase.READY,
            serving=self._promoted,
            undemoted=self._work is not None and RoleChange.DEMOTE in self.rules.role_changes,
            followed=attempt.followed if attempt and self.change != RoleChange.STANDBY else None,
            failures=self._budget.failures,
        )

    def resume(
        self,
        now: MemberMs,
        handoff: SupervisorHandoff,
        *,
        left_ms: int,
        lease_ms: int,
        pause: Mapping[str, str] | None = None,
        unknown_promotion: bool = False,
    ) -> None:
        """Restores a previous agent's state. No action follows until the caller has passed on what
        the member still owns: `promoted`, if it applies, and then `joined`.

        `pause` is the previous `CheckResults.tolerated` if the group was paused.
        """
        self.deadlines.until_ms, self.deadlines.lease_ms = now + left_ms, lease_ms
        self._budget.failures = handoff.failures
        self.paused = pause is not None
        if handoff.working:
            # `handoff.undemoted` is not used: the reload may have added or removed the hook.
            stage = Stage.SERVING if handoff.began and handoff.serving else Stage.PENDING
            work = self._work = Work(handoff.working, self.deadlines.kill_at_ms(), stage)
            if ADDRESS_CHECK in self.rules.checks:
                work.set_addresses(AddressState.PRESENT if work.promoted else AddressState.REMOVING)
        if handoff.began:
            attempt = self._attempt = RunAttempt(handoff.working, followed=handoff.followed)
            # An agent saves this state before it begins a promotion.
            promoting = handoff.working is not None and handoff.ready and not handoff.serving
            attempt.unknown_promotion = unknown_promotion or promoting
            self._started_ms = now
            if handoff.ready:
                attempt.phase, attempt.launch = Phase.READY, LaunchState.INHERITED
            else:
                attempt.launch, self._unready_since_ms = LaunchState.SPAWNED, now
        self.checks.resume(pause or {}, ready=handoff.ready)

    # ---- events ----

    def tick(self, now: MemberMs) -> list[Action]:
        return self._reconcile(now)

    def joined(self, now: MemberMs) -> list[Action]:
        """The member has a session, so no other process has its id."""
        self._admission = JoinState.JOINED
        return self._reconcile(now)

    def join_failed(self, now: MemberMs, *, refused: bool) -> list[Action]:
        """Only for a program that is safe to run as a standby while no coordinator answers.

        `refused`: a coordinator has answered, and another process may have this member's id.
        """
        if not self._joined:
            self._admission = JoinState.WAITING if refused else JoinState.OFFLINE
        actions = self._stop("the member may not join its group") if refused else []
        return actions + self._reconcile(now)

    def promoted(self, now: MemberMs, grant: AgentGrant) -> list[Action]:
        self._granted = grant
        self._retry_at_ms = MemberMs(0)
        return self._reconcile(now)

    def demoted(self, now: MemberMs, grant: AgentGrant) -> list[Action]:
        """The coordinator is revoking the grant, or has revoked it. `Stopped` acknowledges that."""
        if self._granted == grant:
            self._granted = None
        self._revoked = grant
        return self._reconcile(now)

    def renewed(
        self,
        now: MemberMs,
        *,
        left_ms: int,
        lease_ms: int,
        term_of: Callable[[int], int | None] | None = None,
    ) -> list[Action]:
        """The lease has `left_ms` left. `term_of` returns the member's current term for a slot: a
        late acknowledgement renews the session but not a lost term, and comes before `demoted`."""
        if term_of and self._granted and term_of(self._granted.slot) != self._granted.term:
            self._granted = None
        self.deadlines.until_ms, self.deadlines.lease_ms = now + left_ms, lease_ms
        work = self._work
        if work is None:
            return self._reconcile(now)
        if self._granted == work.grant or now < work.kill_at_ms:
            work.kill_at_ms = self.deadlines.kill_at_ms()
        return [SetKillDeadline(work.kill_at_ms), *self._reconcile(now)]

    def follow(
        self, now: MemberMs, primary: str, term: int = 0, any_vacant: bool = False
    ) -> list[Action]:
        """`primary` is the other member that owns slot 0; empty if there is none."""
        if term and self._group.term not in (0, term):
            self._forget_followed()  # Even the same member may have another address by now.
        self._group = GroupView(primary, term or self._group.term, any_vacant or not primary)
        return self._reconcile(now)

    def set_paused(self, now: MemberMs, paused: bool) -> list[Action]:
        """After a pause, it takes one more failure of a check to have consequences: its last result
        may be from before the end of the maintenance."""
        self.paused = paused
        return self._reconcile(now)

    def started(self, now: MemberMs) -> list[Action]:
        """The program's process is running. The start timeout begins."""
        self._started_ms = now
        if self._attempt and not self._attempt.spawned:
            self._attempt.launch = LaunchState.SPAWNED
        if self._unready_since_ms is None:
            self._unready_since_ms = now
        self._note_ready()
        return self._reconcile(now)

    def progressed(self, now: MemberMs) -> list[Action]:
        """The program is not ready, but its recovery advances: the start timeout begins again."""
        self._progressed_ms = now
        return self._reconcile(now)

    def restart(self, now: MemberMs, reason: str) -> list[Action]:
        """The driver requests a restart."""
        actions = self._stop(reason)
        if actions:
            self._restart_reason = reason
            since_ms = now if self._launch == LaunchState.PREPARING else self._started_ms
            self._retry_at_ms = since_ms + RETRY_MS
        return actions + self._reconcile(now)

    def restart_on_request(self, now: MemberMs, reason: str) -> list[Action]:
        """An operator requests a restart. That also ends the delay after a failure."""
        self._budget.restart_at_ms = min(self._budget.restart_at_ms, now)
        self._backoff_until_ms = now
        return self.restart(now, reason)

    def exited(
        self, now: MemberMs, result: str, *, retry: bool = False, cause: ExitCause | None = None
    ) -> list[Action]:
        """All of the program's processes have exited. `retry`: it could not be started, through no
        fault of its own. `cause`: it has exited by itself, and `may_fail_to_start` was true."""
        ready, ran_ms = self.phase == Phase.READY, now - self._started_ms
        has_checks = any(not rule.host for rule in self.rules.checks.values())
        expected = self.phase == Phase.STOPPING or self._desired_grant(now) != self.active_grant
        expected = expected or self._releasing
        if retry and not expected:
            self._retry_at_ms = now + RETRY_MS
        returns = self._attempt is not None and self._attempt.returns_at_once
        self._attempt, self._return_by_ms = None, now + RETURN_MS if returns else now
        if self._work:
            self._work.lose_promotion()
        self.checks.on_exit()
        reason = f"the program ended: {result}"
        if expected or retry:
            actions = []
        elif cause and is_failed_start(cause, ran_ms, ready=ready, has_checks=has_checks):
            reason = f"{reason}; {cause.text}"
            actions = self._handle_failed_start(now, reason, ran_ms if ready else 0, cause.observed)
        else:
            actions = self._handle_failure(now, reason)
        return actions + self._reconcile(now)

    def checked(
        self, now: MemberMs, name: str, good: bool, detail: str = "", hang: Hang | None = None
    ) -> list[Action]:
        """A health check has finished."""
        rule = self.rules.checks[name]
        if not rule.host and self.phase not in (Phase.STARTING, Phase.READY):
            return []
        actions, health = self.checks.add_result(name, good, detail), self.checks.states[name]
        if health.passed >= rule.rise:
            self._note_ready()
        elif health.failed >= rule.fall and (rule.host or self.phase == Phase.READY):
            reason = f"check '{name}' failed {rule.fall} times: {detail}"
            actions = self._handle_failed_check(now, name, reason, hang)
        return actions + self._reconcile(now)

    def addresses_checked(
        self, now: MemberMs, grant: AgentGrant | None, fault: str
    ) -> list[Action]:
        """`fault` is why the virtual IPs are not on this host under `grant`, or without a grant,
        why they could not be. It is empty if all is well."""
        work = self._work
        if work and work.wants_addresses and grant == work.grant:
            work.set_addresses(AddressState.ADDING if fault else AddressState.PRESENT, fault)
        return self.checked(now, ADDRESS_CHECK, not fault, fault)

    def addresses_removed(self, now: MemberMs) -> list[Action]:
        """No virtual IP is on this host."""
        # If they are wanted again by now, they are about to be added.
        if self._work and self._work.addresses == AddressState.REMOVING:
            self._work.set_addresses(AddressState.ABSENT)
        return self._reconcile(now)

    def role_change_finished(
        self,
        now: MemberMs,
        good: bool,
        detail: str = "",
        *,
        retry: bool = False,
        unknown: bool = False,
    ) -> list[Action]:
        """The driver has finished a role change. `retry`: it failed through no fault of the
        program. `unknown`: it failed or was cancelled, but may still take effect."""
        if self.change == RoleChange.PROMOTE and self._attempt and unknown:
            self._attempt.unknown_promotion = True
        change, self._change = self._change, None
        if change is None or change.interrupted:
            return self._reconcile(now)
        actions: list[Action] = []
        match change.kind:
            case RoleChange.PROMOTE | RoleChange.STANDBY if retry:
                self._retry_at_ms = now + RETRY_MS
                self._forget_followed()
            case RoleChange.PROMOTE if good:
                assert self._work is not None  # No release begins during a role change.
                self._work.stage = Stage.SERVING
            case RoleChange.PROMOTE if self.phase == Phase.READY:
                self._budget.add_failed_promotion(now)
                actions = self._step_down(f"on_promote failed: {detail}")
            case RoleChange.DEMOTE if not good:
                actions = [
                    WriteLog(f"on_demote failed, stopping the program: {detail}", is_error=True)
                ]
                actions += self._stop("on_demote failed")
            case RoleChange.STANDBY if not good:
                actions = [WriteLog(f"on_standby failed: {detail}", is_error=True)]
        return actions + self._reconcile(now)

    def leave(self, now: MemberMs) -> list[Action]:
        """Stops the program permanently."""
        self._leaving = True
        return self._reconcile(now)

    # ---- reconciliation ----

    def _describe_late_start(self) -> str:
        timeout_ms, missing = self.start_timeout_ms, ", ".join(self.checks.pending())
        reason = f"the program was not ready within {timeout_ms} ms (checks: {missing})"
        return "; ".join(filter(None, (reason, self.checks.pending_causes())))

    def _missing_address(self) -> str:
        work = self._work
        if (
            ADDRESS_CHECK not in self.rules.checks
            or not work
            or work.addresses == AddressState.PRESENT
        ):
            return ""
        return work.address_fault or "the virtual IP is being added"

    def _forget_followed(self) -> None:
        """Makes on_standby due again."""
        if self._attempt:
            self._attempt.followed = None

    def _note_ready(self) -> None:
        attempt = self._attempt
        if attempt is None or not attempt.spawned:
            return  # A host check can pass before there is a process.
        if attempt.phase == Phase.STARTING and not self.checks.pending():
            attempt.phase, self._restart_reason = Phase.READY, ""
            if attempt.launch == LaunchState.OVERDUE:
                attempt.launch = LaunchState.SPAWNED
            self._unready_since_ms, self._offer_reason = None, ""

    def _start_deadline_ms(self) -> MemberMs:
        return max(self._started_ms, self._progressed_ms) + self.start_timeout_ms

    def _desired_grant(self, now: MemberMs) -> AgentGrant | None:
        """The grant that the program should work under now."""
        safe = not self._leaving and now < self.deadlines.stop_at_ms()
        return self._granted if safe else None

    def _reconcile(self, now: MemberMs) -> list[Action]:
        actions: list[Action] = []
        if self._attempt and self._attempt.spawned and now >= self._start_deadline_ms():
            actions += self._handle_start_deadline(now, self._attempt)
        # Each step makes one change. Needing more steps than this would be a bug.
        for _ in range(16):
            step = self._next_step(now)
            if not step:
                break
            actions += step
        return actions + self._report_failure()

    def _handle_start_deadline(self, now: MemberMs, attempt: RunAttempt) -> list[Action]:
        """For each event after the start timeout has passed (rules 4, 6 and 8)."""
        if attempt.phase == Phase.READY and self._failed_starts.count:
            self._failed_starts = FailedStarts()
        if attempt.phase != Phase.STARTING:
            return []
        reason = self._describe_late_start()
        if self.paused:
            if attempt.launch == LaunchState.OVERDUE:
                return []
            attempt.launch = LaunchState.OVERDUE
            return [_log_tolerated(reason)]
        if self.rules.always:
            return [*self._handle_failure(now, reason), *self._stop(reason)]
        return [*self._handle_failed_start(now, reason), *self._stop(reason)]

    def _report_failure(self) -> list[Action]:
        """Reports the failures for which the member does not step down.

        A tolerated one keeps a switchover from choosing a standby. A primary stays healthy, or it
        would lose the slot at the end of the pause without an attempt to restart.
        """
        tolerated = "" if self._granted or self.active_grant else self.tolerated
        failure = "" if self.problem else self._offer_reason or tolerated
        changed, self._reported_failure = failure != self._reported_failure, failure
        return [ReportHealth(not failure, failure)] if changed and not self.problem else []

    def _next_step(self, now: MemberMs) -> list[Action]:
        """The next step. Empty if the desired state is reached or a step is in progress."""
        desired, work, change = self._desired_grant(now), self._work, self._change
        if work and work.wants_addresses and now >= self.deadlines.stop_at_ms():
            return _update_addresses(work, AddressState.REMOVING)
        if work and not (self._joined or self._granted or self._revoked):
            return []  # After `resume`, a check has finished before the grant is known.
        if change:
            outdated = change.kind == RoleChange.PROMOTE and (
                desired != self.active_grant or self.phase != Phase.READY
            )
            promotion_due = desired is not None and not self.rules.awaits_standby
            outdated |= change.kind == RoleChange.STANDBY and (
                self._leaving or promotion_due or self.phase != Phase.READY
            )
            if outdated and not change.interrupted:
                change.interrupted = True
                return [Interrupt()]
            # on_standby may wait for a primary, which perhaps only this member can be.
            is_needed = change.kind == RoleChange.STANDBY and self._group.any_vacant
            return self._report_recovery(now) if is_needed and not self._leaving else []
        if self.phase == Phase.STOPPING:
            return []
        if work and (work.grant != desired or work.releasing):
            return self._release(now, work)
        if now < self._return_by_ms and self.phase != Phase.READY and not self._leaving:
            return [] if self._attempt else self._start()
        if self._revoked is not None:  # `_release` has stopped all work under it.
            self._revoked = None
            return [Stopped()]
        if desired is not None and work is None:
            self._work = Work(desired, self.deadlines.kill_at_ms())
            return [SetKillDeadline(self._work.kill_at_ms)]
        if self._leaving and self.phase != Phase.DOWN:
            return self._stop("the agent is stopping")
        return self._bring_up(now)

    def _release(self, now: MemberMs, work: Work) -> list[Action]:
        """Stops the work under a grant that has ended (rules 3 and 5)."""
        if not work.releasing:
            work.begin_release()
            if RoleChange.DEMOTE in self.rules.role_changes:
                return self._change_role(RoleChange.DEMOTE)
        demoted_in_place = (
            RoleChange.DEMOTE in self.rules.role_changes and self.phase == Phase.READY
        )
        demoted_in_place = demoted_in_place and not self.rules.role_specific_start
        keeps_running = self.rules.always and demoted_in_place and not self.stop_with_grant
        if self.phase != Phase.DOWN and not keeps_running:
            return self._stop("it is no longer primary")
        if self._attempt and self._attempt.unknown_promotion:
            self._attempt.returns_at_once = bool(self.problem)
            return self._stop("the outcome of on_promote is unknown, and it may still take effect")
        if work.addresses != AddressState.ABSENT:
            return _update_addresses(work, AddressState.REMOVING) if work.wants_addresses else []
        self._work = None
        self._forget_followed()
        if not self.rules.always:
            self._restart_reason = ""
            failure = self.problem or self._offer_reason
            self._unready_since_ms, self._offer_reason = None, ""
            if failure and self._failed_starts.repeated:
                self.problem = failure
                self._backoff_until_ms = now + self._failed_starts.next_backoff_ms()
                # It takes a moment until the next owner is known.
                self._budget.restart_at_ms = now + UNHEALTHY_MS
        return [SetKillDeadline(None)]

    def _bring_up(self, now: MemberMs) -> list[Action]:
        """Starts the program and applies its role."""
        attempt, work = self._attempt, self._work
        preparing = self.phase == Phase.STARTING and self._launch == LaunchState.PREPARING
        outdated = attempt is not None and attempt.prepared_for != self.active_grant
        if preparing and outdated and self.rules.role_specific_start:
            return self._stop("its role has changed")
        if attempt and work is None and self._joined and not self.rules.always:
            # It was taken over from an agent that ran it on standbys too.
            return self._stop('this is a standby, and [process] run is not "always"')
        allowed = self._joined or (self._admission == JoinState.OFFLINE and work is None)
        if now < max(self._budget.restart_at_ms, self._retry_at_ms) or self._leaving or not allowed:
            return []
        if attempt is None and (self.rules.always or work):
            return self._start()
        if report := self._report_recovery(now):
            return report
        if attempt is None or attempt.phase != Phase.READY or not self._joined:
            return []
        if self._doubts_checks() and not self.is_steady(now):
            return []
        return self._make_primary(work) if work else self._make_standby(attempt)

    def _start(self) -> list[Action]:
        self._attempt = RunAttempt(self.active_grant)
        self.checks.on_start(keep_logged=self._failed_starts.count > 0)
        return [Start(self.active_grant)]

    def _make_primary(self, work: Work) -> list[Action]:
        if work.stage == Stage.PENDING:
            if RoleChange.PROMOTE in self.rules.role_changes:
                return self._change_role(RoleChange.PROMOTE)
            work.stage = Stage.SERVING
        if ADDRESS_CHECK in self.rules.checks and not work.wants_addresses:
            return _update_addresses(work, AddressState.ADDING)
        return []

    def _make_standby(self, attempt: RunAttempt) -> list[Action]:
        primary = self._group.primary
        if attempt.followed is None or (primary and primary != attempt.followed):
            attempt.followed = primary
            if RoleChange.STANDBY in self.rules.role_changes:
                return self._change_role(RoleChange.STANDBY)
        return []

    def _change_role(self, kind: RoleChange) -> list[Action]:
        self._change = PendingChange(kind)
        return [ChangeRole(kind, self.active_grant)]

    def _doubts_checks(self) -> bool:
        """Whether the program gets its role only once it is steady. Until it exits again, another
        process on its port may answer its checks, and would get its hooks and callers."""
        starts = self._failed_starts
        return starts.repeated and (starts.observed or bool(self.problem))

    def _report_recovery(self, now: MemberMs) -> list[Action]:
        if not (self.problem and now >= self._budget.restart_at_ms and self._recovered(now)):
            return []
        self.problem, self._backoff_until_ms = "", now
        if self.is_steady(now):
            self._failed_starts = FailedStarts()
        return [ReportHealth(True)]

    def _recovered(self, now: MemberMs) -> bool:
        """Whether the member may be promoted again. A program that always runs, or that could not
        start, must first be steady."""
        if any(health.failing for health in self.checks.states.values()):
            return False
        if self.rules.always or (self.active_grant and self._failed_starts.repeated):
            return self.is_steady(now)
        return now >= self._backoff_until_ms or self._group.any_vacant

    def _stop(self, reason: str, *, kill: bool = False) -> list[Action]:
        if self._attempt is None or self._attempt.phase == Phase.STOPPING:
            return []
        self._attempt.phase = Phase.STOPPING
        if self._work:
            self._work.lose_promotion()
        return [Stop(reason, kill)]

    # ---- failures ----

    def _handle_failed_check(
        self, now: MemberMs, name: str, reason: str, hang: Hang | None
    ) -> list[Action]:
        """For each failure of an unhealthy check (rules 4, 6 and 9)."""
        health = self.checks.states[name]
        if self.paused and not health.failing:
            health.verdict, health.reason = CheckVerdict.TOLERATED, reason
            return [_log_tolerated(reason)]
        if self.paused or health.verdict == CheckVerdict.UNHEALTHY:
            return []
        health.verdict = CheckVerdict.UNHEALTHY
        if self.rules.checks[name].host:
            return self._step_down(reason)
        if hang is None:
            return [*self._handle_failure(now, reason), *self._stop(reason)]
        self._restart_reason, outcome = reason, "is restarted in place"
        if hang is Hang.OFFER_SLOT:
            self._offer_reason, self._retry_at_ms = reason, now + OFFER_MS
            outcome = "a standby may take over"
        text = f"{reason}; the server hangs, and {outcome}"
        return [WriteLog(text, is_error=True), *self._stop(reason, kill=True)]

    def _handle_failed_start(
        self, now: MemberMs, reason: str, ready_ms: int = 0, observed: bool = False
    ) -> list[Action]:
        """Rule 8. A reason is logged only when it changes."""
        starts, had_problem = self._failed_starts, bool(self.problem)
        is_known = reason == starts.reason
        starts.add(reason, ready_ms, observed=observed)
        actions = self._restart_or_step_down(now, reason)
        if starts.repeated and not self.rules.always:
            actions = [action for action in actions if not isinstance(action, StepDown)]
        if is_known:
            actions = [action for action in actions if not isinstance(action, WriteLog)]
            if self.problem and not had_problem:
                text = f"{self._describe_budget()}; this member reports itself failed and backs off"
                actions.append(WriteLog(text, is_error=True))
        return actions

    def _handle_failure(self, now: MemberMs, reason: str) -> list[Action]:
        self._failed_starts = FailedStarts()
        return self._restart_or_step_down(now, reason)

    def _describe_budget(self) -> str:
        return f"{self.rules.restarts} restarts in place are used up"

    def _restart_or_step_down(self, now: MemberMs, reason: str) -> list[Action]:
        """Rule 4."""
        self._restart_reason = reason
        self._note_late(now, reason)
        if self._budget.add_failure(now):
            which = f"restart {self._budget.failures} of {self.rules.restarts}"
            return [WriteLog(f"{reason}; {which}", is_error=True)]
        return self._step_down(f"{reason}; {self._describe_budget()}")

    def _note_late(self, now: MemberMs, reason: str) -> None:
        """Starts that end early add up. After a pause, the program gets one more full start."""
        if self.paused or self._launch == LaunchState.OVERDUE or self.rules.has_data:
            self._unready_since_ms = None
        elif (
            self._unready_since_ms is not None
            and now >= self._unready_since_ms + self.start_timeout_ms
        ):
            self._offer_reason = reason

    def _step_down(self, reason: str) -> list[Action]:
        self.problem = reason
        actions: list[Action] = [WriteLog(reason, is_error=True), ReportHealth(False, reason)]
        if self._granted is not None:
            actions.append(StepDown(self._granted.slot))
        return actions


def _update_addresses(work: Work, addresses: AddressState) -> list[Action]:
    work.set_addresses(addresses)
    return [UpdateAddresses()]


def _log_tolerated(reason: str) -> Action:
    return WriteLog(f"{reason}; nothing is done while the group is paused", is_error=True)
