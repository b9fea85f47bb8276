"""Handlers that open and end sessions and move slots, and the eligibility rules they enforce.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from collections import Counter
from collections.abc import Iterable

from coord.core import failsafe
from coord.core.commands import (
    AskedRelease,
    AskRelease,
    Grant,
    Open,
    Reasoning,
    SetPromotable,
    Transfer,
)
from coord.core.events import ReleaseAsked
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.ids import NO_SESSION, GroupName, Handle, SlotIndex, Term
from coord.core.levels import GRANT_RULES_LEVEL
from coord.core.records import replace
from coord.core.serving import owner_serves
from coord.core.state import (
    ROUTED_SLOT,
    UNKNOWN_HEIRS,
    Cause,
    Group,
    Member,
    Outcome,
    ReleaseRequest,
    Session,
    State,
)

SESSIONS_MAX = 200_000
"""Live sessions per cluster. At 1 KB each, the state fits in memory and a snapshot takes
seconds."""
GRANTS_PER_ENTRY = 3_000
"""With the longest group name, and a release of every slot beside them, these fit into 1 MiB."""


def open_session(txn: Transaction, command: Open) -> Outcome:
    state, opening = txn.state, command.opening
    group = state.groups.get(opening.group)
    if group is None or group.deleting:
        return rejected(
            "NotFound",
            f"there is no group '{opening.group}'; create it with: "
            f"coordctl group create {opening.group}",
        )
    if opening.id in state.handles:
        return rejected("Conflict", "this session id is in use; open with a fresh one")
    if len(state.sessions) >= SESSIONS_MAX:
        return rejected("TooMuch", f"the cluster holds {SESSIONS_MAX} sessions, its limit")
    member = state.members.get(opening.group, {}).get(opening.member)
    live = state.sessions.get(member.session) if member else None
    if member is None or live is None:
        return Outcome(handle=txn.open(opening).handle)
    if member.removing:
        return rejected(
            "Conflict",
            f"member '{opening.member}' of group '{opening.group}' is being removed; its name is "
            f"free again within its lease of {live.ttl_ms} ms",
        )
    if opening.resume == live.id:
        waiting = replace(member, queued=opening)
        state.mutable_members(opening.group)[opening.member] = waiting
        txn.group_changed(opening.group)
        return Outcome()
    where = " ".join(filter(None, (live.address, live.incarnation))) or "an unnamed place"
    return rejected(
        "AlreadyExists",
        f"member '{opening.member}' of group '{opening.group}' is live elsewhere ({where}); two "
        "processes must not share an id: give this one another, or stop that one, or wait until "
        f"its lease of {live.ttl_ms} ms has run out",
    )


def split(command: Transfer) -> list[Transfer]:
    """Splits a transfer into log entries of bounded size. The first has all endings and releases.
    The others grant slots that it vacated, and have no effect if it did not."""
    grants = command.grants
    parts = [replace(command, grants=grants[:GRANTS_PER_ENTRY])]
    # Not the original cause: one failover must count once.
    reasons = tuple(
        Reasoning(group=reason.group, cause=Cause.VACANT, evidence="continues the last transition")
        for reason in command.reasons
    )
    for start in range(GRANTS_PER_ENTRY, len(grants), GRANTS_PER_ENTRY):
        batch = [
            replace(g, judged_owner=NO_SESSION) for g in grants[start : start + GRANTS_PER_ENTRY]
        ]
        parts.append(Transfer(grants=tuple(batch), reasons=reasons, at_ms=command.at_ms))
    return parts


def transfer(txn: Transaction, command: Transfer) -> Outcome:
    """Applies releases, then endings, then grants. Each is skipped if its precondition has
    changed."""
    state = txn.state
    txn.reasons = {reason.group: reason for reason in command.reasons}
    before = {}
    for grant in command.grants:
        slot = txn.slot(grant.group, grant.slot)
        before[grant.group, grant.slot] = slot and (slot.term, slot.owner)

    for release in command.releases:
        session = state.sessions.get(release.handle)
        slot = txn.slot(session.group, release.slot) if session else None
        if session and slot and (slot.owner, slot.term) == (release.handle, release.term):
            cause = slot.release.cause if slot.release else Cause.RELEASED
            if session.lock:
                txn.end(session, cause)
            else:
                txn.vacate(session.group, release.slot, cause)
    for ending in command.endings:
        session = state.sessions.get(ending.handle)
        if session is None:
            continue
        if ending.cause == Cause.EXPIRED and (
            state.renewed[ending.handle][0] != ending.renewed_index
        ):
            continue  # The session was renewed after the leader saw it expire.
        txn.end(session, ending.cause)

    granted = Term(0)
    owned: dict[GroupName, Counter[Handle]] = {}
    for grant in command.grants:
        if before[grant.group, grant.slot] == (grant.judged_term, grant.judged_owner):
            granted = _grant(txn, grant, owned) or granted
    _audit_failover(txn, command)
    return Outcome(term=granted)


def _audit_failover(txn: Transaction, command: Transfer) -> None:
    """Audits a failover by which an operator grants slots immediately, possibly while the owner is
    alive. One that asks the owner to release first is audited in `ask_release`."""
    asserted = all(ending.cause == Cause.ASSERTED for ending in command.endings)
    if command.request_id and asserted and not command.releases:
        for reason in command.reasons:
            if reason.actor:
                action = "failover, owner declared dead" if command.endings else "failover"
                txn.audit(reason.actor, action, reason.group, reason.evidence)


def _grant(txn: Transaction, grant: Grant, owned: dict[GroupName, Counter[Handle]]) -> Term | None:
    """Grants the slot if it is vacant by now and the successor is eligible. `owned` caches, for one
    entry, how many slots the sessions with a capacity own."""
    slot = txn.slot(grant.group, grant.slot)
    group = txn.state.groups.get(grant.group)
    to = txn.state.sessions.get(txn.successors.get(grant.to, grant.to))
    if slot is None or group is None or to is None or txn.state.quiet_ms:
        return None
    if slot.owner != NO_SESSION or group.deleting or grant.slot >= group.spec.slots:
        return None
    if to.group != grant.group or to.refused:
        return None
    if not grant.forced and (slot.min_hold_ms or not is_eligible(txn.state, to)):
        return None
    if failsafe.why_ineligible(txn.state, to, asserted=grant.former_stopped):
        return None
    if grant.former_stopped and group.failsafe is not None:
        txn.put_failsafe(group.name, failsafe.former_stopped(group.failsafe))
    if to.capacity and txn.state.feature_level >= GRANT_RULES_LEVEL:
        # Two concurrent decisions may each have counted on the same spare capacity.
        if group.name not in owned:
            owned[group.name] = Counter(one.owner for one in txn.slots(group.name))
        if at_capacity(to, owned[group.name][to.handle]):
            return None
        owned[group.name][to.handle] += 1
    return txn.grant(grant.group, grant.slot, to, forced=grant.forced)


def is_eligible(state: State, session: Session) -> bool:
    """Whether the replicated state allows granting slots to this session without force."""
    return not why_ineligible_by_state(state, session)


def why_ineligible_by_state(
    state: State,
    session: Session,
    load: int = 0,
    *,
    forced: bool = False,
    asserted: bool = False,
    as_promotable: bool = False,
) -> str:
    """The part of `ranking.why_ineligible` that apply can check, for a session that has `load`
    slots. With `forced`, only the rules that an operator cannot override. With `asserted`,
    the operator also declares every earlier primary dead. With `as_promotable`, as if its primary
    had made it promotable."""
    member = state.members[session.group].get(session.member) or Member(id=session.member)
    if session.refused:
        return f"its session is refused ({session.refused})"
    if member.removing:
        return "it is being removed"
    if at_capacity(session, load):
        return f"it is at its capacity of {session.capacity}"
    if reason := failsafe.why_ineligible(state, session, asserted=asserted):
        return reason
    if forced:
        return ""
    if member.drained:
        return f"it is drained ({member.drained})"
    restart = state.groups[session.group].restart
    if restart is not None and restart.withdrawn == session.member:
        return "it is being restarted"
    if place := drained_place(state, session):
        return f"{place.replace(':', ' ')} is drained ({state.drained_places[place]})"
    if may_lack_data(state, session) and not as_promotable:
        if state.groups[session.group].heirs == UNKNOWN_HEIRS:
            return "it may lack commits made after the backup that coord was restored from"
        return "it may lack what the last primary promised to keep"
    if session.nofailover:
        return "it asked never to become primary (nofailover)"
    return ""


def must_hold(group: Group, cause: Cause) -> bool:
    """Whether `hold` delays the next grant, because only a timeout shows that the owner stopped."""
    return bool(group.spec.hold_ms) and cause in (Cause.EXPIRED, Cause.RESTORED)


def at_capacity(session: Session, load: int) -> bool:
    return 0 < session.capacity <= load


def count_slots(state: State, group: Group, free: Iterable[SlotIndex] = ()) -> Counter[Handle]:
    """How many slots each session owns or is being handed, not counting the `free` ones."""
    slots = list(group.slots)
    for index in sorted(set(free), reverse=True):
        del slots[index]
    counts = Counter([slot.owner for slot in slots])
    for member in [slot.release.to for slot in slots if slot.release]:
        if (target := state.session_of(group.name, member)) is not None:
            counts[target.handle] += 1
    return counts


def may_lack_data(state: State, session: Session) -> bool:
    """Whether this member may lack commits that the group's last primary acknowledged."""
    heirs = state.groups[session.group].heirs
    return bool(heirs) and session.member not in heirs


def set_promotable(txn: Transaction, command: SetPromotable) -> Outcome:
    slot, group = txn.slot(command.group, command.slot), txn.state.groups.get(command.group)
    if group is None or slot is None or slot.owner == NO_SESSION or slot.term != command.term:
        return rejected(
            "Conflict",
            f"only the present owner of slot {command.slot} of group '{command.group}' names its "
            f"heirs, and term {command.term} is over",
        )
    if group.data and group.data not in (command.data, command.replaces_data):
        return rejected(
            "Conflict",
            f"group '{command.group}' has the data {group.data}, not {command.data or 'none'}; if "
            f"that is lost for good, delete the group and create it again",
        )
    old, new = group.lineage, command.lineage
    changed = replace(group, data=command.data, heirs=command.heirs, lineage=new)
    if old and new and old.term == new.term and new.sequence <= old.sequence and changed != group:
        return rejected("Conflict", f"group '{command.group}' has a newer lineage record")
    if group.data and group.data != command.data:
        changed = replace(changed, progress=0)
    txn.state.groups[command.group] = changed
    if new is None or (group.data, group.heirs) != (command.data, command.heirs):
        txn.group_changed(command.group)
    return Outcome(term=slot.term)


def drained_place(state: State, session: Session) -> str:
    """The session's zone or region (such as "zone:b") if it is drained, otherwise empty."""
    if state.drained_places:
        for place in (f"zone:{session.zone}", f"region:{session.region}"):
            if place in state.drained_places:
                return place
    return ""


def ask_release(txn: Transaction, command: AskRelease) -> Outcome:
    """Records release requests. The owner must then release the slot, or it loses its session.
    If the group has routers, they drain first: see `routers`."""
    rejection: Outcome | None = None
    done = 0
    remaining = _remaining_moves(txn.state, command)
    load: dict[GroupName, Counter[Handle]] = {}
    for item in command.asked:
        slot = txn.slot(item.group, item.slot)
        group = txn.state.groups.get(item.group)
        if slot is None or group is None or slot.owner == NO_SESSION or slot.term != item.term:
            rejection = rejected(
                "Conflict",
                f"slot {item.slot} of group '{item.group}' changed hands meanwhile; look again "
                f"with: coordctl status",
            )
            continue
        if command.cancel:
            if slot.release is not None:
                txn.put_slot(item.group, item.slot, replace(slot, release=None))
                done += 1
            continue
        if slot.release is not None:
            to = slot.release.to or "the best member"
            rejection = rejected(
                "Conflict",
                f"slot {item.slot} of group '{item.group}' is being handed over to {to} already",
            )
            continue
        if remaining.get(item.group, 1) <= 0:
            rejection = rejected(
                "Conflict",
                f"group '{item.group}' moves no more than {group.spec.max_moves} slots at a time",
            )
            continue
        if problem := _reserve_target(txn.state, item, load, forced=command.forced):
            message = f"'{item.to}' cannot take over '{item.group}': {problem}"
            rejection = rejected("Conflict", message)
            continue
        if item.group in remaining:
            remaining[item.group] -= 1
        drains = item.slot == ROUTED_SLOT and owner_serves(slot)
        routers = tuple(router.id for router in group.routers) if drains else ()
        # Only a member with data has anything to prepare, and an older one would not answer.
        prepares = bool(routers and group.data) and txn.state.sessions[slot.owner].reports_serving
        request = ReleaseRequest(
            to=item.to,
            cause=command.cause,
            forced=command.forced,
            reason=command.reason,
            actor=command.actor,
            asked_index=txn.index,
            asked_at_ms=txn.at_ms,
            routers=routers,
            preparing=prepares and not command.forced,
        )
        txn.put_slot(item.group, item.slot, replace(slot, release=request))
        if not request.routers:
            notify_owner(txn, item.group, item.slot, group.spec.release_timeout_ms, command.reason)
        done += 1
    if done == 0 and rejection is not None:
        return rejection
    if command.actor:
        target = ", ".join(f"{item.group}/{item.slot}" for item in command.asked[:4])
        txn.audit(command.actor, command.cause.name.lower(), target, command.reason or "asked")
    return Outcome()


def _reserve_target(
    state: State, item: AskedRelease, load: dict[GroupName, Counter[Handle]], *, forced: bool
) -> str:
    """Counts the slot for its target in `load`, or returns why the target would be refused: that
    may have changed since the leader checked it."""
    if not item.to or state.feature_level < GRANT_RULES_LEVEL:
        return ""
    target = state.session_of(item.group, item.to)
    if target is None:
        return "it is not live"
    if item.group not in load:
        load[item.group] = count_slots(state, state.groups[item.group])
    if state.groups[item.group].slots[item.slot].owner == target.handle:
        return ""  # A forced grant to the same owner needs no further capacity.
    problem = why_ineligible_by_state(state, target, load[item.group][target.handle], forced=forced)
    if not problem:
        load[item.group][target.handle] += 1
    return problem


def _remaining_moves(state: State, command: AskRelease) -> dict[GroupName, int]:
    """How many more slots may start to move in each group that has `max_moves`. Apply checks this
    for rebalancing; the planner also limits drains and removals."""
    if command.cause != Cause.REBALANCED or command.cancel:
        return {}
    groups = {item.group: state.groups.get(item.group) for item in command.asked}
    return {
        name: group.spec.max_moves - sum(slot.release is not None for slot in group.slots)
        for name, group in groups.items()
        if group is not None and group.spec.max_moves
    }


def notify_owner(
    txn: Transaction, group: GroupName, slot: SlotIndex, timeout_ms: int, reason: str
) -> None:
    current = txn.slot(group, slot)
    assert current is not None
    txn.events.append(ReleaseAsked(current.owner, group, slot, current.term, reason, timeout_ms))
