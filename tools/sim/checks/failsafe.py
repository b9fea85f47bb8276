"""The invariants of failsafe mode, in true time. They fail before two primaries overlap.

- F1: a primary whose term is over runs only while the coordinator allows for a former primary.
- F2: a deadline is at most the limit after the last committed heartbeat.
- F3: a deadline that comes from promises is covered by a promise of every member that may take
  over, and the coordinator knows that the primary may have such a deadline.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from coord.core import failsafe
from coord.core.events import Ended, Event, GroupChanged, Opened, Renewed, SlotsChanged
from coord.core.ids import TERM_COUNTER_BITS, GroupName
from coord.core.state import Cause, Group, State
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import MS, World

ROUNDING_US = 2 * MS
"""Members read their clocks in whole milliseconds."""


@dataclass(slots=True)
class _CheckedSession:
    group: GroupName
    limit_ms: int
    """The longest limit that its group has had since it was opened, and at least its lease."""
    sequence: int = -1
    renewed_us: int = 0


class FailsafeChecker:
    def __init__(
        self,
        world: World,
        members: Sequence[SimMember],
        fail: Callable[[str], None],
        *,
        excess_drift: bool,
    ) -> None:
        self.extensions = 0
        """How often promises have moved a primary's deadline."""
        self.takeovers = 0
        """Promotions that followed a primary whose last deadline came from promises."""
        self._world, self._members, self._fail = world, members, fail
        self._excess_drift = excess_drift
        self._groups: dict[GroupName, Group] = {}
        """As last committed."""
        self._quiet = False
        self._watched: set[GroupName] = set()
        """Groups that have ever been in failsafe mode."""
        self._sessions: dict[bytes, _CheckedSession] = {}
        self._promised_us: dict[str, int] = {}
        """Incarnation -> the end of its last promise."""
        self._extended_us: dict[GroupName, dict[int, int]] = {}
        """By group and term: the last deadline if promises gave it, otherwise 0."""
        self._declared_dead: dict[GroupName, int] = {}
        self._granted_at: dict[int, int] = {}
        """Term -> the log index of its grant."""

    # ---- the documented exceptions ----

    def declare_dead(self, group: GroupName, term: int) -> None:
        """An operator asserts that no primary up to this term runs. If one does, it may overlap."""
        self._declared_dead[group] = max(term, self._declared_dead.get(group, 0))

    def is_declared_dead(self, group: GroupName, term: int) -> bool:
        return term <= self._declared_dead.get(group, 0)

    def restored(self, backup: State, new: State) -> None:
        """A restored cluster waits for the limit in its backup. If a longer one was set later, the
        operator has to make sure that the old primary has stopped."""
        for member in self._members:
            view, name = member.tracker.failsafe.view, member.group
            in_use_ms = max(_limit_ms(self._groups.get(name)), view.limit_ms if view else 0)
            if in_use_ms > _limit_ms(backup.groups.get(name)):
                self.declare_dead(name, new.settings.epoch << TERM_COUNTER_BITS)
        self._groups, self._quiet = dict(new.groups), True

    # ---- events ----

    def applied(self, events: Sequence[Event], state: State, *, outdated: bool = False) -> None:
        """Called once for each committed entry, before the other checks. `outdated`: the state is
        from before a rollback."""
        changed = False
        for event in events:
            match event:
                case Renewed(_, handles, sequences, _):
                    for handle, sequence in zip(handles, sequences, strict=True):
                        live = state.sessions.get(handle)
                        known = self._sessions.get(live.id) if live else None
                        if known is not None and sequence > known.sequence:
                            known.sequence, known.renewed_us = sequence, self._world.now_us
                case Opened(session):
                    self._sessions[session.id] = _CheckedSession(session.group, session.ttl_ms)
                    changed = True
                case Ended(session, Cause.ASSERTED, _):
                    self.declare_dead(session.group, self._groups[session.group].slots[0].term)
                    changed = True
                case GroupChanged() | SlotsChanged():
                    changed = True
        if not outdated and (changed or self._quiet != bool(state.quiet_ms)):
            self._pass_on_promises(state)
            self._groups, self._quiet = dict(state.groups), bool(state.quiet_ms)
            self._watched.update(name for name, group in state.groups.items() if group.failsafe)
            for group in state.groups.values():
                self._granted_at.setdefault(group.slots[0].term, state.applied)
            for live in state.sessions.values():
                if known := self._sessions.get(live.id):
                    limit_ms = state.groups[known.group].spec.failsafe_ms
                    known.limit_ms = max(known.limit_ms, limit_ms)
            for member in self._members:
                self._check(member)

    def _pass_on_promises(self, state: State) -> None:
        """A process that replaces a successor that is gone waits for the promises made so far."""
        for name in self._watched:
            before, after = self._groups.get(name), state.groups.get(name)
            if not (before and before.failsafe and after and after.failsafe):
                continue
            for old in failsafe.provable(before.failsafe):
                if (new := failsafe.find(after.failsafe, old.member)) is None:
                    continue
                names = old.incarnation.split(failsafe.NAME_SEPARATOR)
                if old.stopped or all(name in new.incarnation for name in names):
                    promised = self._promised_us
                    promised[new.incarnation] = max(
                        promised.get(one.incarnation, 0) for one in (old, new)
                    )

    def promise_made(self, member: SimMember, incarnation: str, duration_ms: int) -> None:
        until_us = member.clock.true_us_after_node_ms(duration_ms)
        self._promised_us[incarnation] = max(until_us, self._promised_us.get(incarnation, 0))

    def authority_changed(self, member: SimMember) -> None:
        if member.group in self._watched and 0 in member.tracker.authority.terms:
            until_us = member.extended_until_us()
            terms = self._extended_us.setdefault(member.group, {})
            term = member.tracker.authority.terms[0]
            self.extensions += until_us > terms.get(term, 0)
            terms[term] = until_us
            self._check(member)

    def promoted(self, member: SimMember, term: int) -> None:
        terms = self._extended_us.get(member.group, {})
        earlier = [terms.pop(one) for one in sorted(terms) if one < term]
        self.takeovers += bool(earlier and earlier[-1])

    # ---- the invariants ----

    def _check(self, member: SimMember) -> None:
        if member.group not in self._watched or self._excess_drift:
            return
        group = self._groups.get(member.group)
        term = member.primary_terms().get(0)
        if term and not (self._quiet or _is_current(group, term) or _is_former(group, term)):
            self._report(member, term, "still runs, but the coordinator counts it as stopped")
        if until_us := member.extended_until_us():
            self._check_limit(member, until_us)
            self._check_promises(member, group, until_us)

    def _check_limit(self, member: SimMember, until_us: int) -> None:
        session = self._sessions[member.tracker.session or b""]
        beyond_us = until_us - session.renewed_us - session.limit_ms * MS
        if beyond_us > ROUNDING_US:
            self._fail(
                f"{member.key} may run for {beyond_us / MS:.1f} ms beyond the failsafe limit of "
                f"{session.limit_ms} ms"
            )

    def _check_promises(self, member: SimMember, group: Group | None, until_us: int) -> None:
        term = member.tracker.authority.terms[0]
        record = group.failsafe if group else None
        armed = record is not None and record.armed and _is_current(group, term)
        if group is None or record is None or not (armed or _is_former(group, term)):
            self._report(member, term, "relies on promises, which the coordinator does not expect")
            return
        slot = group.slots[0]
        for entry in record.successors:
            was_granted = entry.session == slot.owner and entry.since < self._granted_at[slot.term]
            may_take_over = entry.since <= record.confirmed or was_granted
            uncovered_us = until_us - max(
                self._promised_us.get(entry.incarnation, 0), self._world.now_us
            )
            if may_take_over and entry.member != member.name and uncovered_us > ROUNDING_US:
                self._report(
                    member,
                    term,
                    f"may run for {uncovered_us / MS:.1f} ms without a promise of {entry.member}",
                )

    def _report(self, member: SimMember, term: int, problem: str) -> None:
        if not self.is_declared_dead(member.group, term):
            self._fail(f"{member.key} (term {term}) {problem}")


def _limit_ms(group: Group | None) -> int:
    return group.failsafe.limit_ms if group and group.failsafe else 0


def _is_current(group: Group | None, term: int) -> bool:
    return group is not None and bool(group.slots[0].owner) and group.slots[0].term == term


def _is_former(group: Group | None, term: int) -> bool:
    return group is not None and group.failsafe is not None and term <= group.failsafe.former_term
