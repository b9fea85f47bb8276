"""The steps that scripted runs with vouching share."""

from collections.abc import Callable

from coord.core.commands import SetNodes
from coord.core.nodes import Roster
from coord.core.planning.ranking import NO_REPORT
from coord.core.state import Session
from tools.sim.checks.script import ScriptFailed, Steps
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext

DELAY_MS = 100
"""Of messages between two nodes. It causes no election."""


class Script(Steps):
    """Has one group. `leader` is the first leader, and `asker` and `voter` are two other nodes."""

    primary: SimMember
    session: Session

    def __init__(self, sim: FaultContext) -> None:
        leader = sim.leader()
        assert leader is not None
        super().__init__(sim)
        self.leader = leader
        self.asker, self.voter, *_ = (node for node in sim.nodes if node is not leader)
        self._lease_ms = sim.options.groups[0].spec.lease_ms
        self._sequence = 1000
        """Above those of the member's own heartbeats."""
        self.find_primary()

    def require_term(self) -> None:
        self.require("the primary to keep its term", self.primary.primary_terms() == self._terms)

    def wait_for(self, what: str, condition: Callable[[], object], *, leases: float = 3) -> None:
        self.run_until(condition, leases * self._lease_ms, step_ms=1)
        self.require(what, condition())

    def find_primary(self) -> None:
        """Waits for one, and for its renewal."""

        def find() -> bool:
            leader = self.sim.ready_leader
            for session in leader.replica.state.sessions.values() if leader else ():
                for member in self.sim.members:
                    if member.tracker.session == session.id and (terms := member.primary_terms()):
                        self.primary, self.session, self._terms = member, session, terms
                        return True
            return False

        self.run_until(find, 3 * self.sim.options.settings.lease_max_ms, DELAY_MS)
        self.require("a primary", find())
        self.run(self._lease_ms)

    def has_ended(self) -> bool:
        return self.session.handle not in self.leader.replica.state.sessions

    def wait_for_consent(self, node: SimNode) -> None:
        voter = node.replica.vouching.voter
        self.wait_for(
            f"the consent of {node.name}", lambda: self.session.handle in voter._consented
        )

    def separate(self, node: SimNode, other: SimNode) -> Callable[[], None]:
        """Returns the repair."""
        return self.sim.network.separate(node.name, [other.name])

    def delay(self, sender: SimNode, receiver: SimNode) -> None:
        self.sim.network.path_delays_ms[sender.name, receiver.name] = DELAY_MS

    def stall(self, node: SimNode, span_ms: float) -> None:
        node.stalled_until_us = self.sim.world.now_us + int(span_ms * MS)

    def restart(self, node: SimNode) -> None:
        node.crash(power=False)
        node.start()

    def set_nodes(self, roster: Roster) -> None:
        self.leader.submit(SetNodes(request_id=self.sim.request_id("nodes"), roster=roster))
        self.wait_for("the change of the nodes", lambda: self.leader.roster.epoch == roster.epoch)

    def set_logging(self, *, enabled: bool) -> None:
        """Whether the primary's heartbeats reach the log."""
        for node in self.sim.nodes:
            node.unlogged = set() if enabled else {self.primary.name}

    def bypass_leader(self) -> None:
        self.sim.network.separate(self.primary.host, [self.leader.name, self.voter.name])
        self.separate(self.asker, self.leader)
        self.run(2 * self._lease_ms)
        self.require_term()

    def kill_primary(self) -> Callable[[], None]:
        """Also cuts the asker off from the leader, and returns the repair of that."""
        self.primary.crash()
        self.run(DELAY_MS)
        return self.separate(self.asker, self.leader)

    def deliver_heartbeats(self, node: SimNode, count: int = 100) -> None:
        """They stand for heartbeats that the network has delayed, and arrive 10 ms apart."""
        for _ in range(count):
            self._sequence += 1
            node.heartbeat(self.session.id, self._sequence, NO_REPORT, ())
            self.run(10)


def run_script(steps: Callable[[Script], None], sim: FaultContext) -> list[str]:
    """Returns the liveness failures."""
    try:
        script = Script(sim)
        steps(script)
        script.run(2 * script.session.ttl_ms)
    except ScriptFailed as failure:
        return [str(failure)]
    return sim.checker.vouching.find_unapplied((sim.leader() or script.leader).replica.state)
