"""Remembers who last worked under a lock, so that a holder whose session has expired can learn
whether another has come between (`Roles.previous_term`). Does no I/O.

The state has only a slot's latest term, and nothing of a temporary group that is free. So each node
follows the events itself. It sees the state only after each step, which may have many entries, and
forgets a slot if it cannot tell what happened in between.
"""

from collections import Counter, OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from coord.core.events import Ended, Event, SlotsChanged
from coord.core.ids import GroupName, Handle, Term
from coord.core.state import Cause, Group, Session, State

SLOTS_MAX: Final = 20_000
"""The most slots remembered; the oldest holder goes first."""
RETAKING: Final = "retaking: "
"""Begins the incarnation of a session that only continues the work of an earlier one."""


@dataclass(slots=True)
class _Holder:
    """Every grant of the slot after `term`, up to `latest`, went to a retaking session."""

    session: Handle
    term: Term
    latest: Term


class LastHolders:
    def __init__(self, state: State) -> None:
        self._begin(state)

    def previous_term(self, group: GroupName, slot: int, term: int) -> int:
        """The last holder's term before a retaking session's `term`, or else 0."""
        holder = self._holders.get((group, slot))
        return holder.term if holder and holder.term < holder.latest == term else 0

    def follow(self, state: State, events: Sequence[Event]) -> None:
        """Records the grants of each step."""
        if state is not self._state:  # A snapshot has skipped entries.
            self._begin(state)
            return
        keys = [(e.group, slot) for e in events if isinstance(e, SlotsChanged) for slot in e.slots]
        if not keys:
            return
        ended = [event for event in events if isinstance(event, Ended)]
        released = {one.session.handle for one in ended if one.cause != Cause.EXPIRED}
        known = {self._holders[key].session for key in keys if key in self._holders}
        # Such a session may have got a slot and lost it again within this step.
        left_by_others = {
            one.session.group
            for one in ended
            if one.session.handle not in known and not _is_retaking(one.session)
        }
        for (name, index), changes in Counter(keys).items():
            group, holder = state.groups.get(name), self._holders.get((name, index))
            slot = group.slots[index] if group and index < len(group.slots) else None
            if holder and holder.session not in released:
                if slot and slot.term == holder.latest:
                    continue
                owner = state.sessions.get(slot.owner) if slot else None
                may_hide_grant = name in left_by_others or (group and not group.lock)
                if (changes == 1 or not may_hide_grant) and (not owner or _is_retaking(owner)):
                    holder.latest = slot.term if slot else holder.latest
                    continue
            self._holders.pop((name, index), None)
            if group and slot:
                self._note(group, index)

    def _begin(self, state: State) -> None:
        self._state = state
        self._holders: OrderedDict[tuple[GroupName, int], _Holder] = OrderedDict()
        for group in state.groups.values():
            for index in range(len(group.slots)):
                self._note(group, index)

    def _note(self, group: Group, index: int) -> None:
        slot = group.slots[index]
        owner = self._state.sessions.get(slot.owner)
        if owner.lock if owner else group.lock and slot.vacant_cause == Cause.EXPIRED:
            self._holders[group.name, index] = _Holder(slot.owner, slot.term, slot.term)
            if len(self._holders) > SLOTS_MAX:
                self._holders.popitem(last=False)


def _is_retaking(session: Session) -> bool:
    return session.lock and session.incarnation.startswith(RETAKING)
