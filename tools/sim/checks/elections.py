"""Checks that a leader with a responsive majority is not deposed.

A needless election costs no member its role, but it pauses the cluster, and one cut link must not
cause repeated elections (D9).

A voter refuses to vote if it has heard from a leader within the minimum election timeout. The
checker counts the voters that replied to the leader in that same period. If they form a majority,
and their links were up throughout, no other node can have been elected, because any two majorities
overlap.

There are two exceptions: the leader handed over or offered to, or it learned of a newer term that
has no leader. A candidate that was partitioned before it could win returns with such a term, and
so does a node that has lost entries.
"""

from collections.abc import Callable

from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import SECOND

RECENT_FRACTION = 0.9
"""The fraction of the minimum election timeout that counts, to allow for clock drift."""
STEADY_TIMEOUTS = 10
"""In election timeouts: how long a link must have been up to count, and how long a leader is exempt
after a leadership transfer."""


class ElectionChecker:
    def __init__(self, fail: Callable[[str], None]) -> None:
        self._fail = fail
        self._leaders: dict[int, str] = {}
        self._deposed: dict[int, str] = {}
        """Raft term -> the leader that still had a quorum when it learned of that term."""
        self._since_s: dict[str, float] = {}
        """When each leader won, on its own clock. It treats all peers as having replied then."""
        self._forced: set[int] = set()
        """The terms that nodes entered in order to depose the leader, after they lost entries."""

    def started(self, node: SimNode) -> None:
        if node.journal.abstaining:
            self._forced.add(node.journal.getCurrentTerm())

    def leads(self, node: SimNode, raft_term: int) -> None:
        self._leaders[raft_term] = node.name
        self._since_s[node.name] = node.clock.engine_s()
        self._compare(raft_term)

    def deposed(self, node: SimNode, raft_term: int, now_us: int) -> None:
        """The leader has just learned of a newer term, or stepped down."""
        if raft_term not in self._forced and _had_quorum(
            node, now_us, self._since_s.get(node.name, 0)
        ):
            self._deposed[raft_term] = node.name
            self._compare(raft_term)

    def _compare(self, raft_term: int) -> None:
        old, new = self._deposed.get(raft_term), self._leaders.get(raft_term)
        if old is not None and new is not None:
            self._fail(
                f"{new} was elected in raft term {raft_term}, although a majority had just "
                f"replied to leader {old}"
            )


def _had_quorum(node: SimNode, now_us: int, won_s: float) -> bool:
    replicator = node.engine._replicator
    now_s = node.clock.engine_s()
    since_s = max(won_s, now_s - RECENT_FRACTION * replicator._election_min_s)
    steady_s = STEADY_TIMEOUTS * replicator._election_min_s
    if now_s < replicator._transfer_deadline_s + steady_s:
        return False
    if replicator.slow_links.invited_s > won_s:
        return False  # On a slow link, the invitation may take any time to arrive.
    since_us = now_us - steady_s * SECOND
    if node.thawed_us > since_us:
        return False  # The clock that times the replies may have been suspended.
    answering = [
        peer
        for peer in replicator.membership.voters
        if replicator.progress[peer].last_contact_s > since_s
        and node._network.linked_us(node.name, peer) <= since_us
    ]
    return len(answering) + 1 >= replicator.membership.quorum
