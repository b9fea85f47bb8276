"""`RaftCore`: the Raft state machine as the rest of this package uses it.

`syncobj.SyncObj` implements it on top of PySyncObj. The core holds the term, the role, the commit
index and each follower's next and match index. It does no I/O, and expects messages that
`validation` has checked. Times are `Clock.engine_s` values.
"""

from collections.abc import Sequence
from typing import Protocol

from coord.core.ids import NodeName
from coord.engine.interface import RaftEntry, RaftRole
from coord.engine.raft.validation import LogMatch
from coord.engine.storage.snapshot import StoredSnapshot


class RaftCore(Protocol):
    committed: list[RaftEntry]
    """Newly committed entries. `tick` appends to it, and the caller empties it."""
    elections: int
    """How many elections this node has started."""

    # ---- state ----

    def role(self) -> RaftRole: ...

    def is_leader(self) -> bool: ...

    def term(self) -> int: ...

    def leader(self) -> NodeName | None: ...

    def commit_index(self) -> int: ...

    def applied_index(self) -> int:
        """The last entry that was added to `committed`."""
        ...

    def noop_index(self) -> int:
        """The index of the no-op entry that began this leader's term; 0 on other nodes."""
        ...

    def next_index(self, peer: NodeName) -> int: ...

    def match_index(self, peer: NodeName) -> int:
        """0 unless this node is the leader."""
        ...

    def is_connected(self, peer: NodeName) -> bool: ...

    def due_s(self) -> float:
        """When the next `tick` is needed."""
        ...

    def election_due_s(self) -> float:
        """When the election timer expires."""
        ...

    # ---- any role ----

    def tick(self) -> None:
        """Runs timers, advances the commit index and sends what is due."""
        ...

    def set_members(
        self, voters: Sequence[NodeName], learners: Sequence[NodeName], new: Sequence[NodeName]
    ) -> None:
        """Sets the other voters and the non-voters. Progress is reset for the `new` nodes."""
        ...

    def set_connected(self, peer: NodeName, connected: bool) -> None: ...

    def restore(self, snapshot: StoredSnapshot) -> None:
        """Marks everything up to the snapshot as applied. The log must hold its last entry."""
        ...

    def step_down(self, raft_term: int) -> None:
        """Adopts a newer term and becomes a follower with no known leader."""
        ...

    # ---- leader ----

    def append(self, command: bytes) -> int:
        """Appends an entry, to be sent with the next tick. Returns its index."""
        ...

    def send_appends(self) -> None:
        """Sends appends now, and begins the next heartbeat interval."""
        ...

    def send_soon(self) -> None:
        """Sends appends with the next tick instead of waiting for the heartbeat interval."""
        ...

    def set_next_index(self, peer: NodeName, next_index: int) -> None:
        """The entries before this one have been sent to the peer."""
        ...

    def handle_ack(self, peer: NodeName, index: int) -> None:
        """The peer's log matches this one up to `index`."""
        ...

    def set_last_response(self, peer: NodeName, at_s: float) -> None:
        """The peer has replied to a message that was sent at `at_s` (D6)."""
        ...

    def rewind(self, peer: NodeName, next_index: int) -> None:
        """Resumes sending at `next_index`, but not before the peer's match index."""
        ...

    def reset_match_index(self, peer: NodeName) -> None:
        """For a learner, whose acks may have come from the earlier node of the same name."""
        ...

    # ---- follower and candidate ----

    def handle_append(self, leader: NodeName, raft_term: int, match: LogMatch | None) -> None:
        """Follows a leader of the current or a newer term, and appends the entries of `match`."""
        ...

    def handle_vote_request(
        self, candidate: NodeName, raft_term: int, last: tuple[int, int]
    ) -> None:
        """`last`: (term, index) of the candidate's last entry."""
        ...

    def handle_vote(self, peer: NodeName) -> None:
        """Counts one vote for this candidate. The caller must filter out duplicates (D17)."""
        ...

    def campaign(self) -> None:
        """Starts an election with the next tick."""
        ...

    def reset_election_timer(self) -> None:
        """Restarts the timer with a new random timeout."""
        ...

    def delay_election(self, delay_s: float) -> None: ...

    def expire_election_timer(self) -> None: ...
