"""Handlers for routers' registrations, and for their part in a planned move.

A release request for slot 0 starts with the group's routers in `ReleaseRequest.routers`. Each is
removed when it has drained or left. The owner is asked when none remains. In a group with data,
the request is `preparing` at first, and the routers learn of it only afterwards.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from dataclasses import replace

from coord.core.commands import EndPreparation, EndRouterWait, ReportRouter
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.fsm.transfers import is_eligible, notify_owner
from coord.core.state import ROUTED_SLOT, Cause, Group, Outcome, ReleaseRequest, State

ROUTERS_MAX = 64
"""Per group. Every message of a watch lists them."""
NAMED_MAX = 4
"""The most routers that a transition's evidence names."""


def report(txn: Transaction, command: ReportRouter) -> Outcome:
    group, router = txn.state.groups.get(command.group), command.router
    if group is None:
        return rejected("NotFound", f"there is no group '{command.group}'")
    if refusal := why_refused(group, command):
        return refusal
    others = [one for one in group.routers if one.id != router.id]
    routers = others if command.leave else sorted([*others, router], key=lambda one: one.id)
    txn.state.groups[group.name] = replace(group, routers=tuple(routers))
    txn.group_changed(group.name)
    if bool(routers) != bool(group.routers):
        # The owner's roles say whether the group has routers, so they must be sent again.
        txn.put_slot(group.name, ROUTED_SLOT, group.slots[ROUTED_SLOT])
    request = group.slots[ROUTED_SLOT].release
    if request is not None and request.routers:
        # A router that registers now may have requests in flight, too.
        awaited = set(request.routers) - {router.id}
        if not _has_drained(group, command):
            awaited.add(router.id)
        _update_request(txn, group, replace(request, routers=tuple(sorted(awaited))))
    return Outcome()


def why_refused(group: Group, command: ReportRouter) -> Outcome | None:
    router = command.router
    known = next((one for one in group.routers if one.id == router.id), None)
    if known is not None and known.address != router.address:
        return rejected(
            "AlreadyExists",
            f"router '{router.id}' of group '{group.name}' is registered with the address "
            f"{known.address}; two routers must not share an ID: give this one another, or stop "
            f"that one",
        )
    if known is None and not command.leave and len(group.routers) >= ROUTERS_MAX:
        return rejected(
            "TooMuch", f"group '{group.name}' has {ROUTERS_MAX} routers, its limit; stop one"
        )
    return None


def is_renewal(group: Group, command: ReportRouter) -> bool:
    """Whether the report would leave the state as it is, so that it needs no log entry."""
    if command.leave:
        return all(one.id != command.router.id for one in group.routers)
    if command.router not in group.routers:
        return False
    request = group.slots[ROUTED_SLOT].release
    awaited = request is not None and command.router.id in request.routers
    return not (awaited and _has_drained(group, command))


def _has_drained(group: Group, command: ReportRouter) -> bool:
    slot = group.slots[ROUTED_SLOT]
    asked = slot.release is not None and not slot.release.preparing
    return command.leave or (asked and command.drained_term == slot.term)


def end_preparation(txn: Transaction, command: EndPreparation) -> Outcome:
    """The request counts as made now: the drain gets its full time, and history does not count the
    preparation, during which callers were served."""
    group = txn.state.groups.get(command.group)
    if group is None:
        return Outcome()
    txn.group_changed(group.name)  # Even without effect: the planner waits for its decision.
    request = group.slots[ROUTED_SLOT].release
    if request is not None and request.asked_index == command.asked_index and request.preparing:
        request = replace(request, preparing=False, asked_index=txn.index, asked_at_ms=txn.at_ms)
        _update_request(txn, group, request)
    return Outcome()


def end_wait(txn: Transaction, command: EndRouterWait) -> Outcome:
    group = txn.state.groups.get(command.group)
    if group is None:
        return Outcome()
    txn.group_changed(group.name)  # Even without effect: the planner waits for its decision.
    request = group.slots[ROUTED_SLOT].release
    if request is None or request.asked_index != command.asked_index or not request.routers:
        return Outcome()
    if command.abandon:
        txn.put_slot(group.name, ROUTED_SLOT, replace(group.slots[ROUTED_SLOT], release=None))
        return Outcome()
    reason = request.reason
    if command.waited_ms:
        names = ", ".join(request.routers[:NAMED_MAX])
        if len(request.routers) > NAMED_MAX:
            names += f" and {len(request.routers) - NAMED_MAX} more"
        noun = "router" if len(request.routers) == 1 else "routers"
        reason += f"; {noun} {names} did not drain within {command.waited_ms} ms"
    _update_request(txn, group, replace(request, routers=(), reason=reason))
    return Outcome()


def _update_request(txn: Transaction, group: Group, request: ReleaseRequest) -> None:
    """Stores the request. If no router remains, asks the owner or abandons the move."""
    slot = group.slots[ROUTED_SLOT]
    if not request.routers:
        request = replace(request, preparing=False)
    if not request.routers and has_lost_successor(txn.state, group):
        txn.put_slot(group.name, ROUTED_SLOT, replace(slot, release=None))
    elif request != slot.release:
        txn.put_slot(group.name, ROUTED_SLOT, replace(slot, release=request))
        if not request.routers:
            timeout_ms = group.spec.release_timeout_ms
            notify_owner(txn, group.name, ROUTED_SLOT, timeout_ms, request.reason)


def has_lost_successor(state: State, group: Group) -> bool:
    """Whether the pending move has become pointless: the owner would stop for nobody."""
    slot = group.slots[ROUTED_SLOT]
    assert slot.release is not None
    if slot.release.to:
        target = state.session_of(group.name, slot.release.to)
        return target is None or bool(target.refused)
    if slot.release.cause != Cause.DRAINED:
        return False
    sessions = state.sessions_in(group.name)
    return not any(one.handle != slot.owner and is_eligible(state, one) for one in sessions)
