"""A snapshot of a member's role and health, as its own agent sees it."""

from dataclasses import dataclass

from coord.core.replication import UNCOMPARED, Replication


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCondition:
    leader: bool = False
    """The member holds a term, and its lease has not expired."""
    serving: bool = False
    """It is the leader, and its program is promoted and able to work."""
    commits_wait: bool = False
    """It would be serving, except that commits wait for a standby."""
    standby: bool = False
    """No process works under a term."""
    running: bool = False
    """The program has passed its checks."""
    connected: bool = False
    """The coordinator renews its lease, so `has_primary` is current."""
    has_primary: bool = False
    problem: str = ""
    """Why the member is unhealthy; empty if it is healthy."""
    withdrawn: bool = False
    """It is a standby that a rolling restart has taken out of service."""
    replication: Replication | None = None
    """None: the program is not a database."""
    quorum_commit: bool = False

    @property
    def unfit(self) -> str:
        """Why this standby should receive no clients; empty if it may."""
        if self.withdrawn and not self.problem:
            return "it is being restarted"
        if self.problem or self.replication is None:
            return self.problem
        return self.replication.why_unfit(has_primary=self.has_primary or not self.connected)

    @property
    def replica(self) -> bool:
        return self.standby and self.running and not self.unfit

    @property
    def readable_offline(self) -> bool:
        """A read-only server that reaches no coordinator. Its data may be old."""
        if self.connected or self.problem not in ("", UNCOMPARED) or self.replication is None:
            return False
        return self.standby and self.running and not self.replication.why_unfit(has_primary=False)

    def replication_fields(self) -> dict[str, object]:
        """The replication status, as JSON fields."""
        status = self.replication
        if status is None:
            return {}
        return {
            "replication": status.state.name.lower(),
            "sync": status.sync.name.lower() if status.sync else None,
            "timeline": status.timeline or None,
            "lag": status.lag,
            "lag_ms": status.lag_ms,
        }
