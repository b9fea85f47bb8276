"""Invariants of the replicated state.

The simulator checks them after every step, and `coordctl verify` checks them on a live cluster.
Each function returns one message for each violation.
"""

from coord.core.ids import NO_SESSION, TERM_COUNTER_BITS
from coord.core.state import State


def check(state: State) -> list[str]:
    """Checks one state. The cost grows with its size, so do not call this for every heartbeat."""
    violations: list[str] = []
    seen: dict[int, str] = {}
    ceiling = state.settings.epoch << TERM_COUNTER_BITS | state.highest_term
    for group in state.groups.values():
        for index, slot in enumerate(group.slots):
            where = f"{group.name}/{index}"
            if slot.term > ceiling:
                violations.append(f"{where} has term {slot.term}, above the highest ever granted")
            if slot.term and slot.term in seen:
                violations.append(f"term {slot.term} is used by both {seen[slot.term]} and {where}")
            seen[slot.term] = where
            if slot.owner == NO_SESSION:
                continue
            owner = state.sessions.get(slot.owner)
            if owner is None:
                violations.append(f"{where} is owned by a session that has ended")
            elif owner.group != group.name:
                violations.append(f"{where} is owned by a session of group {owner.group}")
    for handle, session in state.sessions.items():
        member = state.members.get(session.group, {}).get(session.member)
        if member is None or member.session != handle:
            violations.append(
                f"{session.group}/{session.member} does not refer to its session {handle}"
            )
        if state.handles.get(session.id) != handle:
            violations.append(f"session {handle} cannot be found by its id")
        if handle not in state.renewed:
            violations.append(f"session {handle} has no renewal")
    if len(state.handles) != len(state.sessions) or len(state.renewed) != len(state.sessions):
        violations.append("ids or renewals of ended sessions are left over")
    return violations


def check_step(before: State, after: State) -> list[str]:
    """Checks a state against a later one: terms only increase, and each term has one owner."""
    violations: list[str] = []
    if after.highest_term < before.highest_term:
        violations.append(
            f"the highest term fell from {before.highest_term} to {after.highest_term}"
        )
    for name, group in before.groups.items():
        later = after.groups.get(name)
        if later is None or later.created_at_ms != group.created_at_ms:
            continue
        for index, (old, new) in enumerate(zip(group.slots, later.slots, strict=False)):
            if new.term < old.term and new.term != 0:
                violations.append(f"{name}/{index}: term fell from {old.term} to {new.term}")
            if new.term == old.term and old.owner != new.owner and new.owner != NO_SESSION:
                violations.append(f"{name}/{index}: term {new.term} has two owners")
    return violations
