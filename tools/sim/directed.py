"""Failsafe runs with few faults of chosen kinds.

Under dense faults a primary rarely lasts for several leases on promises alone, so sequences that
need that long would hardly ever complete.
"""

from dataclasses import dataclass, replace

from tools.sim.options import LIMIT_LEASES_MAX, Options, node_names

DURATION_LEASES = 30
OUTAGE_DURATION_LEASES = 3
"""With several nodes, the check at the end of the run is what matters."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DirectedRun:
    faults: tuple[str, ...]
    """A fault that is listed twice is twice as frequent."""
    agents: bool = False
    nodes: int = 1
    rapid_faults: bool = False
    longest_limit: bool = False

    def apply(self, options: Options) -> Options:
        """`options` are those of a run with `failsafe_only`."""
        plan = options.groups[0]
        lease_s = plan.spec.lease_ms / 1000
        limit_ms = LIMIT_LEASES_MAX * plan.spec.lease_ms
        spec = replace(plan.spec, failsafe_ms=limit_ms) if self.longest_limit else plan.spec
        return replace(
            options,
            nodes=node_names(self.nodes),
            groups=(replace(plan, spec=spec, members=3),),
            faults=self.faults,
            agents=float(self.agents),
            fault_every_s=lease_s / (20 if self.rapid_faults else 2),
            duration_s=lease_s * (DURATION_LEASES if self.nodes == 1 else OUTAGE_DURATION_LEASES),
        )


DIRECTED_RUNS = (
    DirectedRun(faults=("copy_takes_the_incarnation",), agents=True, longest_limit=True),
    DirectedRun(
        faults=("operator_changes_an_unreachable_group", "restore_from_backup"), longest_limit=True
    ),
    DirectedRun(faults=("members_lose_the_nodes", *("member_joins", "member_is_cloned") * 2)),
    DirectedRun(
        faults=("hosts_shut_down", "members_lose_the_nodes", "member_is_cloned"), longest_limit=True
    ),
    DirectedRun(faults=("member_stalls",), nodes=3),
)
"""Those that a `--failsafe` campaign draws from."""
