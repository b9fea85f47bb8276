"""One safeguard, how it is taken out, and in which runs that shows soonest."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from coord.sim.env.rng import SimRandomSource
from coord.sim.faults.catalog import FAULTS
from coord.sim.options import GroupOptions, Options, draw_brief_outages, draw_options, node_names
from coord.sim.patches import Patches


@dataclass(frozen=True, slots=True, kw_only=True)
class Mutant:
    name: str
    safeguard: str
    """The sentence that no longer holds."""
    change: Callable[[Patches], None]
    faults: tuple[str, ...] = ()
    """Kinds that show it soonest; none: whatever the seed says."""
    brief_outages: bool = False
    """In runs where nobody may lose a session."""
    single_node: bool = False
    """In a cluster of one node, which no election corrects."""
    rapid_faults: bool = False
    """With many short faults: for what happens within one election."""
    drift_ppm: int = 0
    """For what shows only where clocks differ much, or hardly at all."""

    time_scale: float = 0
    """For what only shows where leases are short (or long): see `Options.time_scale`; 0: any."""

    fault_scale: float = 0.5
    """How long troubles last, at pace 1; see `Options`."""

    resumes: bool = False
    """In groups that give a slot back to whoever restarts."""
    witnessed: bool = False
    """With a witness on every member's host."""
    agents: bool = False
    """With groups of one slot whose members all run under agents; otherwise none does."""
    nodes: int = 0
    """How many found the cluster; 0: whatever the seed says."""
    short_log: bool = False
    """With logs that are cut soon, so that whoever misses something is sent a snapshot."""
    reorder_rate: float = 0
    """For what only shows where messages come late, twice or out of turn."""
    stale_replies: bool = False
    """For what only shows where answers come to the wrong questions."""
    group: GroupOptions | None = None
    """The only group, run with a workload; None: the groups are drawn."""

    def options(self, seed: str) -> Options:
        """As drawn from the seed, with the faults that matter here, and not too many of them."""
        rng = SimRandomSource(f"{seed}/options")
        if self.brief_outages:
            options = draw_brief_outages(1.0, rng)
            options = replace(options, faults=self.faults or options.faults)
            return replace(options, nodes=options.nodes[:1]) if self.single_node else options
        options = draw_options(rng, tuple(FAULTS), self.time_scale)
        if self.faults:
            options = replace(options, faults=self.faults)
        if self.group:
            options = replace(options, groups=(self.group,), workload=True)
        if self.witnessed:
            options = replace(options, witnessed=1)
        if self.agents:
            plans = [replace(plan, spec=replace(plan.spec, slots=1)) for plan in options.groups]
            options = replace(options, groups=tuple(plans))
        if self.resumes:
            plans = [replace(plan, spec=replace(plan.spec, resume=True)) for plan in options.groups]
            options = replace(options, groups=tuple(plans))
        if self.nodes:
            options = replace(options, nodes=node_names(self.nodes), spares=())
        if self.short_log:
            options = replace(options, engine=replace(options.engine, tail_kept=2))
        if self.drift_ppm:
            options = replace(options, settings=replace(options.settings, drift_ppm=self.drift_ppm))
        return replace(
            options,
            agents=float(self.agents),
            brief_outages=False,
            excess_drift=False,
            reorder_rate=self.reorder_rate,
            stale_replies=self.stale_replies,
            fault_every_s=(0.1 if self.rapid_faults else 1) * options.time_scale,
            fault_scale=(0.05 if self.rapid_faults else self.fault_scale) * options.time_scale,
            duration_s=60 * options.time_scale,
            snapshot_every=10 if self.short_log else 30,
        )
