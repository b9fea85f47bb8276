"""Applies `Claim` (see `coord.core.claims`)."""

from coord.core.claims import claimable
from coord.core.commands import Claim
from coord.core.events import Ended, Opened
from coord.core.fsm.transaction import Transaction
from coord.core.ids import Handle
from coord.core.records import replace
from coord.core.state import Cause, Outcome


def claim(txn: Transaction, command: Claim) -> Outcome:
    """The session also gets a new handle, so that a heartbeat, release or close that is on its way
    under the old ID has no effect. Its slots keep their terms, under which nobody has worked."""
    state = txn.state
    old = claimable(state, command.alias)
    if old is None:
        return Outcome()
    state.last_handle += 1
    handle = Handle(state.last_handle)
    new = replace(
        old, handle=handle, id=command.alias, opened_index=txn.index, opened_at_ms=txn.at_ms
    )
    del state.sessions[old.handle], state.handles[old.id], state.renewed[old.handle]
    state.sessions[handle], state.handles[new.id] = new, handle
    state.renewed[handle] = (txn.index, 0)
    members, group = state.mutable_members(old.group), state.groups[old.group]
    members[old.member] = replace(members[old.member], session=handle)
    slots = (replace(one, owner=handle) if one.owner == old.handle else one for one in group.slots)
    state.groups[old.group] = replace(group, slots=tuple(slots))
    txn.events += [Ended(old, Cause.CLOSED, "a copy of its request has claimed it"), Opened(new)]
    txn.group_changed(old.group)
    return Outcome(handle=handle)
