"""One log entry while it is being applied: slots opened for writing, what changed, what to tell.

Groups keep their slots in tuples, so that a copy of the state is cheap; an entry that moves a
hundred of ten thousand slots must not copy the tuple a hundred times. So slots are edited in lists
here, and written back once, with one transition a group.
"""

from collections.abc import Sequence
from dataclasses import replace

from coord.core import history
from coord.core.audit import append_entry
from coord.core.commands import Reasoning
from coord.core.events import Ended, Event, GroupChanged, Moved, Opened, SlotsChanged
from coord.core.ids import (
    NOBODY,
    TERM_COUNTER_BITS,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.state import (
    DEPARTED_KEPT,
    GRANT_RULES_LEVEL,
    LINEAGE_LEVEL,
    MOVES_RECORDED,
    Audit,
    Cause,
    Member,
    Move,
    Opening,
    Outcome,
    Session,
    Slot,
    State,
    Transition,
)


def rejected(error: str, message: str) -> Outcome:
    """The outcome of a command that changed nothing; `error` names a class of coord.errors."""
    return Outcome(error=error, message=message)


class Transaction:
    """The state under one entry's hands."""

    def __init__(self, state: State, index: LogIndex, at_ms: int) -> None:
        self.state = state
        self.index = index
        self.at_ms = WallMs(at_ms)
        self.events: list[Event] = []
        self.reasons: dict[GroupName, Reasoning] = {}
        self.successors: dict[Handle, Handle] = {}
        """Sessions that ended in this entry -> the one that the same member had queued."""
        self._slots: dict[GroupName, list[Slot]] = {}
        self._before: dict[GroupName, dict[SlotIndex, Slot]] = {}
        self._causes: dict[GroupName, Cause] = {}
        self._changed_groups: dict[GroupName, None] = {}

    # ---- slots ----

    def slot(self, group: GroupName, slot: SlotIndex) -> Slot | None:
        found = self.state.groups.get(group)
        slots = self._slots.get(group) or (found.slots if found else ())
        return slots[slot] if 0 <= slot < len(slots) else None

    def slots(self, group: GroupName) -> Sequence[Slot]:
        return self._slots.get(group) or self.state.groups[group].slots

    def put_slot(self, group: GroupName, slot: SlotIndex, new: Slot) -> None:
        if group not in self._slots:
            self._slots[group] = list(self.state.groups[group].slots)
        self._before.setdefault(group, {}).setdefault(slot, self._slots[group][slot])
        self._slots[group][slot] = new

    def vacate(self, group: GroupName, slot: SlotIndex, cause: Cause) -> None:
        """The owner is gone; the term stays, and names the last grant."""
        old = self.slot(group, slot)
        if old is None:
            return
        self._causes.setdefault(group, cause)
        keep_request = self.state.feature_level >= GRANT_RULES_LEVEL
        self.put_slot(
            group,
            slot,
            replace(
                old,
                owner=NOBODY,
                vacant_since_ms=self.at_ms,
                vacant_cause=cause,
                vacant_detect_ms=self.reasons[group].detect_ms if group in self.reasons else 0,
                release=None,
                vacant_request=old.release if keep_request else None,
            ),
        )

    def grant(
        self, group: GroupName, slot: SlotIndex, session: Session, *, forced: bool = False
    ) -> Term:
        """Gives a vacant slot to a session under a term that no slot ever had."""
        state = self.state
        state.highest_term += 1
        term = Term(state.settings.epoch << TERM_COUNTER_BITS | state.highest_term)
        self.put_slot(
            group,
            slot,
            Slot(
                term=term,
                owner=session.handle,
                last_member=session.member,
                granted_at_ms=self.at_ms,
                forced=forced and state.feature_level >= LINEAGE_LEVEL,
            ),
        )
        return term

    # ---- sessions ----

    def open(self, opening: Opening) -> Session:
        """Begins a session. The caller has checked that the member has none."""
        state = self.state
        group = state.groups[opening.group]
        state.last_handle += 1
        lease_ms = group.spec.lease_ms or state.settings.lease_default_ms
        session = Session(
            handle=Handle(state.last_handle),
            id=opening.id,
            group=opening.group,
            member=opening.member,
            incarnation=opening.incarnation,
            address=opening.address,
            zone=opening.zone,
            region=opening.region,
            priority=opening.priority,
            weight=opening.weight,
            capacity=opening.capacity,
            nofailover=opening.nofailover,
            labels=opening.labels,
            witness=opening.witness,
            identity=opening.identity,
            drillable=opening.drillable,
            ttl_ms=min(lease_ms, state.settings.lease_max_ms),
            drift_ppm=state.settings.drift_ppm,
            opened_index=self.index,
            opened_at_ms=self.at_ms,
        )
        state.sessions[session.handle] = session
        state.handles[session.id] = session.handle
        state.renewed[session.handle] = (self.index, 0)
        members = state.mutable_members(opening.group)
        known = members.get(opening.member) or Member(id=opening.member)
        members[opening.member] = replace(
            known,
            session=session.handle,
            queued=None,
            address=session.address,
            zone=session.zone,
            region=session.region,
        )
        self.events.append(Opened(session))
        self.group_changed(opening.group)
        return session

    def end(self, session: Session, cause: Cause) -> None:
        """Ends a session and all its ownership; opens the one that its member had queued."""
        state = self.state
        del state.sessions[session.handle]
        state.handles.pop(session.id, None)
        state.renewed.pop(session.handle, None)
        group = state.groups[session.group]
        for place, slot in enumerate(self.slots(session.group)):
            if slot.owner == session.handle:
                self.vacate(session.group, SlotIndex(place), cause)
        self.events.append(Ended(session, cause, session.refused))
        self.group_changed(session.group)
        members = state.mutable_members(session.group)
        member = members[session.member]
        queued = member.queued
        members[session.member] = replace(
            member,
            session=NOBODY,
            queued=None,
            last_session=session.id,
            ended_at_ms=self.at_ms,
            ended_cause=cause,
        )
        if group.deleting:
            return
        if member.removing:
            del members[session.member]
        elif queued is not None and queued.id not in state.handles:
            self.successors[session.handle] = self.open(queued).handle
        else:
            self._forget_departed(session.group)

    def _forget_departed(self, group: GroupName) -> None:
        """Members with names made up anew at every start must not fill the state. Looks once in a
        while: a region that dies would keep everybody waiting."""
        members = self.state.members[group]
        if len(members) - len(self.state.sessions) <= 2 * DEPARTED_KEPT:
            return
        departed = [m for m in members.values() if m.session == NOBODY and not m.drained]
        if len(departed) > DEPARTED_KEPT:
            departed.sort(key=lambda member: (member.ended_at_ms, member.id))
            for member in departed[: len(departed) - DEPARTED_KEPT]:
                del self.state.mutable_members(group)[member.id]

    # ---- telling ----

    def group_changed(self, group: GroupName) -> None:
        self._changed_groups[group] = None

    def audit(self, actor: str, action: str, target: str, outcome: str = "done") -> None:
        entry = Audit(
            index=self.index,
            at_ms=self.at_ms,
            actor=actor,
            action=action,
            target=target,
            outcome=outcome,
        )
        self.state.audit = append_entry(self.state.audit, entry)

    def finish(self) -> list[Event]:
        """Writes the slots back, records the transitions, and returns everything there is to
        tell."""
        for group, slots in self._slots.items():
            found = self.state.groups[group]
            self.state.groups[group] = replace(found, slots=_trimmed(slots, found.spec.slots))
            before = self._before[group]
            self.events.append(SlotsChanged(group, tuple(before)))
            self._record(group, before, slots)
        for group in self._changed_groups:
            found_group = self.state.groups.get(group)
            if found_group is not None and found_group.deleting and not self._has_sessions(group):
                self.forget_group(group)
            self.events.append(GroupChanged(group))
        return self.events

    def forget_group(self, group: GroupName) -> None:
        """Its name is free again; `highest_term` stays, so its terms never recur."""
        self.state.groups.pop(group, None)
        self.state.members.pop(group, None)
        self.state.unshared.pop(group, None)
        self.state.history.pop(group, None)
        self.state.drills.pop(group, None)
        appointments = self.state.appointments
        for known in [known.id for known in appointments.values() if known.group == group]:
            del appointments[known]

    def _has_sessions(self, group: GroupName) -> bool:
        return any(m.session != NOBODY for m in self.state.members.get(group, {}).values())

    def _record(self, group: GroupName, before: dict[SlotIndex, Slot], slots: list[Slot]) -> None:
        moves = [
            Move(
                slot=slot,
                term=slots[slot].term if slots[slot].owner != NOBODY else Term(0),
                old=old.last_member if old.owner != NOBODY else MemberId(""),
                new=slots[slot].last_member if slots[slot].owner != NOBODY else MemberId(""),
            )
            for slot, old in before.items()
            if old.owner != slots[slot].owner
            or (slots[slot].forced and old.term != slots[slot].term)
        ]
        if not moves:
            return
        reason = self.reasons.get(group) or Reasoning(
            group=group, cause=self._causes.get(group, Cause.VACANT)
        )
        transition = Transition(
            index=self.index,
            group=group,
            at_ms=self.at_ms,
            cause=reason.cause,
            moves=tuple(moves[:MOVES_RECORDED]),
            move_count=len(moves),
            detect_ms=reason.detect_ms,
            decide_ms=reason.decide_ms,
            evidence=reason.evidence,
            actor=reason.actor,
            verdicts=reason.verdicts,
        )
        past = self.state.history.get(group, ())
        self.state.history[group] = history.append_transition(past, transition)
        self.events.append(Moved(transition))


def _trimmed(slots: list[Slot], wanted: int) -> tuple[Slot, ...]:
    """Slots beyond the group's number go once nobody owns them."""
    count = len(slots)
    while count > wanted and slots[count - 1].owner == NOBODY:
        count -= 1
    return tuple(slots[:count])
