"""A mutant: one safeguard, the patch that disables it, and the runs that expose it fastest."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from tools.sim.checks.overload import overload_options
from tools.sim.directed import DirectedRun
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.catalog import FAULTS
from tools.sim.options import GroupOptions, Options, draw_brief_outages, draw_options, node_names
from tools.sim.patches import Patches
from tools.sim.runner import dense_failsafe_options, disk_options, minority_options, script_options

MEMBERS = ("freeze_member", "isolate_member", "kill_member", "slow_network", "freeze_node")
HANDOVERS = ("operator_moves_a_slot", "operator_drains", "member_reports_unhealthy", "slow_network")


@dataclass(frozen=True, slots=True, kw_only=True)
class Mutant:
    name: str
    safeguard: str
    """The property that no longer holds."""
    change: Callable[[Patches], None]
    faults: tuple[str, ...] = ()
    """The faults that expose it fastest; empty means those drawn from the seed."""
    brief_outages: bool = False
    """Use runs in which no session may expire."""
    single_node: bool = False
    """Use a single node, so that no election can mask the defect."""
    rapid_faults: bool = False
    """Use many short faults, for races within one election."""
    drift_ppm: int = 0
    """Overrides the allowed drift, for defects that need a large or a tiny one."""

    time_scale: float = 0
    """See `Options.time_scale`, for defects that need short or long leases; 0 draws it."""

    fault_scale: float = 0.5
    """See `Options.fault_scale`. It is multiplied by the time scale."""

    resumes: bool = False
    """Use groups that return a slot to a member that restarts."""
    slow_work: bool = False
    """See `GroupOptions.slow_work`."""
    witnessed: bool = False
    """With a witness on every member's host."""
    agents: bool = False
    """With groups of one slot whose members all run under agents; otherwise none does."""
    nodes: int = 0
    """The number of initial nodes; 0 draws it."""
    short_log: bool = False
    """Compact logs early, so that a lagging node needs a snapshot."""
    reorder_rate: float = 0
    """See `Options.reorder_rate`."""
    stale_replies: bool = False
    """See `Options.stale_replies`."""
    group: GroupOptions | None = None
    """The only group, run with a workload; None: the groups are drawn."""
    failsafe: bool = False
    """Use a `DirectedRun`. Of the fields above, `faults`, `rapid_faults`, `drift_ppm`, `agents` and
    `nodes` apply."""
    troubles: tuple[str, ...] = ()
    slow_transfer: bool = False
    """With either, use a run of a `--minority` campaign that has only these. `nodes` applies."""
    overload: str = ""
    """Use this run of an `--overload` campaign. No other field applies."""
    disk_check: str = ""
    """Use a run with only this one of `runner.DISK_CHECKS`. No other field applies."""
    script: str = ""
    """Use a run of this one of `runner.SCRIPTS`. `nodes` applies."""
    clock_lease_ms: int = 0
    """Use only the phase with disturbed clocks, at this lease. `agents` applies."""
    rollback: bool = False
    """Use only the phase with a test copy and rollbacks of all nodes."""

    def options(self, seed: str) -> Options:
        """The options drawn from the seed, adjusted to this mutant and to a moderate fault rate."""
        if self.overload:
            return overload_options(seed, self.overload)
        if self.disk_check:
            return disk_options(seed, self.disk_check)
        if self.script:
            return script_options(seed, self.script, self.nodes)
        if self.failsafe:
            return self._failsafe_options(seed)
        if self.rollback:
            options = self._minority_options(seed)
            options = replace(options, settings=replace(options.settings, lease_max_ms=5000))
            return replace(options, groups=options.groups[:1], minority_leases=0, rollback=True)
        if self.clock_lease_ms:
            return self._clock_options(seed)
        if self.troubles or self.slow_transfer:
            return self._minority_options(seed)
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
        if self.slow_work:
            plans = [replace(plan, slow_work=True) for plan in options.groups]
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

    def _minority_options(self, seed: str) -> Options:
        options = minority_options(seed)
        return replace(
            options,
            nodes=node_names(self.nodes or 3),
            troubles=self.troubles or ("crashed",),
            minority_leases=6 if self.troubles else 0.01,
            slow_transfer=self.slow_transfer,
            clock_rounds=0,
        )

    def _clock_options(self, seed: str) -> Options:
        options = minority_options(seed)
        spec = replace(options.groups[0].spec, lease_ms=self.clock_lease_ms)
        return replace(
            options,
            nodes=node_names(1),
            groups=tuple(replace(plan, spec=spec) for plan in options.groups),
            agents=float(self.agents),
            minority_leases=0,
            clock_rounds=4,
        )

    def _failsafe_options(self, seed: str) -> Options:
        options = dense_failsafe_options(seed)
        settings = replace(options.settings, drift_ppm=self.drift_ppm or options.settings.drift_ppm)
        run = DirectedRun(
            faults=self.faults,
            agents=self.agents,
            nodes=self.nodes or 1,
            rapid_faults=self.rapid_faults,
        )
        return run.apply(replace(options, settings=settings))


def mutant(safeguard: str, **runs: Any) -> Callable[[Callable[[Patches], None]], Mutant]:
    """Turns a patch into the mutant of the same name. `runs` are further fields of `Mutant`."""
    return lambda change: Mutant(
        name=change.__name__.replace("_", "-"), safeguard=safeguard, change=change, **runs
    )
