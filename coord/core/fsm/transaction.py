"""The changes and events of one log entry while it is being applied.

Groups keep their slots in tuples, so that copying the state is cheap. An entry that moves 100 of
10,000 slots must not copy the tuple 100 times, so a transaction edits the slots in lists and writes
them back once, with one transition per group.
"""

from collections.abc import Sequence

from coord.core import failsafe, history, locks
from coord.core.audit import append_entry
from coord.core.commands import Reasoning
from coord.core.events import (
    Ended,
    Event,
    FailsafeChanged,
    GroupChanged,
    Moved,
    Opened,
    SlotsChanged,
)
from coord.core.fsm.serving import pass_over, record_unserved
from coord.core.ids import (
    NO_SESSION,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.levels import (
    DOWNTIME_LEVEL,
    GRANT_RULES_LEVEL,
    LINEAGE_LEVEL,
    LOCK_LEVEL,
    MANY_HOLDS_LEVEL,
)
from coord.core.records import replace
from coord.core.state import (
    DEPARTED_KEPT,
    MOVES_RECORDED,
    Audit,
    Cause,
    Failsafe,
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
    """Applies one entry's changes to the state. There is no rollback: handlers validate first."""

    def __init__(self, state: State, index: LogIndex, at_ms: int) -> None:
        self.state = state
        self.index = index
        self.at_ms = WallMs(at_ms)
        self.events: list[Event] = []
        self.reasons: dict[GroupName, Reasoning] = {}
        self.successors: dict[Handle, Handle] = {}
        """Maps each session that ended in this entry to the queued session that replaced it."""
        self.ended_locks: dict[Handle, GroupName] = {}
        """The lock sessions that ended in this entry."""
        self._expired_locks: dict[Handle, SessionId] = {}
        self._slots: dict[GroupName, list[Slot]] = {}
        self._vacated: dict[tuple[GroupName, SlotIndex], Cause] = {}
        self._before: dict[GroupName, dict[SlotIndex, Slot]] = {}
        self._causes: dict[GroupName, Cause] = {}
        self._changed_groups: dict[GroupName, None] = {}
        self._unserved: dict[GroupName, dict[SlotIndex, Cause]] = {}
        """The slots that were vacated while they were starting."""

    # ---- slots ----

    def slot(self, group: GroupName, slot: SlotIndex) -> Slot | None:
        record = self.state.groups.get(group)
        slots = self._slots.get(group) or (record.slots if record else ())
        return slots[slot] if 0 <= slot < len(slots) else None

    def slots(self, group: GroupName) -> Sequence[Slot]:
        return self._slots.get(group) or self.state.groups[group].slots

    def put_slot(self, group: GroupName, slot: SlotIndex, new: Slot) -> None:
        if group not in self._slots:
            self._slots[group] = list(self.state.groups[group].slots)
        self._before.setdefault(group, {}).setdefault(slot, self._slots[group][slot])
        self._slots[group][slot] = new

    def vacate(self, group: GroupName, slot: SlotIndex, cause: Cause) -> None:
        """Removes the slot's owner. The slot keeps the term of its last grant."""
        old = self.slot(group, slot)
        if old is None:
            return
        self._causes.setdefault(group, cause)
        self._vacated[group, slot] = cause
        if old.starting:
            self._unserved.setdefault(group, {})[slot] = cause
        keep_request = self.state.feature_level >= GRANT_RULES_LEVEL
        reason = self.reasons.get(group) or Reasoning(group=group, cause=Cause.NONE)
        whole = self.state.feature_level >= DOWNTIME_LEVEL and not self.state.groups[group].lock
        self.put_slot(
            group,
            slot,
            replace(
                old,
                owner=NO_SESSION,
                vacant_since_ms=self.at_ms,
                vacant_cause=cause,
                vacant_detect_ms=reason.detect_ms + (reason.decide_ms if whole else 0),
                vacant_recorded=reason.cause if whole else Cause.NONE,
                vacant_partial=reason.partial,
                release=None,
                vacant_request=old.release if keep_request else None,
                starting=LogIndex(0),
                not_serving=False,
                loss_report="",
                min_hold_ms=old.min_hold_ms if locks.keeps_min_hold(old, cause) else 0,
            ),
        )
        if record := self.state.groups[group].failsafe:
            self.put_failsafe(group, failsafe.vacated(record))

    def grant(
        self, group: GroupName, slot: SlotIndex, session: Session, *, forced: bool = False
    ) -> Term:
        """Grants a vacant slot to a session, with a term that no slot has had before."""
        state = self.state
        state.highest_term += 1
        term = state.last_term
        self.put_slot(
            group,
            slot,
            Slot(
                term=term,
                owner=session.handle,
                last_member=session.member,
                granted_at_ms=self.at_ms,
                forced=forced and state.feature_level >= LINEAGE_LEVEL,
                starting=self.index if session.reports_serving else LogIndex(0),
                not_serving=bool(session.not_serving),
                min_hold_ms=session.min_hold_ms,
            ),
        )
        if (record := state.groups[group].failsafe) and not session.lock:
            self.put_failsafe(group, replace(record, armed=True))
        return term

    def put_failsafe(self, name: GroupName, record: Failsafe) -> None:
        group = self.state.groups[name]
        settled = failsafe.settle(failsafe.without_left(record, self.index), group.spec)
        if settled != group.failsafe:
            self.state.groups[name] = replace(group, failsafe=settled)
            self.events.append(FailsafeChanged(name))
            self.group_changed(name)

    # ---- sessions ----

    def open(self, opening: Opening) -> Session:
        """Opens a session. The caller has checked that the member has none."""
        state = self.state
        group = state.groups[opening.group]
        state.last_handle += 1
        chosen_ms = opening.lease_ms if group.temporary else 0
        lease_ms = chosen_ms or group.spec.lease_ms or state.settings.lease_default_ms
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
            host_clock=opening.host_clock,
            reports_serving=opening.reports_serving,
            lock=bool(opening.lock),
            min_hold_ms=opening.min_hold_ms,
            ttl_ms=min(lease_ms, state.settings.lease_max_ms),
            drift_ppm=state.settings.drift_ppm,
            opened_index=self.index,
            opened_at_ms=self.at_ms,
        )
        state.sessions[session.handle] = session
        state.handles[session.id] = session.handle
        state.renewed[session.handle] = (self.index, 0)
        members = state.mutable_members(opening.group)
        member = members.get(opening.member) or Member(id=opening.member)
        members[opening.member] = replace(
            member,
            session=session.handle,
            queued=None,
            address=session.address,
            zone=session.zone,
            region=session.region,
        )
        if session.lock:
            self.note_lock_use(group.name)
        elif group.lock:
            state.groups[group.name] = replace(group, lock=False)
        self.events.append(Opened(session))
        self.group_changed(opening.group)
        return session

    def end(self, session: Session, cause: Cause) -> None:
        """Ends a session, vacates its slots, and opens the member's queued session if there is
        one."""
        state = self.state
        is_use = session.lock and locks.is_use(state, state.members[session.group][session.member])
        del state.sessions[session.handle]
        state.handles.pop(session.id, None)
        state.renewed.pop(session.handle, None)
        group = state.groups[session.group]
        if group.failsafe is not None:
            self._end_in_failsafe(group.failsafe, session, cause)
        for index, slot in enumerate(self.slots(session.group)):
            if slot.owner == session.handle:
                self.vacate(session.group, SlotIndex(index), cause)
        self.events.append(Ended(session, cause, session.refused))
        self.group_changed(session.group)
        members = state.mutable_members(session.group)
        member = members[session.member]
        queued = member.queued
        members[session.member] = replace(
            member,
            session=NO_SESSION,
            queued=None,
            last_session=session.id,
            ended_at_ms=self.at_ms,
            ended_cause=cause,
        )
        if session.lock:
            self.ended_locks[session.handle] = session.group
            if cause == Cause.EXPIRED:
                self._expired_locks[session.handle] = session.id
        if group.deleting:
            return
        if member.removing or (is_use and queued is None):
            del members[session.member]
        elif queued is not None and queued.id not in state.handles:
            self.successors[session.handle] = self.open(queued).handle
        elif state.feature_level >= LOCK_LEVEL and locks.is_unmarked_use(session):
            self.note_lock_use(session.group)
        else:
            self._forget_departed(session.group)

    def note_lock_use(self, name: GroupName) -> None:
        """Makes this a lock group unless a service uses it, and drops what earlier uses left."""
        state, group = self.state, self.state.groups[name]
        if group.lock:
            return
        has_service = bool(group.data)
        for member in list(state.members[name].values()):
            if locks.is_left_over(member):
                del state.mutable_members(name)[member.id]
            else:
                has_service = has_service or not locks.is_use(state, member)
        if not has_service:
            state.groups[name] = replace(group, lock=True)
        self.group_changed(name)

    def _end_in_failsafe(self, record: Failsafe, session: Session, cause: Cause) -> None:
        slot = self.slots(session.group)[0]
        if slot.owner == session.handle and cause in (Cause.EXPIRED, Cause.RESTORED):
            record = failsafe.owner_expired(record, session, slot.term)
        entry = failsafe.find(record, session.member)
        if cause == Cause.WITNESSED and entry and "" != entry.witness == session.witness:
            record = failsafe.stopped(record, entry)
        if self.state.members[session.group][session.member].removing:
            record = failsafe.removed(record, session.member, self.index)
        elif cause == Cause.CLOSED:
            record = failsafe.left(record, session.member, self.index)
        self.put_failsafe(session.group, record)

    def _forget_departed(self, group: GroupName) -> None:
        """Drops the oldest members without a session, so that members which pick a new ID at every
        start do not fill the state. Works in batches: doing it for every session would stall the
        node when a whole region fails."""
        members = self.state.members[group]
        if len(members) - len(self.state.sessions) <= 2 * DEPARTED_KEPT:
            return
        departed = [m for m in members.values() if m.session == NO_SESSION and not m.drained]
        if len(departed) > DEPARTED_KEPT:
            departed.sort(key=lambda member: (member.ended_at_ms, member.id))
            for member in departed[: len(departed) - DEPARTED_KEPT]:
                del self.state.mutable_members(group)[member.id]

    # ---- events and audit log ----

    def group_changed(self, group: GroupName) -> None:
        self._changed_groups[group] = None

    def all_groups_changed(self) -> None:
        """For a change of who may be granted a slot, which does not concern a dormant group."""
        state = self.state
        skips_dormant = state.feature_level >= MANY_HOLDS_LEVEL
        for name in locks.without_dormant(state) if skips_dormant else state.groups:
            self.group_changed(name)

    @property
    def changed_groups(self) -> list[GroupName]:
        return list(self._changed_groups)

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
        """Writes the slots back, records the transitions, and returns the entry's events."""
        for group, causes in self._unserved.items():
            self._end_starts(group, causes)
        for group, slots in self._slots.items():
            record = self.state.groups[group]
            self.state.groups[group] = replace(record, slots=trim_slots(slots, record.spec.slots))
            before = self._before[group]
            self.events.append(SlotsChanged(group, tuple(before)))
            self._record_transition(group, before, slots)
        for group in self._changed_groups:
            changed = self.state.groups.get(group)
            if changed is not None and locks.is_disposable(changed) and not self._is_in_use(group):
                self.forget_group(group)
            self.events.append(GroupChanged(group))
        return self.events

    def _end_starts(self, group: GroupName, causes: dict[SlotIndex, Cause]) -> None:
        slots, lost = self._slots[group], []
        for index, cause in causes.items():
            old = self._before[group][index]
            pass_over(self.state, group, old, cause, self.at_ms)
            if _is_move(old, slots[index]):
                lost.append((old, cause))
            else:  # No transition is recorded, so the earlier one goes on.
                slots[index] = replace(slots[index], starting=old.starting)
        record_unserved(self.state, group, lost, self.at_ms)

    def forget_group(self, group: GroupName) -> None:
        """Deletes a group. `highest_term` stays, so a new group of that name never reuses a
        term."""
        if removed := self.state.groups.pop(group, None):
            self.state.count_group(removed, -1)
        self.state.members.pop(group, None)
        self.state.unshared.pop(group, None)
        self.state.history.pop(group, None)
        self.state.drills.pop(group, None)
        appointments = self.state.appointments
        for id_ in [one.id for one in appointments.values() if one.group == group]:
            del appointments[id_]

    def _is_in_use(self, group: GroupName) -> bool:
        """Whether a member may still work in it, so that no new group may have its name."""
        if (record := self.state.groups[group].failsafe) and record.former_term:
            return True
        return any(m.session != NO_SESSION for m in self.state.members.get(group, {}).values())

    def _record_transition(
        self, group: GroupName, before: dict[SlotIndex, Slot], slots: list[Slot]
    ) -> None:
        moves = [
            move
            for slot, old in before.items()
            if (_is_move(old, slots[slot]) or self._ends_downtime(group, old, slots[slot]))
            and (move := self._recorded_move(group, slot, old, slots[slot]))
        ]
        if not moves:
            return
        reason = self.reasons.get(group) or Reasoning(
            group=group, cause=self._causes.get(group, Cause.VACANT)
        )
        if group not in self.reasons and self.state.feature_level >= DOWNTIME_LEVEL:
            reason = replace(reason, partial=reason.cause == Cause.RESTORED)
        evidence = reason.evidence
        for move in moves:
            if report := before[move.slot].loss_report:
                evidence = history.with_report(evidence, move.old, report)
        granted = [slots[move.slot] for move in moves if move.new]
        # A lock's holder serves from its grant, and never reports that.
        to_locks = granted and all(locks.is_held_by_lock(self.state, slot) for slot in granted)
        transition = Transition(
            index=self.index,
            group=group,
            at_ms=self.at_ms,
            cause=reason.cause,
            moves=tuple(moves[:MOVES_RECORDED]),
            move_count=len(moves),
            detect_ms=reason.detect_ms,
            decide_ms=reason.decide_ms,
            acknowledged_ms=1 if to_locks else 0,
            evidence=evidence,
            actor=reason.actor,
            verdicts=reason.verdicts,
            partial=reason.partial,
            exempt=reason.exempt,
            starting=sum(slots[move.slot].starting == self.index for move in moves),
        )
        past = self.state.history.get(group, ())
        self.state.history[group] = history.append_transition(past, transition)
        self.events.append(Moved(transition))

    def _ends_downtime(self, group: GroupName, old: Slot, new: Slot) -> bool:
        """Whether an owner gets its slot again, after a time without service that no earlier
        transition covers."""
        reason = self.reasons.get(group)
        if reason is None or self.state.feature_level < DOWNTIME_LEVEL:
            return False
        return (
            old.term != new.term and not old.starting and (reason.partial or reason.detect_ms > 0)
        )

    def _recorded_move(
        self, group: GroupName, slot: SlotIndex, old: Slot, new: Slot
    ) -> Move | None:
        """Of what locks do among themselves, only an operator's move and a lost lease are recorded.
        The latter has no successor, so that it counts as no failover."""
        owner = self.state.sessions.get(new.owner)
        from_service = old.owner != NO_SESSION and old.owner not in self.ended_locks
        to_service = owner is not None and not owner.lock
        if not (from_service or to_service or old.request or new.forced):
            if self._vacated.get((group, slot), Cause.CLOSED) in (Cause.CLOSED, Cause.RELEASED):
                return None
            new = Slot()
        return Move(
            slot=slot,
            term=new.term if new.owner != NO_SESSION else Term(0),
            old=old.last_member if old.owner != NO_SESSION else MemberId(""),
            new=new.last_member if new.owner != NO_SESSION else MemberId(""),
            lock_session=self._expired_locks.get(old.owner, SessionId(b"")),
        )


def _is_move(old: Slot, new: Slot) -> bool:
    is_notable = new.forced or bool(old.loss_report)
    return old.owner != new.owner or (is_notable and old.term != new.term)


def trim_slots(slots: Sequence[Slot], configured: int) -> tuple[Slot, ...]:
    """Drops trailing slots beyond the configured number once they are vacant."""
    count = len(slots)
    while count > configured and slots[count - 1].owner == NO_SESSION:
        count -= 1
    return tuple(slots[:count])
