"""How quick coord is set, where another time than the usual one is to be measured."""

from typing import NamedTuple, Self

from tools.bench.cluster import GROUP

ONE_MACHINE = 'assume_round_trip = "1ms"\nassume_fsync = "2ms"\nassume_busy = "20ms"\n'
"""Nodes on loopback, with few members."""


class Times(NamedTuple):
    """In ms. `coordctl config check` refuses what does not fit together."""

    lease: int
    heartbeat: int
    election_min: int
    election_max: int

    @classmethod
    def read(cls, text: str) -> Self:
        """Such as "300,75,100,130". TypeError, ValueError for anything else."""
        return cls(*map(int, text.split(",")))

    @property
    def told(self) -> str:
        """But for the lease."""
        return (
            f"heartbeats every {self.heartbeat} ms, elections {self.election_min}-"
            f"{self.election_max} ms"
        )

    @property
    def settings(self) -> str:
        """For a LocalCluster."""
        return (
            f'[timing]\nlease_default = "{self.lease}ms"\nheartbeat = "{self.heartbeat}ms"\n'
            f'election_min = "{self.election_min}ms"\nelection_max = "{self.election_max}ms"\n'
            f"{ONE_MACHINE}"
            f'[[group]]\nname = "{GROUP}"\n'
        )


USUAL = Times(lease=1000, heartbeat=333, election_min=200, election_max=400)
DEFAULT = USUAL._replace(lease=3000, heartbeat=1000)
LADDER = (
    Times(100, 25, 40, 50),
    Times(130, 25, 55, 70),
    Times(160, 30, 65, 85),
    Times(220, 50, 75, 90),
    Times(250, 50, 80, 110),
    Times(300, 60, 100, 130),
    Times(350, 85, 100, 130),
    Times(500, 100, 150, 200),
    USUAL,
)
"""From about the shortest that `config check` allows. Which of them a machine is up to, `peers`
finds out."""
