"""Who votes: read from the log, not from a file.

A list of nodes (`core.nodes.Roster`) is an entry like any other, and a node goes by the newest one
in its log from the moment at which it writes it down, committed or not. Cut off again, it counts no
more, and the one before is back in force.

Why not wait until it is committed? Because then a node could lag behind by any number of lists, and
its idea of a majority need not meet the present one at all. As it is, the argument is Raft's own.
Neighbouring lists differ by one voter, so their majorities meet. A leader adds one only when

- an entry of its own term is committed. Else two leaders, each with a change that the other never
  saw, could decide by majorities that do not meet: the fault that the first description of this
  method had;
- the list before is committed, and every voter within reach has it. Else lists would pile up, and
  the first and the last need have nothing in common.

So whoever can win an election has every list that was ever committed. After a restart the list in
force comes from snapshot and log; only a log without any goes by the names it was founded with.

A node that was replaced has a successor of the same name, with an empty disk. A voter that has not
heard of the change would take the new one's answers for the old one's, and could believe in a
majority that forgot what was committed. So every answer says since when its sender belongs to the
cluster, and counts for no other (`counts`).
"""

from collections.abc import Mapping, Sequence

from coord.core.ids import NodeName
from coord.core.nodes import NodeRole, Roster, initial_roster, why_invalid_change
from coord.engine.raft.validation import LogEntry
from coord.errors import Conflict, CoordError, Unavailable
from coord.wire.commands import peek_roster

UNKNOWN = (1 << 63) - 1
"""`since` of a node that has not found itself in any list yet."""
CAUGHT_UP = 1000
"""A learner that misses no more committed entries than this has the rest within milliseconds."""


class Membership:
    """One node's idea of it: every list that its log has, since its snapshot."""

    def __init__(self, name: NodeName, names: Sequence[NodeName]) -> None:
        """`names`: who founded the cluster; none for a node that came later."""
        self._name = name
        self._configurations: tuple[tuple[int, bytes, Roster], ...]
        """(log index, command, roster). Replaced, never changed: snapshots read it in a thread."""
        self.bootstrap(names)

    def bootstrap(self, names: Sequence[NodeName]) -> None:
        """These count as long as the log names nobody."""
        self._configurations = ((0, b"", initial_roster(names)),)
        self._refresh()

    def _refresh(self) -> None:
        self.index, self.command, self.roster = self._configurations[-1]
        """Of the list in force."""
        others = [node for node in self.roster.nodes if node.name != self._name]
        self.others = tuple(sorted(node.name for node in others))
        """All that get entries from a leader."""
        self.voters = tuple(sorted(n.name for n in others if n.role is NodeRole.VOTER))
        """All others that vote."""
        own = self.roster.node(self._name)
        self.is_voter = own is not None and own.role is NodeRole.VOTER
        """This node does."""
        self.since = UNKNOWN if own is None else own.since

    @property
    def quorum(self) -> int:
        """How many voters are a majority."""
        return (len(self.voters) + self.is_voter) // 2 + 1

    # ---- the log ----

    def restore(self, index: int, command: bytes) -> None:
        """The log begins with a snapshot at `index`, and this is the list that it had."""
        roster = peek_roster(command) if command else None
        self._configurations = (
            self._configurations[0] if roster is None else (index, command, roster),
        )
        self._refresh()

    def on_append(self, entries: Sequence[LogEntry]) -> bool:
        """The log goes on with these, whatever stood in their place. True: others count now."""
        if not entries:
            return False
        before = self._configurations
        first = entries[0][1]
        kept = [known for known in before if known[0] < first or known is before[0]]
        for stored, index, _ in entries:
            roster = peek_roster(stored, 1)
            if roster is not None:
                kept.append((index, stored[1:], roster))
        if len(kept) == len(before) and kept[-1] is before[-1]:
            return False
        self._configurations = tuple(kept)
        self._refresh()
        return True

    def command_at(self, index: int) -> bytes:
        """The command that set the list in force after this entry; empty: none did."""
        return next(command for at, command, _ in reversed(self._configurations) if at <= index)

    # ---- answers ----

    def accepts_reply(self, peer: NodeName, since: int) -> bool:
        """Whether what `peer` answers may be heeded. A voter must be the very node that this list
        means; a learner's answers only tell what to send next, whoever it was before."""
        node = self.roster.node(peer)
        return node is not None and (node.since == since or node.role is not NodeRole.VOTER)

    # ---- the next list ----

    def check_change(
        self, roster: Roster, *, committed: int, noop_index: int, matches: Mapping[NodeName, int]
    ) -> CoordError | None:
        """Why this node, leading, may not write `roster` into its log now; None: it may.
        Unavailable: it may soon.

        `noop_index`: of its own no-op. `matches`: up to where the log of each node that answers is
        known to be the same.
        """
        if committed < max(self.index, noop_index):
            return Unavailable("another change of nodes, or of leader, is under way: try again")
        late = [peer for peer in self.voters if matches.get(peer, self.index) < self.index]
        if late:
            return Unavailable(
                f"{', '.join(late)} did not hear of the last change of nodes yet: try again"
            )
        if why := why_invalid_change(self.roster, roster):
            return Conflict(why)
        if (self._name, self.since) not in roster.voters:
            return Conflict(
                f"{self._name} leads the cluster, and has to hand leadership over first"
            )
        voters = {name for name, _ in roster.voters}
        answering = sorted(voters & {self._name, *matches})
        if len(answering) < len(voters) // 2 + 1:
            return Conflict(
                f"the cluster would lose its majority: of {len(voters)} voting nodes only "
                f"{len(answering)} would answer ({', '.join(answering)})"
            )
        for peer in voters - {self._name, *self.voters}:
            if matches.get(peer, 0) < max(self.index, committed - CAUGHT_UP):
                return Unavailable(f"{peer} still learns what the others know")
        return None
