"""What accidents and operators may touch."""

from collections.abc import Callable
from typing import Protocol

from coord.core.ids import GroupName
from coord.sim.checks.safety import SafetyChecker
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import MachineClock, World
from coord.sim.env.network import Network
from coord.sim.env.rng import SimRandomSource
from coord.sim.options import Options


class FaultContext(Protocol):
    """A running simulation."""

    options: Options
    world: World
    network: Network
    rng: SimRandomSource
    """Each fault has its own: one that is left out changes nothing about the others."""
    nodes: list[SimNode]
    members: list[SimMember]
    machines: dict[str, MachineClock]
    checker: SafetyChecker

    def leader(self) -> SimNode | None: ...

    @property
    def ready_leader(self) -> SimNode | None: ...

    def add_member(self, name: str, group: GroupName, host: str = "") -> SimMember:
        """On a machine of its own."""
        ...

    def trace(self, message: str) -> None:
        """For whoever wants to read what happens."""
        ...

    def request_id(self, prefix: str) -> str:
        """A new request id."""
        ...

    def later(self, low_s: float, high_s: float, call: Callable[[], None]) -> None:
        """Some time between the two, stretched by the run's pace; with this fault's chance."""
        ...


Fault = Callable[[FaultContext], str]
"""Does something bad and says what; nothing if there was nothing to be done."""


def pick_node(sim: FaultContext) -> SimNode:
    """One that can suffer, if there is one."""
    return sim.rng.one_of([node for node in sim.nodes if node.running] or sim.nodes)


def pick_member(sim: FaultContext) -> SimMember:
    running = [member for member in sim.members if member.alive and not member.frozen]
    return sim.rng.one_of(running or sim.members)
