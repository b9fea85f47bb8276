"""Invariants of the replicated state.

The simulator checks them at intervals, and `coordctl verify` checks them on a live cluster.
"""

from collections import Counter

from coord.core.ids import NO_SESSION
from coord.core.locks import is_disposable
from coord.core.state import Group, State


def check(state: State) -> list[str]:
    """Returns one message for each violation. The cost grows with the size of the state, so do not
    call this for every heartbeat."""
    violations: list[str] = []
    seen: dict[int, str] = {}
    ceiling = state.last_term
    if state.temporary_counts != Counter(g.creator for g in state.groups.values() if g.temporary):
        violations.append("the counts of temporary groups do not match the groups")
    for group in state.groups.values():
        violations += [f"{group.name}: {problem}" for problem in _check_failsafe(group)]
        in_use = group.failsafe or any(
            m.session for m in state.members.get(group.name, {}).values()
        )
        if group.temporary and is_disposable(group) and not in_use:
            violations.append(f"the temporary group {group.name} is left over")
        for index, slot in enumerate(group.slots):
            where = f"{group.name}/{index}"
            if slot.term > ceiling:
                violations.append(f"{where} has term {slot.term}, above the highest ever granted")
            if slot.term and slot.term in seen:
                violations.append(f"term {slot.term} is used by both {seen[slot.term]} and {where}")
            seen[slot.term] = where
            if slot.owner == NO_SESSION:
                if slot.starting or slot.not_serving:
                    violations.append(f"{where} is vacant, but starting or failing")
                continue
            owner = state.sessions.get(slot.owner)
            if owner is None:
                violations.append(f"{where} is owned by a session that has ended")
            elif owner.group != group.name:
                violations.append(f"{where} is owned by a session of group {owner.group}")
            elif slot.not_serving != bool(owner.not_serving):
                violations.append(f"{where} and its owner disagree on whether it serves")
    for handle, session in state.sessions.items():
        member = state.members.get(session.group, {}).get(session.member)
        if member is None or member.session != handle:
            violations.append(
                f"{session.group}/{session.member} does not refer to its session {handle}"
            )
        if not session.lock and (home := state.groups.get(session.group)) and home.lock:
            violations.append(f"{session.group} is a lock group, but {session.member} is no lock")
        if state.handles.get(session.id) != handle:
            violations.append(f"session {handle} cannot be found by its id")
        if handle not in state.renewed:
            violations.append(f"session {handle} has no renewal")
    if len(state.handles) != len(state.sessions) or len(state.renewed) != len(state.sessions):
        violations.append("ids or renewals of ended sessions are left over")
    return violations


def _check_failsafe(group: Group) -> list[str]:
    record, limit_ms = group.failsafe, group.spec.failsafe_ms
    if record is None:
        return ["failsafe mode is on, but has no record"] if limit_ms else []
    members = {entry.member for entry in record.successors}
    owner = group.slots[0].owner
    registered = owner != NO_SESSION and any(entry.session == owner for entry in record.successors)
    versions = [record.confirmed, record.tested, *(entry.since for entry in record.successors)]
    checks = [
        (len(group.slots) == 1, "failsafe mode is in force with several slots"),
        (len(members) == len(record.successors), "a successor is listed twice"),
        (max(versions) <= record.version, "the successor set has a change later than its version"),
        (record.limit_ms >= limit_ms, "the failsafe record has a shorter limit than the group"),
        (registered or not record.armed, "an owner that is not a successor may outlast its lease"),
        (record.armed or not registered, "the owner would not be waited for after an expiry"),
        (record.former_wait_ms or not record.former_term, "there is no wait for a former primary"),
    ]
    return [message for valid, message in checks if not valid]
