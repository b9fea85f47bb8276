"""What those see who look at simulated nodes and members from outside."""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Protocol

from coord.core.events import Event
from coord.core.ids import SessionId
from coord.engine.port import Entry
from coord.node.replica import Replica
from coord.wire.commands import decode_command

if TYPE_CHECKING:
    from coord.sim.cluster.member import SimMember
    from coord.sim.cluster.node import SimNode


class Watcher(Protocol):
    """Who sees everything that nodes do."""

    def found(self, finding: str) -> None: ...

    def started(self, node: "SimNode") -> None: ...

    def stopped(self, node: "SimNode", why: str) -> None: ...

    def leads(self, node: "SimNode", raft_term: int) -> None: ...

    def deposed(self, node: "SimNode", raft_term: int) -> None: ...

    def applied(self, node: "SimNode", entry: Entry, events: Sequence[Event]) -> None: ...


class MemberWatcher(Protocol):
    """Who sees everything that members believe and do."""

    def found(self, finding: str) -> None: ...

    def claim_changed(self, member: "SimMember") -> None: ...

    def promoted(self, member: "SimMember", slot: int, term: int) -> None: ...

    def wrote(self, member: "SimMember", slot: int, term: int) -> None: ...

    def acked(self, session: SessionId, sequence: int) -> None: ...


class WatchedReplica(Replica):
    """The real one, with somebody looking at each entry that it applies."""

    on_applied: Callable[[Entry, Sequence[Event]], None]
    # All nodes apply the same entries, and a command never changes: one reading serves them all.
    decode = staticmethod(lru_cache(10_000)(decode_command))

    def keep_pace(self, pace: float) -> None:
        """Where messages take seconds, nothing is asked for again every second."""
        self._errands.resend_ms = int(self._errands.resend_ms * max(1, pace))

    def _apply(self, entry: Entry) -> list[Event]:
        events = super()._apply(entry)
        self.on_applied(entry, events)
        return events
