"""The views of a lease that a `LeaseTracker` gives to other threads and to the transport."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from coord.interfaces import MemberMs


@dataclass(frozen=True, slots=True)
class Authority:
    """The terms that the member holds and when its lease ends. Readable from any thread without a
    lock.

    Each change creates a new instance, but all instances of a session share the `terms` dictionary,
    which may have thousands of entries. Lost terms are removed before a later deadline is
    published, so a reader never sees an old term with a new deadline.
    """

    until_ms: MemberMs = MemberMs(0)
    """End of the lease on the member's clock, exclusive."""
    terms: Mapping[int, int] = field(default_factory=dict)
    """Slot -> term."""

    def term(self, slot: int, now: MemberMs) -> int | None:
        return self.terms.get(slot) if now < self.until_ms else None


@dataclass(frozen=True, slots=True)
class Renewal:
    """A heartbeat that another thread sends while the event loop is blocked."""

    session: bytes
    sequence: int
    index: int
    """The log index of the newest roles that the member had seen when it sent the heartbeat."""
    authority: Authority
    """What holds once it is acknowledged."""


class Lease(NamedTuple):
    """A member's lease from the coordinator. Times are in ms on the member's clock."""

    ends_ms: int
    length_ms: int
    heartbeat_ms: int
    failsafe: bool
    """In failsafe mode, a member has one more lease to reconnect after an outage of any length."""
    is_urgent: bool = False
    """Whether its loss costs so much that the member waits for no slow node."""
