"""The failover controller: looks at what changed, and decides.

    plan(view) -> [Decision(command, sentence)]

The leader proposes the commands and logs the sentences. Every command names what it was judged by,
and does nothing if that no longer holds when it is applied: so a decision made twice, late, or by a
leader that no longer is one costs nothing and breaks nothing.

Only groups that something happened to are looked at, and those whose time has come: a pass costs
what changed, not what exists.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from coord.core.commands import Command, Ending, EndQuiet, Reasoning, SetPause, Transfer
from coord.core.events import (
    Ended,
    Event,
    GroupChanged,
    Moved,
    Opened,
    ReleaseAsked,
    SlotsChanged,
    TakenOver,
)
from coord.core.ids import NOBODY, GroupName, Handle, LogIndex, MonoMs, SlotIndex
from coord.core.planning import moves
from coord.core.planning.assignment import ORDERED, Choice, choose, is_paused, must_hold
from coord.core.planning.drain_order import DrainQueue
from coord.core.planning.releases import Releases
from coord.core.planning.view import View
from coord.core.state import Cause, Group

RETRY_MS = 500
"""A decision that was neither applied nor refused by then is made again."""
REPORT_DELAY_MS = 50
"""New progress is looked at after this long, so that busy members cause few passes."""
GROUPS_AT_ONCE = 50
"""Looked at in one pass: some ms of work. Then heartbeats get their turn, and what was decided goes
its way, before the next fifty."""
EXPIRIES_AT_ONCE = 2000
"""Sessions without any slot that end in one entry."""


@dataclass(frozen=True, slots=True)
class Decision:
    command: Command
    message: str
    """For the log: what is done and why."""


class Planner:
    """Remembers which groups need a look, and when. Everything else is in the `View`."""

    def __init__(self) -> None:
        self._dirty: dict[GroupName, None] = {}
        self._alarms: list[tuple[MonoMs, GroupName]] = []
        self._alarm_of: dict[GroupName, MonoMs] = {}
        """Each group's earliest alarm; later ones are set again when that one has rung."""
        self._decided_ms: dict[GroupName, MonoMs] = {}
        """Groups with a decision on its way through the log."""
        self._releases = Releases()
        self._turns = DrainQueue()
        self.vacant_ms: dict[tuple[GroupName, SlotIndex], MonoMs] = {}
        self._more_expired = False
        """The last pass left some for the next one."""
        self._timers: defaultdict[GroupName, moves.Timers] = defaultdict(moves.Timers)
        self._quiet_until_ms: MonoMs | None = None

    # ---- what happened ----

    def start(self, view: View) -> None:
        """A leadership begins: everything needs a look, and every wait counts anew."""
        self.__init__()  # type: ignore[misc]
        self._dirty = dict.fromkeys(view.state.groups)
        for group in view.state.groups.values():
            self._note_slots(view, group, range(len(group.slots)))

    def observe(self, view: View, events: Iterable[Event]) -> None:
        """Notes what applied entries changed."""
        for event in events:
            match event:
                case SlotsChanged(name, slots):
                    if (group := view.state.groups.get(name)) is not None:
                        self._note_slots(view, group, slots)
                    self.touch(name)
                case GroupChanged(name):
                    self.touch(name)
                case Opened(session) | Ended(session, _, _):
                    self.touch(session.group)
                case ReleaseAsked(_, name, _, _, _, _):
                    self.touch(name)
                case Moved(transition):
                    self.touch(transition.group)
                case TakenOver(transition):
                    if (following := self._turns.next_after(transition.group)) is not None:
                        self.touch(following)
                case _:
                    pass

    def touch(self, group: GroupName) -> None:
        """Something about this group is new (also: a member's report)."""
        self._dirty[group] = None
        self._decided_ms.pop(group, None)

    def progressed(self, group: GroupName, now_ms: MonoMs) -> None:
        """A member's progress has changed, and with it perhaps who is eligible."""
        self._alarm(MonoMs(now_ms + REPORT_DELAY_MS), group)

    def _note_slots(self, view: View, group: Group, slots: Iterable[int]) -> None:
        now_ms = view.leases.now_ms
        for place in slots:
            slot = SlotIndex(place)
            if place >= len(group.slots):
                continue
            state = group.slots[place]
            if state.owner == NOBODY and not view.state.quiet_ms:
                self.vacant_ms.setdefault((group.name, slot), now_ms)
            else:
                self.vacant_ms.pop((group.name, slot), None)
            if state.release is not None:
                self._releases.note(group.name, slot, state, now_ms)

    def next_due_ms(self) -> MonoMs | None:
        """When `plan` has something to look at even if nothing happens."""
        if self._dirty or self._more_expired:
            return MonoMs(0)
        return self._alarms[0][0] if self._alarms else None

    # ---- what to do ----

    def plan(self, view: View) -> list[Decision]:
        now_ms = view.leases.now_ms
        while self._alarms and self._alarms[0][0] <= now_ms:
            at_ms, name = heapq.heappop(self._alarms)
            if self._alarm_of.get(name) == at_ms:
                del self._alarm_of[name]
                self._dirty[name] = None
        decisions = self._expiries(view) + (self._quiet(view) if view.state.quiet_ms else [])
        for name in list(islice(self._dirty, GROUPS_AT_ONCE)):
            del self._dirty[name]
            group = view.state.groups.get(name)
            if group is None:
                self._decided_ms.pop(name, None)
                self._timers.pop(name, None)
                continue
            if (decided_ms := self._decided_ms.get(name)) is not None:
                if now_ms < decided_ms + RETRY_MS:
                    self._alarm(MonoMs(decided_ms + RETRY_MS), name)
                    continue
                del self._decided_ms[name]
            found = self._look_at(view, group)
            if found:
                self._decided(name, now_ms)
                decisions += found
        return decisions

    def _decided(self, group: GroupName, now_ms: MonoMs) -> None:
        self._decided_ms[group] = now_ms
        self._alarm(MonoMs(now_ms + RETRY_MS), group)

    def _alarm(self, at_ms: MonoMs, group: GroupName) -> None:
        known_ms = self._alarm_of.get(group)
        if known_ms is None or at_ms < known_ms:
            self._alarm_of[group] = at_ms
            heapq.heappush(self._alarms, (at_ms, group))

    def _quiet(self, view: View) -> list[Decision]:
        """After a restore: has this very leader waited for long enough?"""
        now_ms = view.leases.now_ms
        due_ms = self._quiet_until_ms or MonoMs(now_ms + view.state.quiet_ms)
        over = now_ms >= due_ms
        self._quiet_until_ms = MonoMs(now_ms + RETRY_MS) if over else due_ms
        self._alarm(self._quiet_until_ms, GroupName(""))
        message = "the lost cluster's leases have run out: slots are granted again"
        return [Decision(EndQuiet(at_ms=view.wall_ms), message)] if over else []

    def _expiries(self, view: View) -> list[Decision]:
        """Sessions whose lease has run out on this node's clock, with their successors."""
        now_ms = view.leases.now_ms
        by_group: dict[GroupName, list[tuple[Handle, LogIndex]]] = {}
        owners: dict[GroupName, set[Handle]] = {}
        idle: list[Ending] = []
        for handle, index in view.leases.due():
            session = view.state.sessions[handle]
            name = session.group
            if name not in owners:
                owners[name] = {slot.owner for slot in view.state.groups[name].slots}
            if handle in owners[name]:
                by_group.setdefault(name, []).append((handle, index))
            elif len(idle) < EXPIRIES_AT_ONCE:
                idle.append(Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=index))
        decisions: list[Decision] = []
        self._more_expired = False
        for name, due in by_group.items():
            if now_ms < self._decided_ms.get(name, -RETRY_MS) + RETRY_MS:
                continue
            if len(decisions) >= GROUPS_AT_ONCE:
                self._more_expired = True
                break
            endings = tuple(
                Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=index)
                for handle, index in due
            )
            decisions.append(self._ending(view, endings, detect_ms=self._silence(view, due)))
            self._decided(name, now_ms)
        if idle and now_ms >= self._decided_ms.get(GroupName(""), -RETRY_MS) + RETRY_MS:
            self._decided(GroupName(""), now_ms)
            command = Transfer(endings=tuple(idle), at_ms=view.wall_ms)
            decisions.append(Decision(command, f"{len(idle)} standby sessions expired"))
        return decisions

    @staticmethod
    def _silence(view: View, due: Sequence[tuple[Handle, LogIndex]]) -> int:
        return max(view.leases.silent_ms(handle) for handle, _ in due)

    def _ending(self, view: View, endings: tuple[Ending, ...], detect_ms: int) -> Decision:
        command = self.complete(view, Transfer(endings=endings), detect_ms=detect_ms)
        sessions = [
            view.state.sessions[e.handle] for e in endings if e.handle in view.state.sessions
        ]
        who = ", ".join(f"{s.group}/{s.member}" for s in sessions[:8])
        return Decision(command, f"{who} not heard for {detect_ms} ms: {_told(view, command)}")

    def complete(
        self, view: View, command: Transfer, *, detect_ms: int = 0, actor: str = ""
    ) -> Transfer:
        """Adds successors to endings and releases: the old owner's end and the new one's grant are
        one entry."""
        state = view.state
        ended = {ending.handle: ending.cause for ending in command.endings}
        free: dict[GroupName, dict[SlotIndex, Cause]] = {}
        for name in {state.sessions[h].group: None for h in ended if h in state.sessions}:
            for place, slot in enumerate(state.groups[name].slots):
                if slot.owner in ended:
                    free.setdefault(name, {})[SlotIndex(place)] = ended[slot.owner]
        for release in command.releases:
            session = state.sessions.get(release.handle)
            slots = state.groups[session.group].slots if session else ()
            if session is None or not 0 <= release.slot < len(slots):
                continue
            slot = slots[release.slot]
            if (slot.owner, slot.term) == (release.handle, release.term):
                free.setdefault(session.group, {})[release.slot] = Cause.RELEASED
        grants, reasons = list(command.grants), list(command.reasons)
        for name, causes in free.items():
            group = state.groups[name]
            choice = self._choose(view, group, causes, frozenset(ended))
            grants += choice.grants
            # If any slot was lost without a request, the transition is a failover.
            first = min(causes, key=lambda place: group.slots[place].release is not None)
            released = group.slots[first].release
            cause = released.cause if released else causes[first]
            waited_ms = self._releases.waited_ms(group, causes, view.leases.now_ms)
            reasons.append(
                Reasoning(
                    group=name,
                    cause=cause,
                    detect_ms=detect_ms,
                    decide_ms=waited_ms,
                    evidence=_evidence(
                        cause,
                        _silence_told(view, ended, detect_ms),
                        choice,
                        released.reason if released else "",
                    ),
                    actor=released.actor if released else actor,
                    verdicts=choice.verdicts[:VERDICTS_RECORDED],
                )
            )
        return replace(command, grants=tuple(grants), reasons=tuple(reasons), at_ms=view.wall_ms)

    def _choose(
        self, view: View, group: Group, free: dict[SlotIndex, Cause], ended: frozenset[Handle]
    ) -> Choice:
        if any(must_hold(group, cause) for cause in free.values()):
            return Choice(waiting=f"held back for {group.spec.hold_ms} ms, as the group asks")
        wanted = {slot: cause for slot, cause in free.items() if slot < group.spec.slots}
        if group.deleting or not wanted:
            return Choice(waiting="the slot is being taken away")
        return choose(view, group, wanted, ended=ended)

    # ---- one group ----

    def _look_at(self, view: View, group: Group) -> list[Decision]:
        now_ms = view.leases.now_ms
        if group.pause is not None and group.pause.until_ms:
            if not is_paused(group, view.wall_ms):
                command = SetPause(
                    request_id="", group=group.name, paused=False, at_ms=view.wall_ms
                )
                return [Decision(command, f"{group.name}: the pause is over")]
            self._alarm(MonoMs(now_ms + min(1000, group.pause.until_ms - view.wall_ms)), group.name)
        overdue, again_at_ms = self._releases.overdue(view, group)
        if overdue:
            return [Decision(*one) for one in overdue]
        if again_at_ms is not None:
            self._alarm(MonoMs(again_at_ms), group.name)
        vacant = self._vacant(view, group)
        if vacant:
            return vacant
        decision, again_ms = moves.plan_move(view, group, self._timers[group.name], self._turns)
        if again_ms is not None:
            self._alarm(MonoMs(now_ms + again_ms), group.name)
        return [Decision(*decision)] if decision else []

    def _vacant(self, view: View, group: Group) -> list[Decision]:
        now_ms = view.leases.now_ms
        if group.deleting or view.state.quiet_ms:
            return []
        free: dict[SlotIndex, Cause] = {}
        since_ms = now_ms
        for place, slot in enumerate(group.slots[: group.spec.slots]):
            if slot.owner != NOBODY:
                continue
            vacant_ms = self.vacant_ms.setdefault((group.name, SlotIndex(place)), now_ms)
            if must_hold(group, slot.vacant_cause) and now_ms < vacant_ms + group.spec.hold_ms:
                self._alarm(MonoMs(vacant_ms + group.spec.hold_ms), group.name)
                continue
            free[SlotIndex(place)] = slot.vacant_cause or Cause.VACANT
            since_ms = min(since_ms, vacant_ms)
        if not free:
            return []
        choice = choose(view, group, free)
        if not choice.grants:
            if any(candidate.awaiting_report for candidate in view.candidates(group)):
                self._alarm(MonoMs(now_ms + REPORT_DELAY_MS), group.name)
            elif group.spec.max_failovers:
                self._alarm(MonoMs(now_ms + 1000), group.name)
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
        elif first.request and first.request.cause in ORDERED:
            cause, evidence, actor = first.request.cause, first.request.reason, first.request.actor
        else:
            cause, evidence = free[moved[0]], "a member became fit for a slot that nobody had"
        reason = Reasoning(
            group=group.name,
            cause=cause,
            detect_ms=first.vacant_detect_ms,
            decide_ms=now_ms - since_ms,
            evidence=evidence,
            actor=actor,
            verdicts=choice.verdicts[:VERDICTS_RECORDED],
        )
        command = Transfer(grants=choice.grants, reasons=(reason,), at_ms=view.wall_ms)
        return [Decision(command, f"{group.name}: {_told(view, command)}")]


VERDICTS_RECORDED = 16
"""Candidates named in a transition: the history holds two hundred of them a group."""


def _silence_told(view: View, owners: Iterable[Handle], detect_ms: int) -> str:
    """With what was seen at the silent owners' addresses, if anybody looked."""
    seen = {view.probes[owner].detail: None for owner in owners if owner in view.probes}
    return "; ".join([f"no heartbeat for {detect_ms} ms", *list(seen)[:4]])


def _evidence(cause: Cause, silence: str, choice: Choice, reason: str) -> str:
    told = {
        Cause.EXPIRED: silence,
        Cause.CLOSED: "the member left",
        Cause.RELEASED: "the owner gave it up",
        Cause.WITNESSED: "the witness on its host saw its processes end",
        Cause.ASSERTED: "an operator asserted that the owner is dead",
    }.get(cause, reason or cause.name.lower())
    return f"{told}; {choice.waiting}" if choice.waiting else told


def _told(view: View, command: Transfer) -> str:
    """ "slot 0 to gateway-2", for the log."""
    if not command.grants:
        waiting = next((r.evidence for r in command.reasons), "nothing to grant")
        return f"no successor ({waiting})"
    parts = []
    for grant in command.grants[:8]:
        session = view.state.sessions.get(grant.to)
        parts.append(f"slot {grant.slot} to {session.member if session else 'its next session'}")
    more = f" and {len(command.grants) - 8} more" if len(command.grants) > 8 else ""
    return ", ".join(parts) + more
