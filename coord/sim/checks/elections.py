"""Leaders who fall without need: nobody loses a role by it, but every change of leader costs a
pause, and one cut link must not cause one after the other (D9).

Whoever may vote refuses while he has heard from a leader within the shortest election timeout. The
leader counts whose answers he has from that very time. If they are a majority, and their links have
stood all the while, then no majority can have elected another: the two have a node in common.

Unless he handed over, or learned of a newer term that nobody leads: a node that stood for election,
and was cut off before it could win, brings that back with it.
"""

from collections.abc import Callable

from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import SECOND

RECENT_FRACTION = 0.9
"""This part of the shortest election timeout, so that clocks may differ."""
STEADY_TIMEOUTS = 10
"""Links count that have stood for so many of those; a leader who handed over is left alone for as
many."""


class ElectionChecker:
    def __init__(self, fail: Callable[[str], None]) -> None:
        self._fail = fail
        self._leaders: dict[int, str] = {}
        self._deposed: dict[int, str] = {}
        """Raft term -> who led well until he heard of it."""
        self._since_s: dict[str, float] = {}
        """When each leader won, on his clock. He counts all others as if they had answered then."""

    def leads(self, node: SimNode, raft_term: int) -> None:
        self._leaders[raft_term] = node.name
        self._since_s[node.name] = node.clock.engine_s()
        self._compare(raft_term)

    def deposed(self, node: SimNode, raft_term: int, now_us: int) -> None:
        """This node has just heard of a newer term, or given up."""
        if _had_quorum(node, now_us, self._since_s.get(node.name, 0)):
            self._deposed[raft_term] = node.name
            self._compare(raft_term)

    def _compare(self, raft_term: int) -> None:
        old, new = self._deposed.get(raft_term), self._leaders.get(raft_term)
        if old is not None and new is not None:
            self._fail(
                f"{new} was elected in raft term {raft_term}, though {old} led, and a majority "
                f"had just answered him"
            )


def _had_quorum(node: SimNode, now_us: int, won_s: float) -> bool:
    replicator = node.engine._replicator
    now_s = node.clock.engine_s()
    since_s = max(won_s, now_s - RECENT_FRACTION * replicator._election_min_s)
    steady_s = STEADY_TIMEOUTS * replicator._election_min_s
    if now_s < replicator._transfer_deadline_s + steady_s:
        return False
    since_us = now_us - steady_s * SECOND
    if node.thawed_us > since_us:
        return False  # The clock that his answers are measured by may have stood still.
    answering = [
        peer
        for peer in replicator.membership.voters
        if replicator.progress[peer].answered_s > since_s
        and node._network.linked_us(node.name, peer) <= since_us
    ]
    return len(answering) + 1 >= replicator.membership.quorum
