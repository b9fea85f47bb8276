"""The interface between faults and the running simulation."""

from collections.abc import Callable
from typing import Protocol

from coord.core.ids import GroupName
from tools.sim.checks.safety import SafetyChecker
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MachineClock, World
from tools.sim.env.network import Network
from tools.sim.env.rng import SimRandomSource
from tools.sim.options import Options


class FaultContext(Protocol):
    """A running simulation."""

    options: Options
    world: World
    network: Network
    rng: SimRandomSource
    """Each fault has its own stream, so omitting one does not change the draws of the others."""
    nodes: list[SimNode]
    members: list[SimMember]
    machines: dict[str, MachineClock]
    checker: SafetyChecker

    def leader(self) -> SimNode | None: ...

    @property
    def ready_leader(self) -> SimNode | None: ...

    def add_member(self, name: str, group: GroupName, host: str = "") -> SimMember:
        """Adds a member on its own machine."""
        ...

    def trace(self, message: str) -> None:
        """Adds a message to the run's trace."""
        ...

    def request_id(self, prefix: str) -> str:
        """Returns a new request ID. The prefix enters the log, so it affects the run."""
        ...

    def later(self, low_s: float, high_s: float, call: Callable[[], object]) -> None:
        """Runs `call` after a random delay in this range, multiplied by `Options.fault_scale`, with
        this fault's `rng`."""
        ...


Fault = Callable[[FaultContext], str]
"""Injects a fault and returns its description, or "" if it was not applicable."""


def pick_node(sim: FaultContext) -> SimNode:
    """Picks a running node, or any node if none is running."""
    return sim.rng.one_of([node for node in sim.nodes if node.running] or sim.nodes)


def pick_member(sim: FaultContext) -> SimMember:
    running = [member for member in sim.members if member.alive and not member.frozen]
    return sim.rng.one_of(running or sim.members)
