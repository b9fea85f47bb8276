"""The safety invariants, checked with access to true time and the state of every node.

- I1: each term of a slot has one owner.
- I2: terms increase.
- I3: at most one member acts as primary of a slot at any time.
- I4: nothing that was acknowledged is lost.
- I5: equal logs give equal states.
- I6: an expiry is based on the latest renewal.
- I7: a state equals the replay of its log.
- I8: a term that was given up is never resumed.
- I9: terms, session IDs and handles are never reused.
"""

from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import dataclass, field

from coord.core import invariants
from coord.core.claims import original_id
from coord.core.events import Answered, Ended, Event, Moved, Opened, Passed, Renewed, SlotsChanged
from coord.core.ids import GroupName, SessionId, SlotIndex
from coord.core.schedule import Appointment
from coord.core.state import Cause, Outcome, State
from coord.engine.interface import RaftEntry, RolledBack
from coord.engine.raft.validation import entry_at
from coord.errors import StorageError
from coord.wire.states import decode_state, encode_state
from tools.sim.checks.elections import ElectionChecker
from tools.sim.checks.failsafe import FailsafeChecker
from tools.sim.checks.grants import GrantChecker
from tools.sim.checks.outcomes import OutcomeChecker
from tools.sim.checks.reads import ReadChecker
from tools.sim.checks.vouching import VouchingChecker
from tools.sim.cluster.identity import DAMAGED, ROLLED_BACK
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import World

FULL_COMPARE_EVERY = 100
"""Full states are compared only at every nth index, because the cost grows with the state."""
LOG_RECORDS = (
    *("last_applied", "_last_term", "_log", "digests", "_encoded_states", "_leaders"),
    *("_started_operations", "_outcomes", "_sessions", "_handles", "_committed_heartbeats"),
)
"""The fields of `SafetyChecker` that a restore clears, and a rollback of all nodes sets back."""


@dataclass(slots=True)
class SafetyChecker:
    """Collects violations as messages. The first one ends the run."""

    world: World
    members: Sequence[SimMember]
    brief_outages: bool = False
    """See `Options.brief_outages`."""
    excess_drift: bool = False
    """See `Options.excess_drift`. Two members may then act as primary at once. Fencing by term and
    all invariants of the log must still hold."""
    violations: list[str] = field(default_factory=list)
    trace: Callable[[str], None] | None = None
    """Receives a message for each notable event, if set."""
    last_applied: int = 0
    """The highest index applied on any node. Clients may have seen it."""
    _last_term: int = 0
    """An upper bound for the Raft term in which that index was committed."""
    expired: int = 0
    """The number of sessions that expired."""
    rollback_unnoticed: bool = False
    """Meanwhile the nodes' decisions are not checked, but what members do is."""
    _log: dict[int, tuple[int, bytes]] = field(default_factory=dict)
    """Index -> Raft term and command, as first applied on any node."""
    digests: dict[int, bytes] = field(default_factory=dict)
    """The state's digest at every index."""
    _encoded_states: dict[int, bytes] = field(default_factory=dict)
    _leaders: dict[int, str] = field(default_factory=dict)
    owners: dict[tuple[str, int, int], str] = field(default_factory=dict)
    """(group, slot, term) -> the member and session that it was granted to."""
    handovers: set[tuple[str, int, int]] = field(default_factory=set)
    """The (group, slot, term) whose owners were asked to release them."""
    _started_operations: dict[tuple[str, int], str] = field(default_factory=dict)
    """Scheduled operations that were started: (ID, due time) -> node."""
    _sessions: dict[SessionId, int] = field(default_factory=dict)
    """Every session ID ever opened, with its handle."""
    _handles: dict[int, SessionId] = field(default_factory=dict)
    _outcomes: dict[str, Outcome] = field(default_factory=dict)
    """The outcome of every applied request."""
    _committed_heartbeats: dict[int, int] = field(default_factory=dict)
    """Handle -> the newest heartbeat that was committed."""
    _last_authority: dict[str, tuple[int, dict[int, int]]] = field(default_factory=dict)
    """Host -> the end of its last lease, and the terms that it held under it."""
    _used_terms: set[tuple[str, int, int]] = field(default_factory=set)
    """Terms under which a member has acted as primary."""
    _written: dict[tuple[str, int], int] = field(default_factory=dict)
    """(group, slot) -> the highest term that a fenced resource has seen."""

    grants: GrantChecker = field(init=False)
    failsafe: FailsafeChecker = field(init=False)
    outcomes: OutcomeChecker = field(init=False)
    reads: ReadChecker = field(init=False)
    vouching: VouchingChecker = field(init=False)
    _elections: ElectionChecker = field(init=False)

    def __post_init__(self) -> None:
        self.grants = GrantChecker(self.world, self.fail, excess_drift=self.excess_drift)
        self.failsafe = FailsafeChecker(
            self.world, self.members, self.fail, excess_drift=self.excess_drift
        )
        self.vouching = VouchingChecker(self.world, self.fail, excess_drift=self.excess_drift)
        self.outcomes = OutcomeChecker(self.fail)
        self.reads = ReadChecker(self.world, self.fail)
        self._elections = ElectionChecker(self.fail)

    def fail(self, violation: str) -> None:
        self.violations.append(f"at {self.world.now_us / 1e6:.6f} s: {violation}")

    def restored(self) -> None:
        """Resets the log records when a new cluster is restored from a backup. Pending requests
        will be sent again. Past grants and the members' leases still count."""
        self.grants.restored()
        self.vouching.restored()
        for name in LOG_RECORDS:
            setattr(self, name, type(getattr(self, name))())
        self._elections = ElectionChecker(self.fail)

    def copy_log_records(self) -> dict[str, object]:
        return {name: copy(getattr(self, name)) for name in LOG_RECORDS}

    def rolled_back(self, records: dict[str, object]) -> None:
        """All nodes return to the time of `copy_log_records`."""
        self.restored()
        self.rollback_unnoticed = True
        for name, value in records.items():
            setattr(self, name, copy(value))

    # ---- nodes ----

    def stopped(self, node: SimNode, error: StorageError) -> None:
        if self.trace is not None:
            self.trace(f"{node.name} stops: {error.message.split('. ')[0]}")
        if isinstance(error, RolledBack) and node.status not in (DAMAGED, ROLLED_BACK):
            self.fail(f"{node.name} lost acknowledged entries although its disk was intact")

    def started(self, node: SimNode) -> None:
        """A state loaded from disk or from a snapshot must match the log at its index (I7)."""
        if self.trace is not None and node.replica.state.applied:
            self.trace(f"{node.name} loaded the state at index {node.replica.state.applied}")
        self._elections.started(node)
        self._compare(node, node.replica.state)

    def leads(self, node: SimNode, raft_term: int) -> None:
        """Each Raft term has one leader, and that leader has every committed entry (I4)."""
        if self.trace is not None:
            self.trace(f"{node.name} leads in raft term {raft_term}")
        first = self._leaders.setdefault(raft_term, node.name)
        if first != node.name:
            self.fail(f"{first} and {node.name} both lead raft term {raft_term}")
        self._elections.leads(node, raft_term)
        journal = node.journal
        if raft_term <= self._last_term:
            return  # It won a term that is already superseded and cannot commit.
        entry = entry_at(journal, self.last_applied)
        has_it = entry is not None and entry[2] == self._log[self.last_applied][0]
        if self.last_applied >= journal[0][1] and not has_it:
            self.fail(f"{node.name} leads without entry {self.last_applied}, which was committed")

    def deposed(self, node: SimNode, raft_term: int) -> None:
        if not self.excess_drift:
            self._elections.deposed(node, raft_term, self.world.now_us)

    def applied(self, node: SimNode, entry: RaftEntry, events: Sequence[Event]) -> None:
        """An index has the same entry and state on all nodes, across crashes and leader changes
        (I4, I5)."""
        content = (entry.raft_term, entry.command)
        if self._log.setdefault(entry.index, content) != content:
            self.fail(
                f"{node.name} applied a different entry at index {entry.index} than was applied "
                "before: a committed entry was lost"
            )
        state = node.replica.state
        self._compare(node, state)
        if entry.index > self.last_applied:
            self.last_applied = entry.index
            self._last_term = node.engine.leadership().raft_term
            if state.rollback is not None and state.rollback.index == entry.index:
                if not self.rollback_unnoticed:
                    self.fail(f"a rollback is reported without cause: {state.rollback.outcome}")
                self.rollback_unnoticed = False
            self.failsafe.applied(events, state, outdated=self.rollback_unnoticed)
            self._check_new_events(events, state)
            self.vouching.applied(events)
            if not self.rollback_unnoticed:
                self.grants.applied(entry, events, state)

    def _compare(self, node: SimNode, state: State) -> None:
        if self.digests.setdefault(state.applied, state.digest) != state.digest:
            self.fail(f"{node.name} has a different state digest at index {state.applied}")
        if state.applied % FULL_COMPARE_EVERY == 0:
            encoded = encode_state(state)
            first = self._encoded_states.setdefault(state.applied, encoded)
            if first is not encoded:  # An equal state has been checked already.
                if first != encoded:
                    self.fail(f"{node.name} has a different encoded state at index {state.applied}")
                return
            for violation in invariants.check(state):
                self.fail(f"{node.name}: {violation}")
            if encode_state(decode_state(encoded)) != encoded:
                self.fail(f"{node.name}: the state changes when it is encoded and decoded")

    def _check_new_events(self, events: Sequence[Event], state: State) -> None:
        """Checks the events of an entry that no node has applied before."""
        for event in events:
            if self.trace is not None:
                self._trace_event(event)
            match event:
                case Renewed(_, handles, sequences, _):
                    for handle, sequence in zip(handles, sequences, strict=True):
                        # A new leader may commit a heartbeat of its predecessor again.
                        self._committed_heartbeats[handle] = max(
                            sequence, self._committed_heartbeats.get(handle, 0)
                        )
                case Opened(session):
                    if self._sessions.setdefault(session.id, session.handle) != session.handle:
                        self.fail(f"session id {session.id.hex()} was opened twice")  # I9
                    if self._handles.setdefault(session.handle, session.id) != session.id:
                        self.fail(f"handle {session.handle} was given to a second session")
                case Answered(request_id, outcome):
                    self.outcomes.applied(request_id, outcome)
                    if self._outcomes.setdefault(request_id, outcome) != outcome:
                        self.fail(f"request '{request_id}' was applied twice")
                case Passed(tokens):
                    self.reads.committed(tokens)
                case Ended(session, Cause.EXPIRED, _) if not self.rollback_unnoticed:
                    self.expired += 1
                    if self.brief_outages:
                        self.fail(
                            f"{session.group}/{session.member} lost its session, although only "
                            "nodes failed, and for less than its lease"
                        )
                    self._expired(session.id)
                case SlotsChanged(name, slots) if (
                    name in state.groups and not self.rollback_unnoticed
                ):
                    for index in slots:
                        self._granted(state, name, index)

    def _trace_event(self, event: Event) -> None:
        assert self.trace is not None
        match event:
            case Opened(session):
                self.trace(f"{session.group}/{session.member} has session {session.handle}")
            case Ended(session, cause, _):
                what = cause.name.lower()
                self.trace(f"session {session.handle} of {session.group}/{session.member}: {what}")
            case Moved(transition):
                for move in transition.moves:
                    self.trace(
                        f"{transition.group}/{move.slot}: {move.old or 'nobody'} -> "
                        f"{move.new or 'nobody'}, term {move.term}, {transition.cause.name.lower()}"
                    )

    def _expired(self, session: SessionId) -> None:
        """A member's own lease must have ended before its session expires (I6, and thus I3)."""
        if self.excess_drift:
            return
        for member in self.members:
            left_us = member.heartbeat_lease_end_us() - self.world.now_us
            if member.tracker.session == session and left_us > 0:
                self.fail(
                    f"the session of {member.key} expired, but the lease of {member.name} runs "
                    f"for another {left_us / 1000:.1f} ms"
                )

    def _granted(self, state: State, group: GroupName, index: SlotIndex) -> None:
        """A term has one owner forever (I1, I9), and the previous owner has stopped (I3)."""
        slots = state.groups[group].slots if group in state.groups else ()
        if index >= len(slots) or not slots[index].owner:
            return
        slot = slots[index]
        if slot.release:
            self.handovers.add((group, index, slot.term))
        # A claim changes the handle. `promoted` checks that only one process uses the term.
        session = original_id(state.sessions[slot.owner].id)
        owner = f"{slot.last_member} (session {self._sessions.get(session, slot.owner)})"
        if self.owners.setdefault((group, index, slot.term), owner) != owner:
            self.fail(f"term {slot.term} of {group}/{index} has two owners")
        if (record := state.groups[group].failsafe) and record.former_term:
            return  # In failsafe mode, the new owner does the waiting.
        for member in () if self.excess_drift else self.members:
            if (
                member.group == group
                and self._exclusive_terms(member).get(index, slot.term) != slot.term
            ):
                self.fail(
                    f"{group}/{index} was granted to {slot.last_member}, while {member.name} is "
                    f"still primary (lease left: "
                    f"{(member.lease_end_us() - self.world.now_us) / 1000:.1f} ms)"
                )

    def operation_started(self, node: SimNode, operation: Appointment) -> None:
        """A scheduled operation starts at most once: it may be a drill that kills a member."""
        if (first := self._started_operations.get((operation.id, operation.due_ms))) is not None:
            self.fail(
                f"scheduled operation {operation.id} was started by {first}, and again by "
                f"{node.name}"
            )
        self._started_operations[operation.id, operation.due_ms] = node.name

    # ---- members ----

    def acked(self, session: SessionId, sequence: int) -> None:
        """Without vouching, a heartbeat is acknowledged only after it is committed (I4)."""
        if self._committed_heartbeats.get(self._sessions.get(session, 0), -1) < sequence:
            self.fail(f"heartbeat {sequence} was acknowledged but is in no committed entry")

    def promise_made(self, member: SimMember, incarnation: str, duration_ms: int) -> None:
        self.failsafe.promise_made(member, incarnation, duration_ms)

    def _exclusive_terms(self, member: SimMember) -> dict[int, int]:
        """Its terms as primary, except those that an operator has declared dead."""
        terms = member.primary_terms()
        return (
            {} if 0 in terms and self.failsafe.is_declared_dead(member.group, terms[0]) else terms
        )

    def authority_changed(self, member: SimMember) -> None:
        """At most one member acts as primary of a slot (I3). Leases only end as time passes, so an
        overlap can start only when a member's authority changes."""
        self.failsafe.authority_changed(member)
        terms = member.primary_terms()
        ended_us, before = self._last_authority.get(member.host, (0, {}))
        if not terms:
            # An agent renews while it restarts its program. And a member may handle an
            # acknowledgement before it notices a pause, which is safe: the renewal was committed.
            if ended_us > self.world.now_us or member.clock.unnoticed_us:
                self._last_authority[member.host] = (member.lease_end_us(), before)
            return
        self._last_authority[member.host] = (member.lease_end_us(), terms)
        # The lease may have ended after the member read its clock, in this very event.
        if ended_us <= self.world.event_began_us and (resumed := before.items() & terms.items()):
            self.fail(f"{member.name} resumed {sorted(resumed)} after its lease had expired")
        for other in () if self.excess_drift else self.members:
            if other is member or other.group != member.group:
                continue
            others = self._exclusive_terms(other)
            for slot in others and others.keys() & self._exclusive_terms(member).keys():
                until_us = min(member.lease_end_us(), other.lease_end_us())
                self.fail(
                    f"two primaries of {member.group}/{slot}: {member.name} (term {terms[slot]}) "
                    f"and {other.name} (term {others[slot]}), for "
                    f"{(until_us - self.world.now_us) / 1000:.1f} ms"
                )

    def promoted(self, member: SimMember, slot: int, term: int) -> None:
        """No term is used twice, and none is lower than a term that was used before (I2, I8)."""
        if (member.group, slot, term) in self._used_terms:
            self.fail(f"term {term} of {member.group}/{slot} was used for two promotions")
        self._used_terms.add((member.group, slot, term))
        self.failsafe.promoted(member, term)
        if self.failsafe.is_declared_dead(member.group, term):
            return
        highest = self._written.get((member.group, slot), 0)
        if term < highest and not self.excess_drift:
            self.fail(
                f"{member.name} was promoted under term {term} of {member.group}/{slot} after "
                f"term {highest} had been used"
            )
        self.wrote(member, slot, term)

    def wrote(self, member: SimMember, slot: int, term: int) -> None:
        """A write, possibly much delayed, reaches a fenced resource. It is accepted unless the
        resource has seen a higher term. If it is accepted, no other member may be primary."""
        key = (member.group, slot)
        if term < self._written.get(key, 0) or self.failsafe.is_declared_dead(member.group, term):
            return
        self._written[key] = term
        if not self.owners.get((member.group, slot, term), "").startswith(f"{member.name} "):
            self.fail(f"{member.name} wrote under term {term} of {key}, which it was never granted")
        for other in () if self.excess_drift else self.members:
            if (
                other is not member
                and other.group == member.group
                and slot in self._exclusive_terms(other)
            ):
                self.fail(
                    f"a write of {member.name} under term {term} was accepted, although "
                    f"{other.name} is primary of {member.group}/{slot} under term "
                    f"{other.primary_terms()[slot]}"
                )
