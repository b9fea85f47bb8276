"""One safeguard, how it is taken out, and in which runs that shows soonest."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from coord.sim.env.rng import SimRandomSource
from coord.sim.faults.catalog import FAULTS
from coord.sim.mutants.patches import Patches
from coord.sim.options import GroupPlan, Options, drawn, gentle, names


@dataclass(frozen=True, slots=True, kw_only=True)
class Mutant:
    name: str
    without: str
    """The sentence that no longer holds."""
    change: Callable[[Patches], None]
    faults: tuple[str, ...] = ()
    """Kinds that show it soonest; none: whatever the seed says."""
    gently: bool = False
    """In runs where nobody may lose a session."""
    alone: bool = False
    """In a cluster of one node, which no election corrects."""
    hectic: bool = False
    """With many short faults: for what happens within one election."""
    drift_ppm: int = 0
    """For what shows only where clocks differ much, or hardly at all."""

    pace: float = 0
    """For what only shows where leases are short (or long): see `Options.pace`; 0: any."""

    lasting: float = 0.5
    """How long troubles last, at pace 1; see `Options`."""

    resumes: bool = False
    """In groups that give a slot back to whoever restarts."""
    witnessed: bool = False
    """With a witness on every member's host."""
    agents: bool = False
    """With groups of one slot whose members all run under agents; otherwise none does."""
    nodes: int = 0
    """How many found the cluster; 0: whatever the seed says."""
    forgetful: bool = False
    """With logs that are cut soon, so that whoever misses something is sent a snapshot."""
    unruly: float = 0
    """For what only shows where messages come late, twice or out of turn."""
    echoes: bool = False
    """For what only shows where answers come to the wrong questions."""
    group: GroupPlan | None = None
    """The only group, run with a workload; None: the groups are drawn."""

    def options(self, seed: str) -> Options:
        """As drawn from the seed, with the faults that matter here, and not too many of them."""
        rng = SimRandomSource(f"{seed}/options")
        if self.gently:
            found = gentle(1.0, rng)
            found = replace(found, faults=self.faults or found.faults)
            return replace(found, nodes=found.nodes[:1]) if self.alone else found
        found = drawn(rng, tuple(FAULTS), self.pace)
        if self.faults:
            found = replace(found, faults=self.faults)
        if self.group:
            found = replace(found, groups=(self.group,), workload=True)
        if self.witnessed:
            found = replace(found, witnessed=1)
        if self.agents:
            plans = [replace(plan, spec=replace(plan.spec, slots=1)) for plan in found.groups]
            found = replace(found, groups=tuple(plans))
        if self.resumes:
            plans = [replace(plan, spec=replace(plan.spec, resume=True)) for plan in found.groups]
            found = replace(found, groups=tuple(plans))
        if self.nodes:
            found = replace(found, nodes=names(self.nodes), spares=())
        if self.forgetful:
            found = replace(found, engine=replace(found.engine, tail_kept=2))
        if self.drift_ppm:
            found = replace(found, settings=replace(found.settings, drift_ppm=self.drift_ppm))
        return replace(
            found,
            agents=float(self.agents),
            gentle=False,
            wild_clocks=False,
            unruly=self.unruly,
            echoes=self.echoes,
            fault_every_s=(0.1 if self.hectic else 1) * found.pace,
            lasting=(0.05 if self.hectic else self.lasting) * found.pace,
            duration_s=60 * found.pace,
            snapshot_every=10 if self.forgetful else 30,
        )
