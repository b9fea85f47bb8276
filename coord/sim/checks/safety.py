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
from coord.sim.checks.elections import Depositions
from coord.sim.checks.grants import GrantChecker
from coord.sim.checks.outcomes import OutcomeChecker
from coord.sim.cluster.identity import DOUBTED, HURT
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import World
from coord.wire.states import decode_state, encode_state

WHOLE_EVERY = 100
"""At every so manieth index whole states are compared: that costs as much as a state is large."""


@dataclass(slots=True)
class Checkers:
    """Findings are sentences; the first one ends a run."""

    world: World
    members: Sequence[SimMember]
    gentle: bool = False
    """See `Options.gentle`."""
    wild_clocks: bool = False
    """See `Options.wild_clocks`. Then nobody promises that only one member believes in itself; what
    is promised is that terms tell them apart (G2), and all that the log says."""
    findings: list[str] = field(default_factory=list)
    tell: Callable[[str], None] | None = None
    """Who wants to read what happens."""
    newest: int = 0
    """The highest index that was applied anywhere: anybody may have been told of it."""
    _newest_term: int = 0
    """It was committed in this raft term at the latest."""
    expired: int = 0
    """Sessions that ended because nothing was heard of them."""
    _log: dict[int, tuple[int, bytes]] = field(default_factory=dict)
    """Every committed entry, from whoever had it first: raft term and command."""
    digests: dict[int, bytes] = field(default_factory=dict)
    """The state's digest at every index."""
    _wholes: dict[int, bytes] = field(default_factory=dict)
    _leaders: dict[int, str] = field(default_factory=dict)
    owners: dict[tuple[str, int, int], str] = field(default_factory=dict)
    """Who was given what: group, slot, term -> member and session."""
    _begun: dict[tuple[str, int], str] = field(default_factory=dict)
    """Appointments that somebody began: id and time -> node."""
    _sessions: dict[SessionId, int] = field(default_factory=dict)
    """Every session id there ever was, with its handle."""
    _handles: dict[int, SessionId] = field(default_factory=dict)
    _answers: dict[str, Outcome] = field(default_factory=dict)
    """Every request that was carried out, with what came of it."""
    _noted: dict[int, int] = field(default_factory=dict)
    """Handle -> the newest heartbeat that was committed."""
    _believed: dict[str, tuple[int, dict[int, int]]] = field(default_factory=dict)
    """What each member believed last, and until when."""
    _taken: set[tuple[str, int, int]] = field(default_factory=set)
    """Terms that somebody worked under."""
    _written: dict[tuple[str, int], int] = field(default_factory=dict)
    """What a resource that checks terms has seen as the highest one."""

    grants: GrantChecker = field(init=False)
    outcomes: OutcomeChecker = field(init=False)
    _depositions: Depositions = field(init=False)

    def __post_init__(self) -> None:
        self.grants = GrantChecker(self.world, self.found, wild_clocks=self.wild_clocks)
        self.outcomes = OutcomeChecker(self.found)
        self._depositions = Depositions(self.found)

    def found(self, finding: str) -> None:
        self.findings.append(f"at {self.world.now_us / 1e6:.6f} s: {finding}")

    def restored(self) -> None:
        """A new cluster begins with a backup: its log is another one, and whoever waited for an
        answer asks it again. What was granted, and what members believe, still counts."""
        self.grants.restored()
        self.newest = self._newest_term = 0
        self._log, self.digests, self._wholes = {}, {}, {}
        self._leaders, self._begun, self._answers = {}, {}, {}
        self._sessions, self._handles, self._noted = {}, {}, {}
        self._depositions = Depositions(self.found)

    # ---- nodes ----

    def stopped(self, node: SimNode, why: str) -> None:
        if self.tell is not None:
            self.tell(f"{node.name} stops: {why.split('. ')[0]}")
        if "rolled back" in why and node.gone not in (HURT, DOUBTED):
            self.found(f"{node.name} has lost what it had acknowledged, and its disk was sound")

    def started(self, node: SimNode) -> None:
        """The state that a node finds on its disk, or was sent, was true once (I7)."""
        if self.tell is not None and node.replica.state.applied:
            self.tell(f"{node.name} has the state up to entry {node.replica.state.applied}")
        self._compare(node, node.replica.state)

    def leads(self, node: SimNode, raft_term: int) -> None:
        """One leader a term, and he has everything that anybody was told of (I4)."""
        if self.tell is not None:
            self.tell(f"{node.name} leads in raft term {raft_term}")
        known = self._leaders.setdefault(raft_term, node.name)
        if known != node.name:
            self.found(f"{known} and {node.name} both lead raft term {raft_term}")
        self._depositions.leads(node, raft_term)
        journal = node.journal
        if raft_term <= self._newest_term:
            return  # It won an election that is over already; its word counts for nothing.
        mine = entry_at(journal, self.newest)
        has_it = mine is not None and mine[2] == self._log[self.newest][0]
        if self.newest >= journal[0][1] and not has_it:
            self.found(f"{node.name} leads without entry {self.newest}, which was committed")

    def deposed(self, node: SimNode, raft_term: int) -> None:
        if not self.wild_clocks:
            self._depositions.deposed(node, raft_term, self.world.now_us)

    def applied(self, node: SimNode, entry: Entry, events: Sequence[Event]) -> None:
        """Equal index, equal entry, equal state: on all nodes, over crashes and leaderships
        (I4, I5)."""
        told = (entry.raft_term, entry.command)
        if self._log.setdefault(entry.index, told) != told:
            self.found(
                f"{node.name} applied another entry {entry.index} than was applied before: "
                f"something committed was lost"
            )
        state = node.replica.state
        self._compare(node, state)
        if entry.index > self.newest:
            self.newest = entry.index
            self._newest_term = node.engine.leadership().raft_term
            self._first_time(events, state)
            self.grants.applied(entry, events, state)

    def _compare(self, node: SimNode, state: State) -> None:
        if self.digests.setdefault(state.applied, state.digest) != state.digest:
            self.found(f"{node.name} has another state at index {state.applied} than there was")
        if state.applied % WHOLE_EVERY == 0:
            whole = encode_state(state)
            first = self._wholes.setdefault(state.applied, whole)
            if first is not whole:  # What is the same was looked at already.
                if first != whole:
                    self.found(
                        f"{node.name} came to index {state.applied} another way, and has another "
                        f"state"
                    )
                return
            for finding in invariants.check(state):
                self.found(f"{node.name}: {finding}")
            if encode_state(decode_state(whole)) != whole:
                self.found(f"{node.name}: the state does not survive being written down")

    def _first_time(self, events: Sequence[Event], state: State) -> None:
        """Nobody has applied these before: now is when they become true."""
        for event in events:
            if self.tell is not None:
                self._tell(event)
            match event:
                case Renewed(_, handles, sequences, _):
                    for handle, sequence in zip(handles, sequences, strict=True):
                        # A new leader may write down again what his predecessor had.
                        self._noted[handle] = max(sequence, self._noted.get(handle, 0))
                case Opened(session):
                    if self._sessions.setdefault(session.id, session.handle) != session.handle:
                        self.found(f"session id {session.id.hex()} began twice")  # I9
                    if self._handles.setdefault(session.handle, session.id) != session.id:
                        self.found(f"handle {session.handle} was given to a second session")
                case Answered(request_id, outcome):
                    self.outcomes.applied(request_id, outcome)
                    if self._answers.setdefault(request_id, outcome) != outcome:
                        self.found(f"request '{request_id}' was carried out twice")
                case Ended(session, Cause.EXPIRED, _):
                    self.expired += 1
                    if self.gentle:
                        self.found(
                            f"{session.group}/{session.member} lost its session, though only nodes "
                            f"failed, and for less than its lease"
                        )
                    self._expired(session.id)
                case SlotsChanged(name, slots) if name in state.groups:
                    for place in slots:
                        self._granted(state, name, place)
                case _:
                    pass

    def _tell(self, event: Event) -> None:
        assert self.tell is not None
        match event:
            case Opened(session):
                self.tell(f"{session.group}/{session.member} has session {session.handle}")
            case Ended(session, cause, _):
                what = cause.name.lower()
                self.tell(f"session {session.handle} of {session.group}/{session.member}: {what}")
            case Moved(transition):
                for move in transition.moves:
                    self.tell(
                        f"{transition.group}/{move.slot}: {move.old or 'nobody'} -> "
                        f"{move.new or 'nobody'}, term {move.term}, {transition.cause.name.lower()}"
                    )
            case _:
                pass

    def _expired(self, session: SessionId) -> None:
        """Whoever is declared dead has stopped believing before (I6, and with it I3)."""
        if self.wild_clocks:
            return
        for member in self.members:
            if member.keeper.session == session and member.believes_until_us() > self.world.now_us:
                self.found(
                    f"the session of {member.key} was ended by expiry, and {member.name} may "
                    f"believe in it for another "
                    f"{(member.believes_until_us() - self.world.now_us) / 1000:.1f} ms"
                )

    def _granted(self, state: State, group: GroupName, place: SlotIndex) -> None:
        """One owner for each term, for ever (I1, I9), and the last one has let go (I3)."""
        slots = state.groups[group].slots
        if place >= len(slots) or not slots[place].owner:
            return
        slot = slots[place]
        owner = f"{slot.last_member} (session {slot.owner})"
        if self.owners.setdefault((group, place, slot.term), owner) != owner:
            self.found(f"term {slot.term} of {group}/{place} names two owners")
        for member in () if self.wild_clocks else self.members:
            if member.group == group and member.claims().get(place, slot.term) != slot.term:
                self.found(
                    f"{group}/{place} was granted to {slot.last_member}, while {member.name} is "
                    f"still primary (lease left: "
                    f"{(member.believes_until_us() - self.world.now_us) / 1000:.1f} ms)"
                )

    def begun(self, node: SimNode, one: Appointment) -> None:
        """What is due is begun once: it may be a drill, which kills somebody."""
        if (first := self._begun.get((one.id, one.due_ms))) is not None:
            self.found(f"appointment {one.id} was begun by {first}, and again by {node.name}")
        self._begun[one.id, one.due_ms] = node.name

    # ---- members ----

    def acked(self, session: SessionId, sequence: int) -> None:
        """Nobody hears that a heartbeat counts before it does (I4)."""
        if self._noted.get(self._sessions.get(session, 0), -1) < sequence:
            self.found(f"heartbeat {sequence} was acknowledged, and is in no committed entry")

    def claim_changed(self, member: SimMember) -> None:
        """Never two members that truthfully call themselves primary (I3). Beliefs end by themselves
        as time goes by, so a second one can only begin when somebody's belief changes."""
        claims = member.claims()
        ended_us, before = self._believed.get(member.host, (0, {}))
        if not claims:
            if ended_us > self.world.now_us:  # An agent renews while it restarts its program.
                self._believed[member.host] = (member.believes_until_us(), before)
            return
        self._believed[member.host] = (member.believes_until_us(), claims)
        if ended_us <= self.world.now_us and (back := before.items() & claims.items()):
            self.found(f"{member.name} took {sorted(back)} up again after its lease had run out")
        for other in () if self.wild_clocks else self.members:
            if other is member or other.group != member.group:
                continue
            others = other.claims()
            for slot in others.keys() & claims.keys():
                until_us = min(member.believes_until_us(), other.believes_until_us())
                self.found(
                    f"two primaries of {member.group}/{slot}: {member.name} (term {claims[slot]}) "
                    f"and {other.name} (term {others[slot]}), for "
                    f"{(until_us - self.world.now_us) / 1000:.1f} ms"
                )

    def promoted(self, member: SimMember, slot: int, term: int) -> None:
        """No term is taken up twice, nor below one that somebody worked under (I2, I8)."""
        if (member.group, slot, term) in self._taken:
            self.found(f"term {term} of {member.group}/{slot} was taken up twice")
        self._taken.add((member.group, slot, term))
        highest = self._written.get((member.group, slot), 0)
        if term < highest and not self.wild_clocks:
            self.found(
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
            self.found(f"{member.name} wrote under term {term} of {key}, which it was never given")
        for other in () if self.wild_clocks else self.members:
            if other is not member and other.group == member.group and slot in other.claims():
                self.found(
                    f"a write of {member.name} under term {term} was taken, though {other.name} is "
                    f"primary of {member.group}/{slot} under term {other.claims()[slot]}"
                )
