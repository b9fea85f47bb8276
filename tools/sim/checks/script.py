"""The steps that all scripted runs share."""

from collections.abc import Callable, Sequence

from coord.core.commands import AddAuditEntry, SetNodes
from coord.core.nodes import Roster
from tools.sim.cluster.node import NOTICE_US, SimNode
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext

WAIT_TIMEOUTS = 20
"""How long a script waits for what has no documented limit, in longest election timeouts."""
WORK_MS = 2.5
"""Allowed for a step's sync and its slow readings of the clock."""


class ScriptFailed(Exception):
    """Ends a script with a liveness failure."""


class Steps:
    def __init__(self, sim: FaultContext) -> None:
        self.sim = sim

    def run(self, span_ms: float) -> None:
        world = self.sim.world
        world.run_until(world.now_us + int(span_ms * MS), self.sim.checker.violations)
        self.require("safety", not self.sim.checker.violations)

    def require(self, what: str, condition: object) -> None:
        if not condition:
            raise ScriptFailed(f"the script expected {what}")

    def run_until(self, condition: Callable[[], object], span_ms: float, step_ms: float) -> None:
        for _ in range(int(span_ms / step_ms)):
            if condition():
                return
            self.run(step_ms)


class NodeScript(Steps):
    """Has no members, so the log grows only if the script writes to it."""

    def __init__(self, sim: FaultContext) -> None:
        super().__init__(sim)
        self.timing = sim.options.engine
        one_way_ms = sim.options.delay_ms + sim.options.jitter_ms + WORK_MS
        self.trip_ms = 2 * (one_way_ms + 2 * NOTICE_US * sim.options.time_scale / MS)
        """The longest round trip, with the steps at both ends."""
        self.settle()

    @property
    def nodes(self) -> list[SimNode]:
        return [node for node in self.sim.nodes if node.running]

    @property
    def others(self) -> list[SimNode]:
        return [node for node in self.nodes if node is not self.leader]

    def wait_for(self, what: str, condition: Callable[[], object], within_ms: float = 0) -> None:
        span_ms = within_ms or WAIT_TIMEOUTS * self.timing.election_max_ms
        self.run_until(condition, span_ms, min(span_ms / 10, self.timing.append_period_ms / 10))
        self.require(f"{what} within {span_ms:.0f} ms", condition())

    def settle(self) -> None:
        """Waits until a leader decides, and all running nodes have applied its log."""

        def is_settled() -> bool:
            leader = self.sim.ready_leader
            return leader is not None and all(
                node.replica.state.applied == leader.journal.last_index for node in self.nodes
            )

        self.wait_for("a leader with all its followers", is_settled)
        assert self.sim.ready_leader is not None
        self.leader = self.sim.ready_leader

    def write(self, node: SimNode) -> None:
        node.submit(AddAuditEntry(request_id=self.sim.request_id("note")))

    def decide(self, node: SimNode) -> None:
        """Returns as soon as a caller at this node has seen a new decision."""
        outcomes: list[object] = []
        node.submit(AddAuditEntry(request_id=self.sim.request_id("note")), outcomes.append)
        self.wait_for(f"a decision at {node.name}", lambda: outcomes)

    def propose_nodes(self, roster: Roster) -> None:
        self.leader.submit(SetNodes(request_id=self.sim.request_id("nodes"), roster=roster))
        self.wait_for("the entry", lambda: self.leader.engine.roster[0].epoch == roster.epoch)

    def separate(self, some: Sequence[SimNode]) -> None:
        """Cuts these nodes off from the rest."""
        rest = [node.name for node in self.sim.nodes if node not in some]
        for node in some:
            self.sim.network.separate(node.name, rest)

    def read(self, nodes: Sequence[SimNode]) -> None:
        for node in nodes:
            node.read()

    def wait_for_reads(self, within_ms: float = 0) -> None:
        self.wait_for("all reads to pass", lambda: not self.sim.checker.reads.pending, within_ms)


def run_node_script(steps: Callable[[NodeScript], None], sim: FaultContext) -> list[str]:
    """Returns the liveness failures."""
    try:
        steps(NodeScript(sim))
    except ScriptFailed as failure:
        return [str(failure)]
    return []
