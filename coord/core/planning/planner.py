"""The failover controller, which runs on the leader.

    plan(view) -> [Decision(command, message)]

The leader proposes the commands and logs the messages. Each command carries its preconditions and
has no effect if they no longer hold when it is applied. A decision is therefore harmless if it is
made twice, late, or by a deposed leader.

A failover begins in `_plan_expiries`, and `complete` adds the successors. A slot that cannot be
granted then is left to `_fill_vacant`.

A pass checks only the groups that changed or whose timer is due, so its cost does not depend on the
number of groups.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

from coord.core.commands import (
    Command,
    EndFailsafeWait,
    Ending,
    EndQuiet,
    Reasoning,
    Refuse,
    SetPause,
    Transfer,
)
from coord.core.events import (
    Ended,
    Event,
    GroupChanged,
    Moved,
    Opened,
    ReleaseAsked,
    ServingChanged,
    SlotsChanged,
    TakenOver,
)
from coord.core.fsm.transfers import must_hold
from coord.core.ids import NO_SESSION, GroupName, Handle, LogIndex, MonoMs, SlotIndex
from coord.core.leases import DUE_MAX
from coord.core.locks import is_dormant, without_dormant
from coord.core.planning import downtime, moves, not_serving, routers
from coord.core.planning.assignment import (
    OPERATOR_CAUSES,
    Choice,
    awaited_successor,
    choose,
)
from coord.core.planning.drain_order import POLL_MS, DrainQueue
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.min_holds import MinHoldTimers
from coord.core.planning.router_reports import REPETITION_MS, RouterReports
from coord.core.planning.view import LeaderView
from coord.core.records import replace
from coord.core.slo import OUTAGES
from coord.core.state import ROUTED_SLOT, Cause, Group, Slot, State

RETRY_MS = 500
"""A decision that was neither applied nor rejected within this time is made again."""
REPORT_DELAY_MS = 50
"""New progress is evaluated after this delay, so that busy members cause few passes."""
GROUPS_PER_PASS = 50
"""Groups per pass, which is a few ms of work. Between passes the node handles heartbeats and
proposes the decisions."""
EXPIRIES_PER_ENTRY = 2000
"""The most sessions without slots that one entry expires."""
VERDICTS_RECORDED = 16
"""The most verdicts stored with a transition. Each group's history holds 200 transitions."""
PRUNE_ABOVE = 1_000
"""How many release requests are tracked before the completed ones are pruned."""
CLUSTER = GroupName("")
"""The key for the wakeups and decisions that belong to no single group: the expiry of standbys,
and the end of the quiet period. No group can have this name."""


@dataclass(frozen=True, slots=True)
class Decision:
    command: Command
    message: str
    """For the log: what is done and why."""


class _ReleaseTimers:
    """Tracks how long each release request has been pending, on this leader's clock."""

    def __init__(self) -> None:
        self._requested_ms: dict[tuple[GroupName, SlotIndex, LogIndex, bool], MonoMs] = {}
        """When each stage of a request was first seen. The log index tells a slot's requests apart.
        The last part is True for the wait for routers, and False for the wait for the owner."""
        self._prune_at = PRUNE_ABOVE
        """Completed requests stay until there are more entries than this."""

    def start(self, group: GroupName, index: SlotIndex, slot: Slot, now_ms: MonoMs) -> MonoMs:
        """Starts the timer for a request if it is new, and again when its wait for routers has
        ended. Returns when this leader first saw that."""
        assert slot.release is not None
        key = (group, index, slot.release.asked_index, bool(slot.release.routers))
        return self._requested_ms.setdefault(key, now_ms)

    def waited_ms(self, group: Group, indexes: Iterable[SlotIndex], now_ms: MonoMs) -> int:
        """The longest time from a request until the release of one of these slots."""
        times = [
            self._requested_ms.get((group.name, index, request.asked_index, for_routers))
            for index in indexes
            if (request := group.slots[index].release) is not None
            for for_routers in (True, False)
        ]
        return max((now_ms - at for at in times if at is not None), default=0)

    def overdue(
        self, view: LeaderView, group: Group, reports: RouterReports
    ) -> tuple[Sequence[tuple[Command, str]], int | None]:
        """Returns `Refuse` commands, which stop lease renewal, for the owners that missed
        `release_timeout`, and the next deadline."""
        refusals: dict[Handle, tuple[Command, str]] = {}
        now_ms, next_ms = view.leases.now_ms, None
        for index, slot in enumerate(group.slots):
            if slot.release is None or slot.release.routers or slot.owner == NO_SESSION:
                continue
            requested_ms = self.start(group.name, SlotIndex(index), slot, now_ms)
            began_ms = reports.stop_began_ms(group, slot.owner, requested_ms)
            due_ms = MonoMs(began_ms + group.spec.release_timeout_ms)
            session = view.state.sessions[slot.owner]
            if session.refused or slot.owner in refusals:
                continue
            if now_ms < due_ms:
                next_ms = due_ms if next_ms is None else min(next_ms, due_ms)
                continue
            reason = (
                f"did not release slot {index} of '{group.name}' within "
                f"{group.spec.release_timeout_ms} ms of being asked"
            )
            command = Refuse(handle=slot.owner, reason=reason, at_ms=view.wall_ms)
            refusals[slot.owner] = (command, f"{group.name}/{session.member} {reason}: refused")
        if len(self._requested_ms) > self._prune_at:
            self._prune(view)
        return list(refusals.values()), next_ms

    def _prune(self, view: LeaderView) -> None:
        groups = view.state.groups
        self._requested_ms = {
            (name, slot, asked_index, for_routers): at_ms
            for (name, slot, asked_index, for_routers), at_ms in self._requested_ms.items()
            if name in groups
            and slot < len(groups[name].slots)
            and (request := groups[name].slots[slot].release) is not None
            and request.asked_index == asked_index
        }
        self._prune_at = 2 * len(self._requested_ms) + PRUNE_ABOVE


class Planner:
    """Tracks which groups need to be checked, and when. All other input is in the `LeaderView`.

    A leader creates one when it becomes active, and another after a rollback. A new planner checks
    every group, and its timers start from zero. All times are on the lease clock. A dict whose
    values are None is a queue without duplicates.
    """

    def __init__(self, state: State, now_ms: MonoMs, former_waits: FormerWaits) -> None:
        self.started_ms = now_ms
        """No timer of this planner covers the time before this (see `downtime`)."""
        names = without_dormant(state)

        # Which groups to check.
        self._dirty: dict[GroupName, None] = dict.fromkeys((*names, *state.awaited))
        """Groups that have changed or whose wakeup has come. A deleted group also passes through
        here, which removes its timers."""
        self._dormant = {name: None for name in state.groups if name not in self._dirty}
        """Groups to check of which only a lock's minimum hold is left. Thousands can be due at
        once, so they come after `_dirty`."""
        self._wakeup_of: dict[GroupName, MonoMs] = {}
        """When to check each group even without an event. Only the earliest time is kept, because
        that check asks for the later ones again."""
        self._wakeups: list[tuple[MonoMs, GroupName]] = []
        """A heap with every entry of `_wakeup_of`. Replaced entries stay, and are skipped."""
        self._more_expired = False
        """The last pass left expired owners for the next one, which is therefore due at once."""

        # Decisions that are on their way through the log.
        self._decided_ms: dict[GroupName, MonoMs] = {}
        """A group gets no further decision until RETRY_MS after this time, or until it changes.
        It is the time of the last decision, or a later one if many owners expired together."""
        self._last_standby = NO_SESSION
        """The last session in the latest expiry of standbys, if further expired sessions may wait
        behind them (see `DUE_MAX`). The next such decision then follows when it has ended."""
        self._ending_holds: set[GroupName] = set()
        """Dormant groups with a decision that is neither applied nor due again. While there are
        GROUPS_PER_PASS, the others wait, so that renewals do not queue behind their entries."""

        # What the rules wait for.
        self.vacant_ms: dict[tuple[GroupName, SlotIndex], MonoMs] = {}
        """Since when each slot is seen without an owner; a group's `hold` counts from then. It
        starts only after a restore's quiet period, and a hold starts again when a former primary
        has stopped, because the old owner may work until then."""
        self._quiet_until_ms: MonoMs | None = None
        """When to propose the end of a restore's quiet period, or to repeat that. None: no pass
        has seen such a period."""
        self._timers: defaultdict[GroupName, moves.Timers] = defaultdict(moves.Timers)
        """For each group's automatic handovers and its pause. They last until it is deleted."""
        self._releases = _ReleaseTimers()
        """For `release_timeout`, and for the wait for routers that precedes it."""
        self._drain_queue = DrainQueue()
        """Shared by all groups, so that they leave a drained zone one at a time."""
        self._min_holds = MinHoldTimers(state.last_term)
        """For the minimum holds of locks. These also count the time under earlier leaders."""
        self.router_reports = RouterReports()
        """Filled by the API's handlers. Shows which routers are silent or still draining."""
        self.router_reports.complete_at_ms = MonoMs(now_ms + REPETITION_MS)
        self.former_waits = former_waits
        """Times the waits for former primaries in failsafe mode. It belongs to the node, and is the
        only state that outlives a planner."""

        former_waits.follow_all(state, now_ms)
        for group in (state.groups[name] for name in names):
            self._update_slot_timers(state, group, range(len(group.slots)), now_ms)

    # ---- input ----

    def observe(self, view: LeaderView, events: Iterable[Event]) -> None:
        """Marks the groups that applied entries have changed."""
        for event in events:
            match event:
                case SlotsChanged(name, slots):
                    if (group := view.state.groups.get(name)) is not None:
                        self._update_slot_timers(view.state, group, slots, view.leases.now_ms)
                    self.touch(name)
                case GroupChanged(name):
                    self.touch(name)
                case ServingChanged(name) if group := view.state.groups.get(name):
                    # The timer of a start is set at the grant, and is harmless once it serves.
                    if any(slot.not_serving for slot in group.slots):
                        self._dirty[name] = None
                case Opened(session):
                    self.touch(session.group)
                case Ended(session, _, _):
                    self.router_reports.forget_session(session.handle)
                    self.touch(session.group)
                    if session.handle == self._last_standby:
                        self._decided_ms.pop(CLUSTER, None)
                case ReleaseAsked(_, name, _, _, _, _):
                    self.touch(name)
                case Moved(transition):
                    self.touch(transition.group)
                case TakenOver(transition):
                    if (following := self._drain_queue.next_after(transition.group)) is not None:
                        self.touch(following)

    def touch(self, group: GroupName) -> None:
        """Marks a group to be checked in the next pass, for example after a member's report
        changed."""
        self._dirty[group] = None
        self._decided_ms.pop(group, None)
        self._ending_holds.discard(group)

    def on_progress(self, group: GroupName, now_ms: MonoMs) -> None:
        """A member's progress has changed, and with it perhaps who is eligible."""
        self._wake_at(MonoMs(now_ms + REPORT_DELAY_MS), group)

    def _update_slot_timers(
        self, state: State, group: Group, indexes: Iterable[int], now_ms: MonoMs
    ) -> None:
        for index in map(SlotIndex, indexes):
            if index >= len(group.slots):
                continue
            slot = group.slots[index]
            if slot.owner == NO_SESSION and not state.quiet_ms:
                self.vacant_ms.setdefault((group.name, index), now_ms)
            else:
                self.vacant_ms.pop((group.name, index), None)
            if slot.release is not None:
                self._releases.start(group.name, index, slot, now_ms)

    def next_due_ms(self) -> MonoMs | None:
        """When `plan` must run next, even if no event occurs."""
        has_room = len(self._ending_holds) < GROUPS_PER_PASS
        if self._dirty or self._more_expired or (self._dormant and has_room):
            return MonoMs(0)
        return self._wakeups[0][0] if self._wakeups else None

    # ---- decisions ----

    def plan(self, view: LeaderView) -> list[Decision]:
        now_ms = view.leases.now_ms
        while self._wakeups and self._wakeups[0][0] <= now_ms:
            at_ms, name = heapq.heappop(self._wakeups)
            if self._wakeup_of.get(name) == at_ms:
                del self._wakeup_of[name]
                self._ending_holds.discard(name)
                group = view.state.groups.get(name)
                can_wait = group is not None and is_dormant(view.state, group)
                (self._dormant if can_wait else self._dirty)[name] = None
        room = GROUPS_PER_PASS - len(self._dirty) - len(self._ending_holds)
        for name in list(islice(self._dormant, max(0, room))):
            self._dirty[name] = self._dormant.pop(name)
        decisions = self._plan_expiries(view) + (
            self._plan_end_quiet(view) if view.state.quiet_ms else []
        )
        for name in list(islice(self._dirty, GROUPS_PER_PASS)):
            del self._dirty[name]
            group = view.state.groups.get(name) or view.state.awaited.get(name)
            if group is None:
                self._decided_ms.pop(name, None)
                self._timers.pop(name, None)
                self._min_holds.forget(name)
                self.vacant_ms.pop((name, SlotIndex(0)), None)
                self.router_reports.forget_group(name)
                self.former_waits.forget(name)
                self._advance_drain(name)
                continue
            if (decided_ms := self._decided_ms.get(name)) is not None:
                if now_ms < decided_ms + RETRY_MS:
                    self._wake_at(MonoMs(decided_ms + RETRY_MS), name)
                    continue
                del self._decided_ms[name]
            plan = self._plan_group if name in view.state.groups else self._plan_end_failsafe_wait
            planned = plan(view, group)
            self._advance_drain(name)
            if planned:
                self._mark_decided(name, now_ms)
                decisions += planned
                if is_dormant(view.state, group):
                    self._ending_holds.add(name)
        if (first := self._drain_queue.first) is not None:
            self._wake_at(MonoMs(now_ms + POLL_MS), first)
        return decisions

    def _advance_drain(self, checked: GroupName) -> None:
        if (following := self._drain_queue.after_check(checked)) is not None:
            self._dirty[following] = None

    def _has_pending_decision(self, group: GroupName, now_ms: MonoMs) -> bool:
        return group in self._decided_ms and now_ms < self._decided_ms[group] + RETRY_MS

    def _mark_decided(self, group: GroupName, now_ms: MonoMs) -> None:
        self._decided_ms[group] = now_ms
        self._wake_at(MonoMs(now_ms + RETRY_MS), group)

    def _wake_at(self, at_ms: MonoMs, group: GroupName) -> None:
        scheduled_ms = self._wakeup_of.get(group)
        if scheduled_ms is None or at_ms < scheduled_ms:
            self._wakeup_of[group] = at_ms
            heapq.heappush(self._wakeups, (at_ms, group))

    def _plan_end_quiet(self, view: LeaderView) -> list[Decision]:
        """Ends the quiet period after a restore, once this leader has itself waited for all of
        it."""
        now_ms = view.leases.now_ms
        due_ms = self._quiet_until_ms or MonoMs(now_ms + view.state.quiet_ms)
        over = now_ms >= due_ms
        self._quiet_until_ms = MonoMs(now_ms + RETRY_MS) if over else due_ms
        self._wake_at(self._quiet_until_ms, CLUSTER)
        message = "the old cluster's leases have expired: slots are granted again"
        command = EndQuiet(at_ms=view.wall_ms, epoch=view.state.settings.epoch)
        return [Decision(command, message)] if over else []

    def _plan_expiries(self, view: LeaderView) -> list[Decision]:
        """Ends the sessions whose lease has expired on this node's clock, and grants their
        slots."""
        now_ms = view.leases.now_ms
        by_group: dict[GroupName, list[tuple[Handle, LogIndex]]] = {}
        owners: dict[GroupName, set[Handle]] = {}
        standbys: list[Ending] = []
        expired = view.leases.due()
        for handle, index in expired:
            if view.may_expire is not None and handle not in view.may_expire:
                continue
            session = view.state.sessions[handle]
            name = session.group
            if view.state.groups[name].failsafe is not None:
                grace_ms = view.leases.grace_until_ms(session.ttl_ms, session.drift_ppm)
                if now_ms < grace_ms:
                    self._wake_at(grace_ms, name)
                    continue
            if name not in owners:
                owners[name] = {slot.owner for slot in view.state.groups[name].slots}
            if handle in owners[name]:
                by_group.setdefault(name, []).append((handle, index))
            elif len(standbys) < EXPIRIES_PER_ENTRY:
                standbys.append(Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=index))
        decisions: list[Decision] = []
        self._more_expired = False
        for name, due in by_group.items():
            if self._has_pending_decision(name, now_ms):
                continue
            if len(decisions) >= GROUPS_PER_PASS:
                self._more_expired = True
                break
            endings = tuple(
                Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=index)
                for handle, index in due
            )
            decisions.append(
                self._expire_owners(view, endings, detect_ms=self._longest_silence_ms(view, due))
            )
            # Each further expiry delays the commit, and a repetition would delay it more.
            self._mark_decided(name, MonoMs(now_ms + RETRY_MS * min(len(by_group) // 10, 4)))
        if standbys and not self._has_pending_decision(CLUSTER, now_ms):
            self._mark_decided(CLUSTER, now_ms)
            self._last_standby = standbys[-1].handle if len(expired) >= DUE_MAX else NO_SESSION
            command = Transfer(endings=tuple(standbys), at_ms=view.wall_ms)
            decisions.append(Decision(command, f"{len(standbys)} standby sessions expired"))
        return decisions

    @staticmethod
    def _longest_silence_ms(view: LeaderView, due: Sequence[tuple[Handle, LogIndex]]) -> int:
        return max(view.leases.silent_ms(handle) for handle, _ in due)

    def _expire_owners(
        self, view: LeaderView, endings: tuple[Ending, ...], detect_ms: int
    ) -> Decision:
        command = self.complete(view, Transfer(endings=endings), detect_ms=detect_ms)
        sessions = [
            view.state.sessions[e.handle] for e in endings if e.handle in view.state.sessions
        ]
        names = ", ".join(f"{s.group}/{s.member}" for s in sessions[:8])
        return Decision(
            command,
            f"{names} sent no heartbeat for {detect_ms} ms: {_describe_grants(view, command)}",
        )

    def complete(self, view: LeaderView, command: Transfer, *, detect_ms: int = 0) -> Transfer:
        """Adds grants to a transfer's endings and releases, so that the slots change owner in one
        entry."""
        state = view.state
        ended = {ending.handle: ending.cause for ending in command.endings}
        free: dict[GroupName, dict[SlotIndex, Cause]] = {}
        for name in {state.sessions[h].group: None for h in ended if h in state.sessions}:
            for index, slot in enumerate(state.groups[name].slots):
                if slot.owner in ended:
                    free.setdefault(name, {})[SlotIndex(index)] = ended[slot.owner]
        unrenewed_ms: dict[tuple[GroupName, SlotIndex], int] = {}
        for release in command.releases:
            session = state.sessions.get(release.handle)
            slots = state.groups[session.group].slots if session else ()
            if session is None or not 0 <= release.slot < len(slots):
                continue
            slot = slots[release.slot]
            if (slot.owner, slot.term) == (release.handle, release.term):
                free.setdefault(session.group, {})[release.slot] = Cause.RELEASED
                unrenewed_ms[session.group, release.slot] = release.unrenewed_ms
        grants, reasons = list(command.grants), list(command.reasons)
        for name, causes in free.items():
            group = state.groups[name]
            choice = self._choose(view, group, causes, frozenset(ended))
            grants += choice.grants
            # If any slot was lost without a request, the transition is a failover.
            first = min(causes, key=lambda index: group.slots[index].release is not None)
            released = group.slots[first].release
            cause = released.cause if released else causes[first]
            waited_ms = self._releases.waited_ms(group, causes, view.leases.now_ms)
            reason = released.reason if released else ""
            if cause == Cause.RELEASED:
                reason = not_serving.describe_release(view, group.slots[first])
            lost, age_ms = group.slots[first], unrenewed_ms.get((name, first), 0)
            # The outage began when the old owner should have served, and did not.
            unserved_ms = not_serving.unserved_ms(view, lost) if cause in OUTAGES else 0
            seen = Reasoning(
                group=name,
                cause=cause,
                detect_ms=max(detect_ms, unserved_ms - waited_ms),
                decide_ms=waited_ms,
                evidence=_evidence(
                    cause,
                    _describe_silence(view, ended, detect_ms),
                    choice,
                    reason,
                ),
                actor=released.actor if released else "",
                verdicts=choice.verdicts[:VERDICTS_RECORDED],
            )
            reasons.append(downtime.of_loss(view, group, lost, causes[first], seen, age_ms))
        return replace(command, grants=tuple(grants), reasons=tuple(reasons), at_ms=view.wall_ms)

    def _choose(
        self, view: LeaderView, group: Group, free: dict[SlotIndex, Cause], ended: frozenset[Handle]
    ) -> Choice:
        if any(must_hold(group, cause) for cause in free.values()):
            return Choice(waiting=f"waiting for the group's hold of {group.spec.hold_ms} ms")
        grantable = {slot: cause for slot, cause in free.items() if slot < group.spec.slots}
        if group.deleting or not grantable:
            return Choice(waiting="the slot is being removed")
        if group.lock and not any(group.slots[slot].release for slot in grantable):
            return Choice()  # Apply knows who is waiting by then.
        return choose(view, group, grantable, ended=ended)

    # ---- one group ----

    def _plan_group(self, view: LeaderView, group: Group) -> list[Decision]:
        now_ms = view.leases.now_ms
        if ended := self._plan_end_failsafe_wait(view, group):
            return ended
        if ended := self._plan_end_pause(view, group):
            return ended
        passed, due_ms = self._min_holds.plan(view, group)
        if passed:
            return [Decision(passed, f"{group.name}: the minimum hold is over")]
        if due_ms is not None:
            self._wake_at(due_ms, group.name)
        if is_dormant(view.state, group):
            return []
        overdue, deadline_ms = self._releases.overdue(view, group, self.router_reports)
        if overdue:
            return [Decision(*refusal) for refusal in overdue]
        if deadline_ms is not None:
            self._wake_at(MonoMs(deadline_ms), group.name)
        vacant = self._fill_vacant(view, group)
        if vacant:
            return vacant
        if ended := self._plan_routers(view, group):
            return ended
        decision, recheck_ms = moves.plan_move(
            view, group, self._timers[group.name], self._drain_queue
        )
        if recheck_ms is not None:
            self._wake_at(MonoMs(now_ms + recheck_ms), group.name)
        return [Decision(*decision)] if decision else []

    def _plan_routers(self, view: LeaderView, group: Group) -> list[Decision]:
        now_ms, slot = view.leases.now_ms, group.slots[ROUTED_SLOT]
        reports = self.router_reports.of(group, now_ms)
        plans = [routers.plan_expiries(group, reports, now_ms)]
        if slot.release is not None and slot.release.routers:
            since_ms = self._releases.start(group.name, ROUTED_SLOT, slot, now_ms)
            plans.append(routers.plan_wait(view, group, reports, since_ms))
        for _, due_ms in plans:
            if due_ms is not None:
                self._wake_at(due_ms, group.name)
        return [Decision(*proposal) for proposals, _ in plans for proposal in proposals]

    def _plan_end_pause(self, view: LeaderView, group: Group) -> list[Decision]:
        """Ends a pause when its duration has elapsed: by the cluster's time or, if that cannot
        tell, since this leader first saw it."""
        pause, now_ms = group.pause, view.leases.now_ms
        if pause is None or not pause.until_ms:
            return []
        timers = self._timers[group.name]
        if timers.pause is None or timers.pause[0] != pause:
            timers.pause = (pause, now_ms)
        elapsed_ms = max(view.age_ms(pause.since_ms), now_ms - timers.pause[1])
        left_ms = pause.until_ms - pause.since_ms - elapsed_ms
        if left_ms > 0:
            self._wake_at(MonoMs(now_ms + min(1000, left_ms)), group.name)
            return []
        command = SetPause(
            request_id="",
            group=group.name,
            paused=False,
            until_ms=pause.until_ms,
            at_ms=view.wall_ms,
        )
        return [Decision(command, f"{group.name}: the pause is over")]

    def _plan_end_failsafe_wait(self, view: LeaderView, group: Group) -> list[Decision]:
        """Declares the former primary stopped, once this node has itself waited for its limit."""
        record, now_ms = group.failsafe, view.leases.now_ms
        if record is None or not record.former_term:
            was_awaited = self.former_waits.forget(group.name)
            if was_awaited and group.spec.hold_ms and group.slots[0].owner == NO_SESSION:
                # `_fill_vacant` starts the hold: now, or after the quiet period of a restore.
                self.vacant_ms.pop((group.name, SlotIndex(0)), None)
            return []
        since_ms = self.former_waits.follow(view.state, group.name, now_ms)
        if now_ms < since_ms + record.former_wait_ms:
            self._wake_at(MonoMs(since_ms + record.former_wait_ms), group.name)
            return []
        message = f"{group.name}: the failsafe limit of its former primary has passed"
        if record.former_wait_ms == record.former_promise_ms:
            message = f"{group.name}: the last promise to its former primary has ended"
        return [Decision(EndFailsafeWait(group=group.name, term=record.former_term), message)]

    def _fill_vacant(self, view: LeaderView, group: Group) -> list[Decision]:
        now_ms = view.leases.now_ms
        if group.deleting or view.state.quiet_ms:
            return []
        free: dict[SlotIndex, Cause] = {}
        since_ms = now_ms
        for index, slot in enumerate(group.slots[: group.spec.slots]):
            if slot.owner != NO_SESSION:
                continue
            vacant_ms = self.vacant_ms.setdefault((group.name, SlotIndex(index)), now_ms)
            if must_hold(group, slot.vacant_cause) and group.name in self.former_waits.since_ms:
                continue  # The hold starts when the former primary has stopped.
            if must_hold(group, slot.vacant_cause) and now_ms < vacant_ms + group.spec.hold_ms:
                self._wake_at(MonoMs(vacant_ms + group.spec.hold_ms), group.name)
                continue
            if slot.min_hold_ms:
                continue
            free[SlotIndex(index)] = slot.vacant_cause or Cause.VACANT
            since_ms = min(since_ms, vacant_ms)
        if not free or not view.state.members.get(group.name):
            return []
        choice = choose(view, group, free)
        if not choice.grants:
            awaiting = any(candidate.awaiting_report for candidate in view.candidates(group))
            if awaiting or awaited_successor(view, group):
                self._wake_at(MonoMs(now_ms + REPORT_DELAY_MS), group.name)
            elif group.spec.max_failovers and not group.lock:
                self._wake_at(MonoMs(now_ms + 1000), group.name)
            return []
        moved = [
            grant.slot
            for grant in choice.grants
            if group.slots[grant.slot].last_member not in ("", view.state.sessions[grant.to].member)
        ]
        first = group.slots[moved[0] if moved else choice.grants[0].slot]
        cause, actor = Cause.VACANT, ""
        if not moved:
            evidence = "the last owner came back" if first.term else "the first owner"
        elif first.request and first.request.cause in OPERATOR_CAUSES:
            cause, evidence, actor = first.request.cause, first.request.reason, first.request.actor
        elif must_hold(group, first.vacant_cause):
            cause, evidence = first.vacant_cause, f"the hold of {group.spec.hold_ms} ms has passed"
            if cause == Cause.EXPIRED:
                evidence = f"{downtime.NOT_RENEWED}; {evidence}"
        else:
            cause, evidence = free[moved[0]], "a member became eligible for the vacant slot"
        reason = Reasoning(
            group=group.name,
            cause=cause,
            detect_ms=first.vacant_detect_ms,
            decide_ms=now_ms - since_ms,
            evidence=evidence,
            actor=actor,
            verdicts=choice.verdicts[:VERDICTS_RECORDED],
        )
        reason = downtime.of_vacancy(view, group, first, reason)
        command = Transfer(grants=choice.grants, reasons=(reason,), at_ms=view.wall_ms)
        return [Decision(command, f"{group.name}: {_describe_grants(view, command)}")]


def _describe_silence(view: LeaderView, owners: Iterable[Handle], detect_ms: int) -> str:
    """The evidence for an expiry, including any probe results for the owners."""
    probes = {view.probes[owner].detail: None for owner in owners if owner in view.probes}
    return "; ".join([downtime.describe(detect_ms), *list(probes)[:4]])


def _evidence(cause: Cause, silence: str, choice: Choice, reason: str) -> str:
    evidence = reason or {
        Cause.EXPIRED: silence,
        Cause.CLOSED: "the member left",
        Cause.WITNESSED: "the witness on its host saw its processes end",
        Cause.ASSERTED: "an operator asserted that the owner is dead",
    }.get(cause, cause.name.lower())
    return f"{evidence}; {choice.waiting}" if choice.waiting else evidence


def _describe_grants(view: LeaderView, command: Transfer) -> str:
    """Describes the grants for the log, such as "slot 0 to gateway-2"."""
    if not command.grants and any(view.state.groups[r.group].lock for r in command.reasons):
        return "it no longer holds the lock"
    if not command.grants:
        waiting = next((r.evidence for r in command.reasons), "nothing to grant")
        return f"no successor ({waiting})"
    parts = []
    for grant in command.grants[:8]:
        session = view.state.sessions.get(grant.to)
        parts.append(f"slot {grant.slot} to {session.member if session else 'its next session'}")
    more = f" and {len(command.grants) - 8} more" if len(command.grants) > 8 else ""
    return ", ".join(parts) + more
