"""Engine settings. They are the same on all nodes, except for the disk limits."""

from dataclasses import dataclass

from coord.core.lease_budget import LeaseBudget
from coord.errors import ConfigError

FREE_BYTES_MIN = 64 << 20
FREE_INODES_MIN = 16
"""With fewer free inodes a disk counts as low on space. A node needs two for new files."""
RECOVERED_FACTOR = 1.25
"""A disk that was low needs this much more than the limit, so that its grade does not alternate."""
LOW_SPACE_SHARE = 4
"""A node that is low on space divides by this how much log it keeps."""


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
    free_bytes_min: int = FREE_BYTES_MIN
    """Below this much free space a disk counts as low; see `DiskGrade`."""
    fsync: bool = True
    """False: a power loss may lose acknowledged entries. For tests and throw-away clusters."""
    configured_budget: LeaseBudget | None = None
    """None: three append periods are assumed for an election and a renewal."""

    @property
    def lease_budget(self) -> LeaseBudget:
        return self.configured_budget or LeaseBudget(
            election_min_ms=self.election_min_ms,
            election_ms=self.election_max_ms + 3 * self.append_period_ms,
        )

    def __post_init__(self) -> None:
        if not 3 * self.append_period_ms < self.election_min_ms < self.election_max_ms:
            raise ConfigError(
                "the engine needs 3 * append period < minimum < maximum election timeout, not 3 "
                f"* {self.append_period_ms} < {self.election_min_ms} < {self.election_max_ms} ms"
            )
