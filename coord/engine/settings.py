"""Engine settings. They are the same on all nodes, except for the disk limits."""

from dataclasses import dataclass

from coord.errors import ConfigError


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineSettings:
    election_min_ms: int = 200
    """A follower may start an election after this long without a message from the leader. A leader
    steps down after this long without replies from a majority."""
    election_max_ms: int = 400
    """Each election timeout is drawn at random between the two, so that split votes are rare."""
    append_period_ms: int = 50
    """The interval of an idle leader's heartbeats."""
    tail_kept: int = 10_000
    """Entries kept before a snapshot: a follower that missed no more needs no snapshot."""
    tail_bytes: int = 16 << 20
    """The size limit of those entries, since they are also held in memory."""
    max_command_bytes: int = 1 << 20
    free_bytes_min: int = 64 << 20
    """Below this much free disk space proposals are rejected. The rest is reserved for entries from
    other leaders, and for the snapshot that frees space."""
    fsync: bool = True
    """False: a power loss may lose acknowledged entries. For tests and throw-away clusters."""

    def __post_init__(self) -> None:
        if not 3 * self.append_period_ms < self.election_min_ms < self.election_max_ms:
            raise ConfigError(
                "the engine needs 3 * append period < minimum < maximum election timeout, not 3 "
                f"* {self.append_period_ms} < {self.election_min_ms} < {self.election_max_ms} ms"
            )
