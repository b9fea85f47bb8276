"""What must never happen, checked by someone who knows the true time and every node's state.

The names I1 to I9 are those of the invariants in the operator's guide to safety: one owner a term,
growing terms, no two beliefs at once, nothing acknowledged is lost, equal logs give equal states,
expiries judge the newest renewal, a state is its log replayed, nothing given up is taken up again,
no name of authority recurs.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from coord.core import invariants
from coord.core.events import Answered, Ended, Event, Moved, Opened, Renewed, SlotsChanged
from coord.core.ids import GroupName, SessionId, SlotIndex
from coord.core.schedule import Appointment
from coord.core.state import Cause, Outcome, State
from coord.engine.port import Entry
from coord.engine.raft.validation import entry_at
from coord.sim.checks.elections import ElectionChecker
from coord.sim.checks.grants import GrantChecker
from coord.sim.checks.outcomes import OutcomeChecker
from coord.sim.cluster.identity import DAMAGED, ROLLED_BACK
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import World
from coord.wire.states import decode_state, encode_state

FULL_COMPARE_EVERY = 100
"""At every so manieth index whole states are compared: that costs as much as a state is large."""


@dataclass(slots=True)
class SafetyChecker:
    """Findings are sentences; the first one ends a run."""

    world: World
    members: Sequence[SimMember]
    brief_outages: bool = False
    """See `Options.brief_outages`."""
    excess_drift: bool = False
    """See `Options.excess_drift`. Then nobody promises that only one member believes in itself; what
    is promised is that terms tell them apart (G2), and all that the log says."""
    violations: list[str] = field(default_factory=list)
    trace: Callable[[str], None] | None = None
    """Who wants to read what happens."""
    last_applied: int = 0
    """The highest index that was applied anywhere: anybody may have been told of it."""
    _last_term: int = 0
    """It was committed in this raft term at the latest."""
    expired: int = 0
    """Sessions that ended because nothing was heard of them."""
    _log: dict[int, tuple[int, bytes]] = field(default_factory=dict)
    """Every committed entry, from whoever had it first: raft term and command."""
    digests: dict[int, bytes] = field(default_factory=dict)
    """The state's digest at every index."""
    _encoded_states: dict[int, bytes] = field(default_factory=dict)
    _leaders: dict[int, str] = field(default_factory=dict)
    owners: dict[tuple[str, int, int], str] = field(default_factory=dict)
    """Who was given what: group, slot, term -> member and session."""
    _started_operations: dict[tuple[str, int], str] = field(default_factory=dict)
    """Appointments that somebody began: id and time -> node."""
    _sessions: dict[SessionId, int] = field(default_factory=dict)
    """Every session id there ever was, with its handle."""
    _handles: dict[int, SessionId] = field(default_factory=dict)
    _outcomes: dict[str, Outcome] = field(default_factory=dict)
    """Every request that was carried out, with what came of it."""
    _committed_heartbeats: dict[int, int] = field(default_factory=dict)
    """Handle -> the newest heartbeat that was committed."""
    _last_authority: dict[str, tuple[int, dict[int, int]]] = field(default_factory=dict)
    """What each member believed last, and until when."""
    _used_terms: set[tuple[str, int, int]] = field(default_factory=set)
    """Terms that somebody worked under."""
    _written: dict[tuple[str, int], int] = field(default_factory=dict)
    """What a resource that checks terms has seen as the highest one."""

    grants: GrantChecker = field(init=False)
    outcomes: OutcomeChecker = field(init=False)
    _elections: ElectionChecker = field(init=False)

    def __post_init__(self) -> None:
        self.grants = GrantChecker(self.world, self.fail, excess_drift=self.excess_drift)
        self.outcomes = OutcomeChecker(self.fail)
        self._elections = ElectionChecker(self.fail)

    def fail(self, violation: str) -> None:
        self.violations.append(f"at {self.world.now_us / 1e6:.6f} s: {violation}")

    def restored(self) -> None:
        """A new cluster begins with a backup: its log is another one, and whoever waited for an
        answer asks it again. What was granted, and what members believe, still counts."""
        self.grants.restored()
        self.last_applied = self._last_term = 0
        self._log, self.digests, self._encoded_states = {}, {}, {}
        self._leaders, self._started_operations, self._outcomes = {}, {}, {}
        self._sessions, self._handles, self._committed_heartbeats = {}, {}, {}
        self._elections = ElectionChecker(self.fail)

    # ---- nodes ----

    def stopped(self, node: SimNode, reason: str) -> None:
        if self.trace is not None:
            self.trace(f"{node.name} stops: {reason.split('. ')[0]}")
        if "rolled back" in reason and node.status not in (DAMAGED, ROLLED_BACK):
            self.fail(f"{node.name} has lost what it had acknowledged, and its disk was sound")

    def started(self, node: SimNode) -> None:
        """The state that a node finds on its disk, or was sent, was true once (I7)."""
        if self.trace is not None and node.replica.state.applied:
            self.trace(f"{node.name} has the state up to entry {node.replica.state.applied}")
        self._compare(node, node.replica.state)

    def leads(self, node: SimNode, raft_term: int) -> None:
        """One leader a term, and he has everything that anybody was told of (I4)."""
        if self.trace is not None:
            self.trace(f"{node.name} leads in raft term {raft_term}")
        first = self._leaders.setdefault(raft_term, node.name)
        if first != node.name:
            self.fail(f"{first} and {node.name} both lead raft term {raft_term}")
        self._elections.leads(node, raft_term)
        journal = node.journal
        if raft_term <= self._last_term:
            return  # It won an election that is over already; its word counts for nothing.
        entry = entry_at(journal, self.last_applied)
        has_it = entry is not None and entry[2] == self._log[self.last_applied][0]
        if self.last_applied >= journal[0][1] and not has_it:
            self.fail(f"{node.name} leads without entry {self.last_applied}, which was committed")

    def deposed(self, node: SimNode, raft_term: int) -> None:
        if not self.excess_drift:
            self._elections.deposed(node, raft_term, self.world.now_us)

    def applied(self, node: SimNode, entry: Entry, events: Sequence[Event]) -> None:
        """Equal index, equal entry, equal state: on all nodes, over crashes and leaderships
        (I4, I5)."""
        content = (entry.raft_term, entry.command)
        if self._log.setdefault(entry.index, content) != content:
            self.fail(
                f"{node.name} applied another entry {entry.index} than was applied before: "
                f"something committed was lost"
            )
        state = node.replica.state
        self._compare(node, state)
        if entry.index > self.last_applied:
            self.last_applied = entry.index
            self._last_term = node.engine.leadership().raft_term
            self._check_new_events(events, state)
            self.grants.applied(entry, events, state)

    def _compare(self, node: SimNode, state: State) -> None:
        if self.digests.setdefault(state.applied, state.digest) != state.digest:
            self.fail(f"{node.name} has another state at index {state.applied} than there was")
        if state.applied % FULL_COMPARE_EVERY == 0:
            encoded = encode_state(state)
            first = self._encoded_states.setdefault(state.applied, encoded)
            if first is not encoded:  # What is the same was looked at already.
                if first != encoded:
                    self.fail(
                        f"{node.name} came to index {state.applied} another way, and has another "
                        f"state"
                    )
                return
            for violation in invariants.check(state):
                self.fail(f"{node.name}: {violation}")
            if encode_state(decode_state(encoded)) != encoded:
                self.fail(f"{node.name}: the state does not survive being written down")

    def _check_new_events(self, events: Sequence[Event], state: State) -> None:
        """Nobody has applied these before: now is when they become true."""
        for event in events:
            if self.trace is not None:
                self._trace_event(event)
            match event:
                case Renewed(_, handles, sequences, _):
                    for handle, sequence in zip(handles, sequences, strict=True):
                        # A new leader may write down again what his predecessor had.
                        self._committed_heartbeats[handle] = max(
                            sequence, self._committed_heartbeats.get(handle, 0)
                        )
                case Opened(session):
                    if self._sessions.setdefault(session.id, session.handle) != session.handle:
                        self.fail(f"session id {session.id.hex()} began twice")  # I9
                    if self._handles.setdefault(session.handle, session.id) != session.id:
                        self.fail(f"handle {session.handle} was given to a second session")
                case Answered(request_id, outcome):
                    self.outcomes.applied(request_id, outcome)
                    if self._outcomes.setdefault(request_id, outcome) != outcome:
                        self.fail(f"request '{request_id}' was carried out twice")
                case Ended(session, Cause.EXPIRED, _):
                    self.expired += 1
                    if self.brief_outages:
                        self.fail(
                            f"{session.group}/{session.member} lost its session, though only nodes "
                            f"failed, and for less than its lease"
                        )
                    self._expired(session.id)
                case SlotsChanged(name, slots) if name in state.groups:
                    for index in slots:
                        self._granted(state, name, index)
                case _:
                    pass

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
            case _:
                pass

    def _expired(self, session: SessionId) -> None:
        """Whoever is declared dead has stopped believing before (I6, and with it I3)."""
        if self.excess_drift:
            return
        for member in self.members:
            if member.keeper.session == session and member.lease_end_us() > self.world.now_us:
                self.fail(
                    f"the session of {member.key} was ended by expiry, and {member.name} may "
                    f"believe in it for another "
                    f"{(member.lease_end_us() - self.world.now_us) / 1000:.1f} ms"
                )

    def _granted(self, state: State, group: GroupName, index: SlotIndex) -> None:
        """One owner for each term, for ever (I1, I9), and the last one has let go (I3)."""
        slots = state.groups[group].slots
        if index >= len(slots) or not slots[index].owner:
            return
        slot = slots[index]
        owner = f"{slot.last_member} (session {slot.owner})"
        if self.owners.setdefault((group, index, slot.term), owner) != owner:
            self.fail(f"term {slot.term} of {group}/{index} names two owners")
        for member in () if self.excess_drift else self.members:
            if member.group == group and member.primary_terms().get(index, slot.term) != slot.term:
                self.fail(
                    f"{group}/{index} was granted to {slot.last_member}, while {member.name} is "
                    f"still primary (lease left: "
                    f"{(member.lease_end_us() - self.world.now_us) / 1000:.1f} ms)"
                )

    def operation_started(self, node: SimNode, operation: Appointment) -> None:
        """What is due is begun once: it may be a drill, which kills somebody."""
        if (first := self._started_operations.get((operation.id, operation.due_ms))) is not None:
            self.fail(f"appointment {operation.id} was begun by {first}, and again by {node.name}")
        self._started_operations[operation.id, operation.due_ms] = node.name

    # ---- members ----

    def acked(self, session: SessionId, sequence: int) -> None:
        """Nobody hears that a heartbeat counts before it does (I4)."""
        if self._committed_heartbeats.get(self._sessions.get(session, 0), -1) < sequence:
            self.fail(f"heartbeat {sequence} was acknowledged, and is in no committed entry")

    def authority_changed(self, member: SimMember) -> None:
        """Never two members that truthfully call themselves primary (I3). Beliefs end by themselves
        as time goes by, so a second one can only begin when somebody's belief changes."""
        terms = member.primary_terms()
        ended_us, before = self._last_authority.get(member.host, (0, {}))
        if not terms:
            if ended_us > self.world.now_us:  # An agent renews while it restarts its program.
                self._last_authority[member.host] = (member.lease_end_us(), before)
            return
        self._last_authority[member.host] = (member.lease_end_us(), terms)
        if ended_us <= self.world.now_us and (resumed := before.items() & terms.items()):
            self.fail(f"{member.name} took {sorted(resumed)} up again after its lease had run out")
        for other in () if self.excess_drift else self.members:
            if other is member or other.group != member.group:
                continue
            others = other.primary_terms()
            for slot in others.keys() & terms.keys():
                until_us = min(member.lease_end_us(), other.lease_end_us())
                self.fail(
                    f"two primaries of {member.group}/{slot}: {member.name} (term {terms[slot]}) "
                    f"and {other.name} (term {others[slot]}), for "
                    f"{(until_us - self.world.now_us) / 1000:.1f} ms"
                )

    def promoted(self, member: SimMember, slot: int, term: int) -> None:
        """No term is taken up twice, nor below one that somebody worked under (I2, I8)."""
        if (member.group, slot, term) in self._used_terms:
            self.fail(f"term {term} of {member.group}/{slot} was taken up twice")
        self._used_terms.add((member.group, slot, term))
        highest = self._written.get((member.group, slot), 0)
        if term < highest and not self.excess_drift:
            self.fail(
                f"{member.name} took up term {term} of {member.group}/{slot}, but term {highest} "
                f"had been taken up before"
            )
        self.wrote(member, slot, term)

    def wrote(self, member: SimMember, slot: int, term: int) -> None:
        """A write reaches a resource that checks terms, perhaps long after it was begun: it is
        taken unless a higher term was seen. Then no other member may be primary (G2)."""
        key = (member.group, slot)
        if term < self._written.get(key, 0):
            return
        self._written[key] = term
        if not self.owners.get((member.group, slot, term), "").startswith(f"{member.name} "):
            self.fail(f"{member.name} wrote under term {term} of {key}, which it was never given")
        for other in () if self.excess_drift else self.members:
            if (
                other is not member
                and other.group == member.group
                and slot in other.primary_terms()
            ):
                self.fail(
                    f"a write of {member.name} under term {term} was taken, though {other.name} is "
                    f"primary of {member.group}/{slot} under term {other.primary_terms()[slot]}"
                )
