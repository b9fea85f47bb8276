"""What accidents and operators may touch."""

from collections.abc import Callable
from typing import Protocol

from coord.core.ids import GroupName
from coord.sim.checks.safety import Checkers
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import MachineClock, World
from coord.sim.env.network import Network
from coord.sim.env.rng import SimRandomSource
from coord.sim.options import Options


class Trouble(Protocol):
    """A running simulation."""

    options: Options
    world: World
    network: Network
    rng: SimRandomSource
    """Each fault has its own: one that is left out changes nothing about the others."""
    nodes: list[SimNode]
    members: list[SimMember]
    machines: dict[str, MachineClock]
    checkers: Checkers

    def leader(self) -> SimNode | None: ...

    @property
    def judge(self) -> SimNode | None: ...

    def add_member(self, name: str, group: GroupName, host: str = "") -> SimMember:
        """On a machine of its own."""
        ...

    def trace(self, line: str) -> None:
        """For whoever wants to read what happens."""
        ...

    def request(self, what: str) -> str:
        """A new request id."""
        ...

    def later(self, low_s: float, high_s: float, call: Callable[[], None]) -> None:
        """Some time between the two, stretched by the run's pace; with this fault's chance."""
        ...


Fault = Callable[[Trouble], str]
"""Does something bad and says what; nothing if there was nothing to be done."""
