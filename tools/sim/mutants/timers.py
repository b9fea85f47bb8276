"""Patches that make an idle node wake too late, or too often."""

from typing import Any

from coord.engine.raft.replication import Replicator
from coord.engine.raft.stepper import Stepper
from coord.engine.raft.syncobj import SyncObj
from coord.node.replica import Replica
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches
from tools.sim.runner import QUIET


@mutant("a tick asks for a step when a timer is due", script=QUIET)
def tick_rereads_clock(patches: Patches) -> None:
    """Compares the clock with a later reading of itself, which is right only if it stands still."""

    def tick(original: Original, self: Stepper) -> Any:
        messages = original(self)
        return [] if messages is None and self._clock.engine_s() < self.due_s() else messages

    patches.wrap(Stepper, "tick", tick)


@mutant("an idle node sleeps until its next timer", script=QUIET)
def idle_node_polls(patches: Patches) -> None:
    patches.wrap(Replica, "tick_in_ms", lambda original, self, _: original(self, 10))


@mutant("an idle node runs ticks in place of steps", script=QUIET)
def every_tick_steps(patches: Patches) -> None:
    patches.replace(Stepper, "tick", lambda self: None)


@mutant("an election begins within the longest election timeout", script=QUIET)
def election_is_late(patches: Patches) -> None:
    name = "_SyncObj__generateRaftTimeout"
    patches.wrap(SyncObj, name, lambda original, self: 2.5 * original(self))


@mutant("a leader without a majority steps down within its timeout", script=QUIET)
def step_down_is_late(patches: Patches) -> None:
    patches.wrap(Replicator, "step_down_after_s", lambda original, self: 2 * original(self))
