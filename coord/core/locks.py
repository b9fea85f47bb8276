"""What distinguishes locks from services.

A *lock session* is one use of a lock. It gets at most one slot, once, and leaves no member record.
A *lock group* (`Group.lock`) has no member of a service, live or departed, so its slots are free
rather than without a primary. `coord.core.fsm.locks` grants them.

A *temporary group* is a lock group that a use has created, with the default settings. The entry
that leaves it unused removes it. All groups take their terms from one counter, so nothing has to be
remembered about its name.

A *minimum hold* keeps a slot from being granted again until some time after a lock got it. It
outlasts that lock's session. `coord.core.planning.min_holds` ends it.

A temporary group is *dormant* if only its minimum hold is left. There can be tens of thousands, so
overviews count them, and frequent work must not visit each.
"""

import re

from coord.core.ids import NO_SESSION, GroupName, SessionId
from coord.core.levels import LOCK_LEVEL
from coord.core.records import replace
from coord.core.state import (
    Cause,
    FailoverMode,
    Group,
    LockMode,
    Member,
    Opening,
    Session,
    Slot,
    State,
)

MIN_HOLD_MAX_MS = 7 * 24 * 3600 * 1000
UNMARKED_NAME = re.compile(r"lock-[A-Za-z0-9.-]*-(?P<pid>[0-9]+)-[0-9a-f]{8}")
"""The member ID of a use that the nodes have not recorded as one: it came from an earlier
`coordctl lock`, or before `LOCK_LEVEL`."""


def normalize(state: State, opening: Opening) -> Opening:
    """Recognizes an unmarked use of a lock, and drops the options that do not apply to locks."""
    if not opening.lock:
        opening = replace(opening, create=False, min_hold_ms=0)
    if state.feature_level < LOCK_LEVEL or not (opening.lock or is_unmarked_use(opening)):
        return opening
    return replace(
        opening,
        lock=opening.lock or LockMode.WAIT,
        priority=0,
        weight=100,
        capacity=1,
        nofailover=False,
        drillable=False,
        reports_serving=False,
        resume=SessionId(b""),
    )


def is_unmarked_use(session: Opening | Session) -> bool:
    """Checks everything that `coordctl lock` has always sent, so that no service is mistaken."""
    name = UNMARKED_NAME.fullmatch(session.member)
    return (
        name is not None
        and session.incarnation.endswith(f" pid {name['pid']}")
        and session.capacity == 1
        and not (session.address or session.labels or session.witness)
    )


def is_use(state: State, member: Member) -> bool:
    """Whether the record exists only for a live lock session. One with an earlier session is that
    of a service's member, whose ID a lock has taken."""
    session = state.sessions.get(member.session)
    is_new = not member.last_session or UNMARKED_NAME.fullmatch(member.id) is not None
    return session is not None and session.lock and is_new


def is_left_over(member: Member) -> bool:
    """Whether this is the record of an unmarked use that has ended."""
    departed = member.session == NO_SESSION and not member.address
    return departed and UNMARKED_NAME.fullmatch(member.id) is not None


def awaits_operator(group: Group, vacant_cause: Cause) -> bool:
    """In manual mode, a lock whose holder has crashed is not free until an operator grants it."""
    crashed = vacant_cause in (Cause.EXPIRED, Cause.WITNESSED)
    return crashed and group.spec.failover == FailoverMode.MANUAL


def keeps_min_hold(slot: Slot, cause: Cause) -> bool:
    """Whether the slot stays reserved when its owner ends. An operator's move overrides that."""
    return bool(slot.min_hold_ms) and not slot.release and cause != Cause.ASSERTED


def describe_min_hold(slot: Slot) -> str:
    """The text is replicated state."""
    return f"the minimum hold of {slot.min_hold_ms} ms that {slot.last_member} set has not ended"


def is_disposable(group: Group) -> bool:
    """Whether the group is removed once no member can be working in it."""
    return group.deleting or (group.temporary and not (group.pause or group.slots[0].min_hold_ms))


def is_dormant(state: State, group: Group) -> bool:
    return group.temporary and not (
        state.members.get(group.name) or group.pause or group.routers or group.failsafe
    )


def without_dormant(state: State) -> list[GroupName]:
    return [name for name, group in state.groups.items() if not is_dormant(state, group)]


def is_held_by_lock(state: State, slot: Slot) -> bool:
    return slot.owner != NO_SESSION and state.sessions[slot.owner].lock
