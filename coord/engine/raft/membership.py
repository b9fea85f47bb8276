"""Cluster membership: which nodes vote, as read from the log and not from a file.

A configuration (`core.nodes.Roster`) is an ordinary log entry. A node uses the newest one in its
log as soon as it appends it, committed or not. If that entry is truncated, the previous
configuration applies again.

Waiting for the commit would be unsafe: a node could lag by any number of configurations, and its
majority need not overlap the current one. This is Raft's single-server change. Consecutive
configurations differ by one voter, so their majorities overlap. A leader appends one only when:

- an entry of its own term is committed. Otherwise two leaders, each with a change that the other
  never saw, could decide with disjoint majorities. The first published description of the method
  had this flaw;
- the previous configuration is committed, and every reachable voter has it. Otherwise changes would
  pile up, and the first and the last need have no node in common.

So any node that can win an election has every committed configuration. After a restart the
configuration comes from the snapshot and the log; the initial node names apply only if those hold
none.

A replaced node has a successor with the same name and an empty disk. A voter that has missed the
change would take the new node's replies for the old one's, and could count a majority that has
forgotten committed entries. So every reply carries `since`, which identifies when its sender joined
the cluster, and counts only if that matches (`accepts_reply`).
"""

from collections.abc import Mapping, Sequence

from coord.core.ids import NodeName
from coord.core.nodes import NodeRole, Roster, initial_roster, why_invalid_change
from coord.engine.raft.validation import LogEntry
from coord.errors import Conflict, CoordError, Unavailable
from coord.wire.commands import peek_roster

UNKNOWN = (1 << 63) - 1
"""`since` of a node that is not in any configuration of its own log yet."""
CAUGHT_UP = 1000
"""A learner that lacks at most this many committed entries gets them within milliseconds."""


class Membership:
    """The configurations in one node's log since its snapshot. The last one is in effect."""

    def __init__(self, name: NodeName, names: Sequence[NodeName]) -> None:
        """`names`: the cluster's initial nodes; empty for a node that joined later."""
        self._name = name
        self._configurations: tuple[tuple[int, bytes, Roster], ...]
        """(log index, command, roster). Immutable, because the snapshot thread reads it."""
        self.bootstrap(names)

    def bootstrap(self, names: Sequence[NodeName]) -> None:
        """Sets the initial nodes, which apply until the log has a configuration."""
        self._configurations = ((0, b"", initial_roster(names)),)
        self._refresh()

    def _refresh(self) -> None:
        self.index, self.command, self.roster = self._configurations[-1]
        """Of the configuration in effect."""
        others = [node for node in self.roster.nodes if node.name != self._name]
        self.others = tuple(sorted(node.name for node in others))
        """All other nodes: a leader replicates to them."""
        self.voters = tuple(sorted(n.name for n in others if n.role is NodeRole.VOTER))
        """The other nodes that vote."""
        own = self.roster.node(self._name)
        self.is_voter = own is not None and own.role is NodeRole.VOTER
        """This node votes."""
        self.since = UNKNOWN if own is None else own.since

    @property
    def quorum(self) -> int:
        """How many voters are a majority."""
        return (len(self.voters) + self.is_voter) // 2 + 1

    # ---- the log ----

    def restore(self, index: int, command: bytes) -> None:
        """Restarts from a snapshot at `index`; `command` is the configuration stored in it."""
        roster = peek_roster(command) if command else None
        self._configurations = (
            self._configurations[0] if roster is None else (index, command, roster),
        )
        self._refresh()

    def on_append(self, entries: Sequence[LogEntry]) -> bool:
        """Records appended entries, which may overwrite others. True: the configuration changed."""
        if not entries:
            return False
        before = self._configurations
        first = entries[0][1]
        kept = [item for item in before if item[0] < first or item is before[0]]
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
        """The command of the configuration in effect after this entry; empty: the initial one."""
        return next(command for at, command, _ in reversed(self._configurations) if at <= index)

    # ---- replies ----

    def accepts_reply(self, peer: NodeName, since: int) -> bool:
        """Whether a reply from `peer` counts. A voter must be the very node that this configuration
        names. A learner's replies only determine what to send next, so they always count."""
        node = self.roster.node(peer)
        return node is not None and (node.since == since or node.role is not NodeRole.VOTER)

    # ---- changes ----

    def check_change(
        self, roster: Roster, *, committed: int, noop_index: int, matches: Mapping[NodeName, int]
    ) -> CoordError | None:
        """Why this leader may not append `roster` now; None: it may. Unavailable is temporary.

        `noop_index` is the index of the leader's no-op entry. `matches` has the match index of each
        node that has replied recently.
        """
        if committed < max(self.index, noop_index):
            return Unavailable(
                "another change of nodes, or a leader change, is in progress: try again"
            )
        lagging = [peer for peer in self.voters if matches.get(peer, self.index) < self.index]
        if lagging:
            return Unavailable(
                f"the last change of nodes has not reached {', '.join(lagging)} yet: try again"
            )
        if why := why_invalid_change(self.roster, roster):
            return Conflict(why)
        if (self._name, self.since) not in roster.voters:
            return Conflict(f"{self._name} is the leader and must transfer leadership first")
        voters = {name for name, _ in roster.voters}
        answering = sorted(voters & {self._name, *matches})
        if len(answering) < len(voters) // 2 + 1:
            return Conflict(
                f"the cluster would lose its majority: of {len(voters)} voting nodes only "
                f"{len(answering)} would answer ({', '.join(answering)})"
            )
        for peer in voters - {self._name, *self.voters}:
            if matches.get(peer, 0) < max(self.index, committed - CAUGHT_UP):
                return Unavailable(f"{peer} is still catching up with the log")
        return None
