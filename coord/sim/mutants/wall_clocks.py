"""The mutant of the cluster's time."""

from coord.node.cluster_clock import ClusterClock
from coord.sim.mutants.base import Mutant
from coord.sim.patches import Patches


def pause_on_the_wall_clock(patches: Patches) -> None:
    patches.replace(ClusterClock, "now_ms", lambda self: self._clock.wall_ms())


WALL_CLOCK_MUTANTS = (
    Mutant(
        name="pause-on-the-wall-clock",
        safeguard="a jump of a wall clock does not end a pause",
        change=pause_on_the_wall_clock,
        faults=("wall_clocks_jump_during_a_pause", "freeze_member", "kill_member", "slow_network"),
        time_scale=1,
    ),
)
