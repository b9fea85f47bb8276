"""A member's replication status, as it reports it with its heartbeats.

It decides whether clients are sent to a standby, but never bars a failover: no standby replicates
once its primary is dead. It is not written to the log.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

DETAIL_BYTES: Final = 1000
"""Limit for each text in a heartbeat."""

UNCOMPARED = "its data has not been compared with the other members' yet"
"""A member's problem that rules out its promotion, but not reads during an outage."""
COMMITS_WAIT: Final = "commits wait for a standby"
"""If a primary's reason for not serving begins with this, it still answers reads. Released agents
send these words, so they must not change."""


class ReplicationState(IntEnum):
    """What a server does with its data, as reported in `Replication.state`."""

    STARTING = 1
    """The server accepts no queries: it is down, being copied, or in crash recovery."""
    PRIMARY = 2
    """The server accepts writes."""
    STREAMING = 3
    """It receives the primary's log and applies it, perhaps with a configured delay."""
    CATCHING_UP = 4
    """It advances by other means, such as an archive."""
    DISCONNECTED = 5
    """It has no connection to a primary."""
    STOPPED = 6
    """Receiving or applying has failed or was paused."""


class SyncMode(IntEnum):
    """Whether commits wait for a standby, as reported in `Replication.sync`."""

    UNKNOWN = 0
    ASYNC = 1
    SYNC = 2
    """Commits wait for this standby. On a primary: commits wait for some standby."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Replication:
    """How a member replicates its data. Pass it to `Member.report`."""

    state: ReplicationState
    sync: SyncMode = SyncMode.UNKNOWN
    can_sync: bool = False
    """Its primary makes this standby promotable when a switchover waits for that."""
    timeline: int = 0
    """PostgreSQL's timeline, or 0 if there is none."""
    lag: int | None = None
    """What the primary has and this standby has not applied, in units of progress."""
    lag_ms: int | None = None
    """The same as a time. For both, None means unknown."""
    detail: str = ""
    """Why it does not replicate, and what the operator can do."""

    @property
    def replicating(self) -> bool:
        return self.state in (ReplicationState.STREAMING, ReplicationState.CATCHING_UP)

    def why_unfit(self, *, has_primary: bool) -> str:
        """Why a standby in this state should get no clients. Empty if it can serve them."""
        if self.replicating or (self.state == ReplicationState.DISCONNECTED and not has_primary):
            return ""
        detail = f": {self.detail}" if self.detail else ""
        return f"it does not replicate ({self.state.name.lower()}){detail}"

    def summary(self) -> str:
        """The status as one line, such as "streaming, sync, timeline 2, lag 0"."""
        parts = [self.state.name.lower()]
        if self.sync:
            parts.append(self.sync.name.lower())
        if self.timeline:
            parts.append(f"timeline {self.timeline}")
        if self.lag is not None:
            parts.append(f"lag {self.lag}")
        if self.lag_ms:
            parts.append(f"{self.lag_ms / 1000:.1f} s behind")
        return ", ".join(parts)


def shorten(detail: str) -> str:
    """One printable line of at most DETAIL_BYTES. Cuts the middle, as the remedy comes last."""
    encoded = detail.encode(errors="replace")
    if len(encoded) > DETAIL_BYTES:
        gap = b" .. "
        half = (DETAIL_BYTES - len(gap)) // 2
        detail = (encoded[:half] + gap + encoded[-half:]).decode(errors="ignore")
    if detail.isprintable():
        return detail
    return "".join(char if char.isprintable() else " " for char in detail)
