"""Tells which nodes wait for their disks, and whether this node's state is current nonetheless.

Raft's own messages cannot tell, because a node handles none during a sync. So while any disk is
slow, all nodes send each other notices. No lease depends on them.
"""

from collections.abc import Iterable
from math import inf

from coord.core.events import Ended, Event, ServingChanged, SlotsChanged
from coord.core.ids import LogIndex, NodeName
from coord.core.state import State
from coord.core.vouching import Voters
from coord.store.v1 import peer_pb2

# These times are in append periods, which are 50 ms by default.
SLOW_SYNC = 2
"""The periods that make a sync slow. A heartbeat can wait for six syncs."""
STAYS_SLOW = 100
"""For how many periods a disk then counts as slow. That covers the election which often follows a
stall."""
NOTICE_EVERY = 4
FAST_WITHIN = 9
"""The periods of silence after which a node is not counted on for commits. That is before a member
tries another node."""
HEARD_WITHIN = 20


class SlowDisks:
    def __init__(self, name: NodeName, period_ms: int) -> None:
        self._name = name
        self._period_ms = period_ms
        self._own_until_ms: float = -inf
        """Until when this node's disk counts as slow."""
        self._any_until_ms: float = -inf
        """The same for any node."""
        self._notices: dict[NodeName, tuple[int, peer_pb2.DiskNotice]] = {}
        """The last one of each connected node and of this one, and when it arrived."""
        self._notice_due_ms: float = -inf
        self.changed_index = LogIndex(0)
        """The last applied entry that may have changed where a service's callers belong."""

    def on_sync(self, running_ms: int, now_ms: int) -> None:
        if running_ms >= SLOW_SYNC * self._period_ms:
            self._own_until_ms = self._any_until_ms = now_ms + STAYS_SLOW * self._period_ms

    def on_notice(self, node: NodeName, notice: peer_pb2.DiskNotice, now_ms: int) -> None:
        self._notices[node] = (now_ms, notice)
        if notice.slow:
            self._any_until_ms = max(self._any_until_ms, now_ms + HEARD_WITHIN * self._period_ms)

    def on_disconnect(self, peer: NodeName) -> None:
        self._notices.pop(peer, None)

    def on_applied(self, state: State, events: Iterable[Event]) -> None:
        """Updates `changed_index`. With locks, nodes would rarely stall at the same change."""
        for event in events:
            match event:
                case SlotsChanged(name) | ServingChanged(name):
                    if (group := state.groups.get(name)) and not group.lock:
                        self.changed_index = state.applied
                case Ended(session) if not session.lock:
                    self.changed_index = state.applied

    def is_any_slow(self, now_ms: int) -> bool:
        return now_ms < self._any_until_ms

    def is_notice_due(self, now_ms: int) -> bool:
        return now_ms >= self._notice_due_ms

    def take_notice(self, transfer_index: LogIndex, now_ms: int) -> peer_pb2.DiskNotice:
        self._notice_due_ms = now_ms + NOTICE_EVERY * self._period_ms
        notice = peer_pb2.DiskNotice(
            slow=now_ms < self._own_until_ms,
            changed_index=self.changed_index,
            transfer_index=transfer_index,
        )
        self._notices[self._name] = (now_ms, notice)
        return notice

    def _heard(self, periods: int, now_ms: int) -> dict[NodeName, peer_pb2.DiskNotice]:
        since_ms = now_ms - periods * self._period_ms
        return {node: notice for node, (at_ms, notice) in self._notices.items() if at_ms > since_ms}

    def has_fast_majority(self, voters: Voters, now_ms: int) -> bool:
        heard = self._heard(FAST_WITHIN, now_ms)
        return voters.has_majority(node for node, notice in heard.items() if not notice.slow)

    def awaited(self, voters: Voters, now_ms: int) -> tuple[NodeName, ...]:
        """The voters with slow disks, if a majority answers but cannot commit without them."""
        heard = self._heard(HEARD_WITHIN, now_ms)
        slow = {node for node, notice in heard.items() if notice.slow} & voters.names
        is_needed = voters.has_majority(heard) and not voters.has_majority(heard.keys() - slow)
        return tuple(sorted(slow)) if is_needed else ()

    def may_lack_change(self, state: State, voters: Voters, now_ms: int) -> bool:
        """Whether another voter may have applied a change of owners that this lacks."""
        heard = self._heard(HEARD_WITHIN, now_ms)
        indexes = [notice.changed_index for notice in heard.values()]
        if not voters.names <= heard.keys():
            indexes += [notice.transfer_index for notice in heard.values()]
        return any(index > state.applied for index in indexes)
