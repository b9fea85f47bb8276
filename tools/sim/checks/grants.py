"""Checks every committed grant against the settings of its group and member.

Nothing here calls the planner's eligibility rules. The checker keeps its own record of what the
cluster might forget: when an owner expired, how far it had written, and which standbys it named.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from coord.core.commands import DeleteGroup, Open, SetPromotable, Transfer
from coord.core.events import Ended, Event, GroupChanged, SlotsChanged
from coord.core.ids import NO_SESSION
from coord.core.state import Cause, FailoverMode, Group, LockMode, Session, Slot, State
from coord.engine.interface import RaftEntry
from coord.wire.commands import decode_command
from tools.sim.env.clock import MS, World


class GrantChecker:
    def __init__(self, world: World, fail: Callable[[str], None], *, excess_drift: bool) -> None:
        self.progress: dict[tuple[str, str], int] = {}
        """The true progress by group and member. It never decreases."""
        self.acknowledged: dict[tuple[str, int, int], int] = {}
        """By group, slot and term: the owner's progress in its last acknowledged heartbeat."""
        self.grants: Counter[str] = Counter()
        self.regrants: Counter[str] = Counter()
        """By group: grants to the session that had just been asked to release the slot."""
        self._raft_term = 0
        self._world, self._fail, self._excess_drift = world, fail, excess_drift
        self._slots: dict[str, Sequence[Slot]] = {}
        self._promotable: dict[str, Sequence[str]] = {}
        self._expired_us: dict[tuple[str, int, int], int] = {}
        self._reserved_us: dict[tuple[str, int], float] = {}
        """By group and slot: the earliest end of the last minimum hold."""

    def restored(self) -> None:
        """The promotable standbys stay: a restore does not change who has the data."""
        self._slots, self.acknowledged = {}, {}
        self._reserved_us = {}

    def applied(self, entry: RaftEntry, events: Sequence[Event], state: State) -> None:
        """Called once for each committed entry, with the state after it."""
        if entry.raft_term != self._raft_term:  # A new leader relies on wall clocks for these.
            self._raft_term, self._reserved_us = entry.raft_term, {}
        changed = {}
        for event in events:
            match event:
                case Ended(session, Cause.EXPIRED, _):
                    for index, slot in enumerate(self._slots.get(session.group, ())):
                        if slot.owner == session.handle:
                            self._expired_us[session.group, index, slot.term] = self._world.now_us
                case Ended(session, Cause.ASSERTED, _):
                    self._forget_min_holds(session.group)
                case SlotsChanged(name, _) | GroupChanged(name):
                    changed[name] = state.groups.get(name)
        for name, group in changed.items():
            if group is None and isinstance(decode_command(entry.command), DeleteGroup):
                self._forget_min_holds(name)
            if group is not None:
                self._check_group(entry, state, group)
            self._slots[name] = group.slots if group else ()

    def _forget_min_holds(self, name: str) -> None:
        """An operator has overridden them."""
        self._reserved_us = {key: us for key, us in self._reserved_us.items() if key[0] != name}

    def _check_group(self, entry: RaftEntry, state: State, group: Group) -> None:
        command = decode_command(entry.command)
        if isinstance(command, SetPromotable) and command.heirs == group.heirs:
            self._promotable[group.name] = command.heirs
        if isinstance(command, Open) and command.opening.lock == LockMode.NO_WAIT:
            session = state.sessions.get(state.handles.get(command.opening.id, NO_SESSION))
            if session and session.lock and all(s.owner != session.handle for s in group.slots):
                self._fail(f"{group.name}/{session.member} waits, although it asked not to")
        for problem in _unused_lock(state, group):
            self._fail(problem)
        grants = command.grants if isinstance(command, Transfer) else ()
        forced = {grant.slot for grant in grants if grant.forced and grant.group == group.name}
        previous = self._slots.get(group.name, ())
        resized = 0 < len(previous) != len(group.slots)
        if group.deleting or resized or any(slot.release for slot in group.slots):
            self._forget_min_holds(group.name)
        for index, slot in enumerate(group.slots):
            before = previous[index] if index < len(previous) else Slot()
            if not slot.owner or slot.term == before.term:
                continue
            self.grants[group.name] += 1
            self.regrants[group.name] += bool(before.release and before.owner == slot.owner)
            to = state.sessions[slot.owner]
            problems = list(_hard_limits(state, group, to))
            reserved_us = self._reserved_us.get((group.name, index), 0)
            hold_ms = to.min_hold_ms * (1 - state.settings.drift_ppm / 1e6) - 2
            self._reserved_us[group.name, index] = self._world.now_us + hold_ms * MS
            if index not in forced:
                if self._world.now_us < reserved_us and not self._excess_drift:
                    problems.append("the minimum hold of the last holder")
                problems += _exclusions(state, to)
                problems += self._check_successor(
                    state, group, to, (group.name, index, before.term)
                )
                if group.lock and not before.request:
                    earlier = [one for one in _waiters(state, group) if one.handle < to.handle]
                    problems += [f"{one.member} having waited for longer" for one in earlier]
            for problem in problems:
                self._fail(f"{group.name}/{index} was granted to {to.member} despite {problem}")

    def _check_successor(
        self, state: State, group: Group, to: Session, last: tuple[str, int, int]
    ) -> Iterator[str]:
        spec, promotable = group.spec, self._promotable.get(group.name)
        # Without `data` the group is new, or its backup is older than the first list.
        if group.data and promotable and to.member not in promotable:
            yield f"not being promotable: only {', '.join(promotable)} have every commit"
        lag = self.acknowledged.get(last, 0) - self.progress.get((group.name, to.member), 0)
        if lag > spec.max_lag > 0:
            yield f"max_lag = {spec.max_lag}: it is {lag} behind the last primary"
        if last in self._expired_us and not self._excess_drift:
            waited_ms = (self._world.now_us - self._expired_us[last]) / MS
            if waited_ms + 2 < spec.hold_ms * (1 - state.settings.drift_ppm / 1e6):
                yield f"hold = {spec.hold_ms} ms: the owner expired {waited_ms:.0f} ms ago"


def _waiters(state: State, group: Group) -> list[Session]:
    owners = {slot.owner for slot in group.slots}
    return [
        session
        for session in state.sessions.values()
        if session.group == group.name
        and not (session.handle in owners or session.refused or any(_exclusions(state, session)))
    ]


def _unused_lock(state: State, group: Group) -> Iterator[str]:
    """Unless a setting delays it, the entry that frees a lock passes it to a waiter."""
    spec = group.spec
    delayed = spec.hold_ms or spec.failover == FailoverMode.MANUAL or group.failsafe
    if not group.lock or delayed or group.pause or group.deleting or state.quiet_ms:
        return
    if not all(slot.owner or slot.min_hold_ms for slot in group.slots[: spec.slots]):
        for session in _waiters(state, group):
            yield f"{group.name} is free, although {session.member} is waiting"


def _hard_limits(state: State, group: Group, to: Session) -> Iterator[str]:
    """Limits that not even `failover --to` overrides."""
    if to.refused:
        yield "its refused session"
    owned = sum(slot.owner == to.handle for slot in group.slots)
    if owned > to.capacity > 0:
        yield f"capacity = {to.capacity}: it now owns {owned}"


def _exclusions(state: State, to: Session) -> Iterator[str]:
    member = state.members[to.group][to.member]
    if to.nofailover:
        yield "nofailover"
    if member.removing:
        yield "its removal"
    if member.drained or state.drained_places.keys() & {f"zone:{to.zone}", f"region:{to.region}"}:
        yield "being drained"
