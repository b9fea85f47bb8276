"""Replaces a leader whose links are slow, if the other nodes reach each other quickly.

Such a leader causes no timeout, because its heartbeats and the replies keep arriving. But a renewal
takes up to two round trips, so leases run out. Stepping down would be wrong if all links are slow:
no election could succeed. The leader cannot tell these cases apart, so it lets its followers try.

While its majority is overdue, it invites one follower after the other to ask for pre-votes. A
follower that gets a majority without the leader, within half the minimum election timeout, takes
over as in a leadership transfer. Otherwise nothing changes, and the leader never stops proposing.
A follower that has just stalled ignores the invitation, since the delay was its own.
"""

from collections.abc import Sequence
from math import inf

from coord.core.ids import NodeName
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.progress import Sent
from coord.engine.settings import EngineSettings
from coord.interfaces import Clock

MANY_STREAMS = 24


class SlowLinks:
    def __init__(self, settings: EngineSettings, clock: Clock, backoff: Backoff) -> None:
        self.invited_s = -inf
        """When this node last invited a follower."""
        self._clock = clock
        self._backoff = backoff
        self._interval_s = settings.election_min_ms / 2000
        self._late: set[NodeName] = set()
        """The peers whose latest reply was late. A peer that only stalled is not among them, as it
        then replies to a recent message too."""
        self._streams: dict[NodeName, int] = {}
        self._turn = 0

    @property
    def timeout_s(self) -> float:
        """The minimum election timeout, plus this node's own stalls, and what overload explains.
        The replies of a peer with many members are late before it can report an overload."""
        backoff = self._backoff
        is_crowded = max(self._streams.values(), default=0) >= MANY_STREAMS
        crowded_s = min(backoff.limit_s, 2 * self._interval_s) if is_crowded else 0
        return backoff.timeout_s() - backoff.extra_s + max(backoff.overload_s, crowded_s)

    def set_streams(self, peer: NodeName, streams: int) -> None:
        self._streams[peer] = streams

    def record_reply(self, peer: NodeName, sent: Sent, disk_s: float = 0.0) -> None:
        """Time that is spent on syncs or behind bulk data says nothing about the link."""
        delay_s = self._clock.engine_s() - sent.at_s - sent.queued_s - disk_s
        if delay_s > self._interval_s and delay_s > self.timeout_s:  # The first test is cheaper.
            self._late.add(peer)
        else:
            self._late.discard(peer)

    def is_late(self, peer: NodeName) -> bool:
        return peer in self._late

    def forget(self, peer: NodeName) -> None:
        self._late.discard(peer)
        self._streams.pop(peer, None)

    def choose_invitee(self, voters: Sequence[NodeName]) -> NodeName | None:
        """For a leader whose majority is overdue: which of the overdue voters to invite now. It
        does not wait for a late reply, because a link that is slowing down delays an invitation
        more with every moment."""
        now_s = self._clock.engine_s()
        late = [peer for peer in voters if peer in self._late] or voters
        if not late or now_s < self.invited_s + self._interval_s:
            return None
        self.invited_s, self._turn = now_s, self._turn + 1
        return late[self._turn % len(late)]
