"""Records whether owners serve, and how long their transitions took until then."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from coord.core.commands import Serving, Taken
from coord.core.events import Event, ServingChanged, TakenOver
from coord.core.ids import GroupName, LogIndex, WallMs
from coord.core.state import Cause, Slot, State, Transition

PASSED_OVER_MIN_MS, PASSED_OVER_MAX_MS = 10_000, 600_000
"""The range in which `Member.passed_over_ms` doubles."""


def record_reports(state: State, reports: Sequence[Serving]) -> list[Event]:
    """Applies `Renew.serving`."""
    changed: dict[GroupName, None] = {}
    for report in reports:
        old = state.sessions.get(report.handle)
        if old is None:
            continue
        since_ms = old.not_serving_since_ms if old.not_serving else report.at_ms
        state.sessions[old.handle] = replace(
            old,
            reports_serving=old.reports_serving or report.reports_serving,
            not_serving=report.not_serving,
            not_serving_since_ms=since_ms if report.not_serving else WallMs(0),
        )
        changed[old.group] = None
    for name in changed:
        # A new record even if only a detail changed: caches compare its identity.
        group = state.groups[name]
        slots = tuple(_follow_owner(state, slot) for slot in group.slots)
        state.groups[name] = replace(group, slots=slots)
    return [ServingChanged(name) for name in changed]


def _follow_owner(state: State, slot: Slot) -> Slot:
    owner = state.sessions.get(slot.owner)
    not_serving = owner is not None and bool(owner.not_serving)
    return slot if slot.not_serving == not_serving else replace(slot, not_serving=not_serving)


def record_taken(state: State, entries: Sequence[Taken]) -> list[Event]:
    """Applies `Renew.taken`. A repeated entry changes nothing."""
    events: list[Event] = []
    begun: dict[GroupName, dict[int, Taken]] = defaultdict(dict)
    for taken in entries:
        session = state.sessions.get(taken.handle)
        if session is None:
            continue
        slots = state.groups[session.group].slots
        slot = slots[taken.slot] if 0 <= taken.slot < len(slots) else Slot()
        if slot.starting and (slot.owner, slot.term) == (taken.handle, taken.term):
            begun[session.group].setdefault(taken.slot, taken)
        elif not session.reports_serving:
            events += _confirm(state, session.group, taken)
    for name, by_slot in begun.items():
        events += _begin_to_serve(state, name, by_slot)
    return events


def _confirm(state: State, name: GroupName, taken: Taken) -> list[Event]:
    """For an owner that counts as serving from the grant, only the delay is recorded."""
    for transition in reversed(state.history.get(name, ())):
        if any(move.slot == taken.slot and move.term == taken.term for move in transition.moves):
            if transition.starting or transition.acknowledged_ms >= max(1, taken.delay_ms):
                return []
            updated = replace(transition, acknowledged_ms=max(1, taken.delay_ms))
            put_transition(state, updated)
            return [TakenOver(updated)]
    return []


def _begin_to_serve(state: State, name: GroupName, entries: dict[int, Taken]) -> list[Event]:
    group = state.groups[name]
    slots = list(group.slots)
    ends: dict[LogIndex, list[tuple[WallMs, int]]] = defaultdict(list)
    unknown = {slots[index].starting for index, taken in entries.items() if taken.outage_ms < 0}
    for index, taken in entries.items():
        slot = slots[index]
        ends[slot.starting].append((slot.granted_at_ms, taken.delay_ms + max(0, taken.outage_ms)))
        slots[index] = replace(slot, starting=LogIndex(0))
        if (member := state.members[name][slot.last_member]).passed_over_ms:
            served = replace(member, passed_over_ms=0, passed_over_at_ms=WallMs(0))
            state.mutable_members(name)[member.id] = served
    slowest_ms = max(group.slowest_start_ms, 1, *(one.delay_ms for one in entries.values()))
    if group.data and not group.slowest_start_ms:
        slowest_ms = 1  # A database's first start may include restoring it and cloning a standby.
    state.groups[name] = replace(group, slots=tuple(slots), slowest_start_ms=slowest_ms)
    events: list[Event] = [ServingChanged(name)]
    for granted, starts in ends.items():
        transition = _end_starts(state, name, granted, starts, partial=granted in unknown)
        if transition is not None and transition.acknowledged_ms:
            events.append(TakenOver(transition))
    return events


def record_unserved(
    state: State, name: GroupName, lost: Sequence[tuple[Slot, Cause]], at_ms: WallMs
) -> None:
    """Records that these slots, as they were, have lost their owners while starting."""
    ends: dict[tuple[LogIndex, bool], list[tuple[WallMs, int]]] = defaultdict(list)
    for slot, cause in lost:
        start = (slot.granted_at_ms, at_ms - slot.granted_at_ms)
        # Slots are rebalanced whether or not their owner has had the time to start.
        ends[slot.starting, cause != Cause.REBALANCED].append(start)
    for (granted, unserved), starts in ends.items():
        _end_starts(state, name, granted, starts, unserved=unserved)


def pass_over(state: State, name: GroupName, slot: Slot, cause: Cause, at_ms: WallMs) -> None:
    """Others are preferred to the owner of this starting slot, if it gave up or took too long.

    The period is at least twice as long as the start lasted. So members that all start slowly get
    ever more time, and do not trade the slot for ever. It doubles if the last one did not help.
    """
    if not {cause, slot.release and slot.release.cause} & {Cause.RELEASED, Cause.UNHEALTHY}:
        return
    member = state.members[name].get(slot.last_member)
    if member is None or slot.granted_at_ms < member.passed_over_at_ms:
        return  # Another slot of the same start has been counted.
    period_ms = member.passed_over_ms
    if at_ms >= member.passed_over_at_ms + period_ms:
        period_ms *= 2
    period_ms = min(max(period_ms, PASSED_OVER_MIN_MS), PASSED_OVER_MAX_MS)
    state.mutable_members(name)[member.id] = replace(
        member,
        passed_over_at_ms=at_ms,
        passed_over_ms=max(period_ms, 2 * (at_ms - slot.granted_at_ms)),
    )


def _end_starts(
    state: State,
    name: GroupName,
    index: LogIndex,
    starts: Sequence[tuple[WallMs, int]],
    *,
    unserved: bool = False,
    partial: bool = False,
) -> Transition | None:
    """Some slots of the transition at `index` are no longer starting. `starts` has the time of each
    one's latest grant, and how long it was starting from then on."""
    old = next((one for one in reversed(state.history.get(name, ())) if one.index == index), None)
    if old is None:
        return None
    delay_ms = max(1, *(max(0, at_ms - old.at_ms) + lasted_ms for at_ms, lasted_ms in starts))
    new = replace(old, starting=old.starting - len(starts), partial=old.partial or partial)
    if unserved:
        new = replace(new, unserved_ms=max(new.unserved_ms, delay_ms))
    elif not new.starting and not new.unserved_ms:
        new = replace(new, acknowledged_ms=delay_ms)
    put_transition(state, new)
    return new


def put_transition(state: State, new: Transition) -> None:
    history = state.history[new.group]
    state.history[new.group] = tuple([new if one.index == new.index else one for one in history])
