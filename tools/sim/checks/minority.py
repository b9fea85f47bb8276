"""A healthy primary keeps its term while a majority is healthy.

The check runs in a phase of its own, in a cluster that has recovered from all other faults. In it,
nothing happens to members, their hosts or their clocks, and all nodes but a minority are healthy.

- A node is *troubled* from the start of a fault of its process, disk or links. It is *healthy*
  again one lease after the fault has ended and the node has caught up. So at any time, one and the
  same majority has been free of faults for the whole of the last lease, and every member has had a
  working path to each node of it.
- A primary is *healthy* if it acts as primary in this phase and its lease is at least
  `LEASE_ELECTIONS` election timeouts, or `AGENT_LEASE_ELECTIONS` under an agent. Elections are
  random, so a shorter lease can run out during a few split votes.

Such a primary may give up a term only in a handover that the coordinator has asked for.
"""

from functools import partial

from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS, SECOND
from tools.sim.faults.context import FaultContext
from tools.sim.faults.membership import latest_membership
from tools.sim.faults.minority import TROUBLES
from tools.sim.options import AGENT_LEASE_ELECTIONS, LEASE_ELECTIONS
from tools.sim.recovery import recovery_timeout_ms

POLLS_PER_LEASE = 20
SPAN_LEASES = (0.2, 4)
"""The duration of a trouble."""
LEADER_BIAS = 0.7
FRESH_ENTRIES = 2
"""A node has caught up once it has applied this many entries from after its trouble. The first may
have been part of a slow sync."""


def voters(sim: FaultContext) -> list[SimNode]:
    names = {name for name, _ in latest_membership(sim).voters}
    return [node for node in sim.nodes if node.name in names]


class MinorityPhase:
    def __init__(self, sim: FaultContext) -> None:
        self.failures: list[str] = []
        self.primary_s = 0.0
        """The time for which healthy primaries were checked while some node was troubled, summed
        over their slots."""
        self.lease_us = max(member.tracker.lease_ms for member in sim.members) * MS
        self._sim = sim
        self._troubled: dict[str, str] = {}
        """Node -> its trouble."""
        self._terms: dict[SimMember, dict[int, int]] = {}

    @property
    def failed(self) -> bool:
        return bool(self.failures or self._sim.checker.violations)

    @property
    def is_calm(self) -> bool:
        return not self._troubled

    def inject(self, kind: str) -> str:
        """Troubles as many nodes as leave a healthy majority, or fewer. Returns a description, or
        "" if no further node may be troubled."""
        sim, nodes = self._sim, voters(self._sim)
        room, descriptions = (len(nodes) - 1) // 2 - len(self._troubled), []
        span_us = int(sim.rng.between(*SPAN_LEASES) * self.lease_us)
        for _ in range(room if sim.rng.happens(0.6) else min(1, room)):
            healthy = [node for node in nodes if node.name not in self._troubled]
            node, leader = sim.rng.one_of(healthy), sim.leader()
            if sim.rng.happens(LEADER_BIAS) and leader is not None and leader in healthy:
                node = leader
            trouble = TROUBLES[kind][0](sim, node, span_us)
            descriptions.append(self.note_trouble(node, trouble))
            sim.world.after(span_us + MS, partial(self.note_repair, node))
        return f"for {span_us / SECOND:.1f} s, {' and '.join(descriptions)}" if descriptions else ""

    def note_trouble(self, node: SimNode, trouble: str) -> str:
        role = ", the leader," if node is self._sim.leader() else ""
        self._troubled[node.name] = f"{node.name}{role} {trouble}"
        return self._troubled[node.name]

    def note_repair(self, node: SimNode) -> None:
        sim = self._sim
        index = sim.checker.last_applied + FRESH_ENTRIES
        end_us = sim.world.now_us + recovery_timeout_ms(sim) * MS

        def poll() -> None:
            if node.running and node.replica.state.applied >= index:
                sim.world.after(self.lease_us, lambda: self._mark_healthy(node))
            elif sim.world.now_us > end_us:
                self.failures.append(f"{node.name} did not catch up after: {self._describe()}")
            else:
                sim.world.after(self.lease_us / POLLS_PER_LEASE, poll)

        poll()

    def _mark_healthy(self, node: SimNode) -> None:
        self._sim.trace(f"{node.name} is healthy again")
        del self._troubled[node.name]

    def step(self) -> None:
        """Runs for a fraction of a lease. A lost term never comes back, so polls miss none."""
        sim, step_us = self._sim, self.lease_us // POLLS_PER_LEASE
        election_ms = sim.options.engine.election_max_ms
        self._terms = {
            member: member.primary_terms()
            for member in sim.members
            if member.tracker.lease_ms / election_ms
            >= (AGENT_LEASE_ELECTIONS if member.under_agent else LEASE_ELECTIONS)
        }
        sim.world.run_until(sim.world.now_us + step_us, sim.checker.violations)
        for member, terms in self._terms.items():
            self.primary_s += len(terms) * step_us / SECOND if self._troubled else 0
            for slot, term in sorted(terms.items() - member.primary_terms().items()):
                if (member.group, slot, term) not in sim.checker.handovers:
                    self.failures.append(
                        f"at {sim.world.now_us / SECOND:.3f} s: {member.key} lost term {term} "
                        f"although a majority was healthy: {self._describe()}"
                    )

    def _describe(self) -> str:
        return "; ".join(self._troubled.values()) or "no node was troubled"
