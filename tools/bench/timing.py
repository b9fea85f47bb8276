"""The timing settings with which coord is benchmarked."""

from typing import NamedTuple, Self

from tools.bench.cluster import GROUP

ONE_MACHINE = 'assume_round_trip = "1ms"\nassume_fsync = "2ms"\nassume_busy = "20ms"\n'
"""Latency assumptions for nodes on loopback with few members."""


class Timing(NamedTuple):
    """Values in ms. `coordctl config check` rejects unsafe combinations."""

    lease: int
    heartbeat: int
    election_min: int
    election_max: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a value such as "300,75,100,130". Raises TypeError or ValueError."""
        return cls(*map(int, text.split(",")))

    @property
    def description(self) -> str:
        """The settings other than the lease, for reports."""
        return (
            f"heartbeats every {self.heartbeat} ms, elections {self.election_min}-"
            f"{self.election_max} ms"
        )

    @property
    def settings(self) -> str:
        """The TOML for a LocalCluster."""
        return (
            f'[timing]\nlease_default = "{self.lease}ms"\nheartbeat = "{self.heartbeat}ms"\n'
            f'election_min = "{self.election_min}ms"\nelection_max = "{self.election_max}ms"\n'
            f"{ONE_MACHINE}"
            f'[[group]]\nname = "{GROUP}"\n'
        )


FAILOVER_TIMING = Timing(lease=1000, heartbeat=333, election_min=200, election_max=400)
DEFAULT_TIMING = FAILOVER_TIMING._replace(lease=3000, heartbeat=1000)
CANDIDATES = (
    Timing(100, 25, 40, 50),
    Timing(130, 25, 55, 70),
    Timing(160, 30, 65, 85),
    Timing(220, 50, 75, 90),
    Timing(250, 50, 80, 110),
    Timing(300, 60, 100, 130),
    Timing(350, 85, 100, 130),
    Timing(500, 100, 150, 200),
    FAILOVER_TIMING,
)
"""Starting near the shortest that `config check` allows. The `peers` benchmark finds the first that
is stable on this machine."""
