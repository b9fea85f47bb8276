"""The witness on a member's host: the agent learns from the kernel that a process has exited.

It reports this, so the coordinator need not wait for the lease. A frozen or partitioned process has
not exited, so the witness does not report it, however long it is silent.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path

from coord.agent.witness.monitor import Witness
from coord.core.commands import Ending, ReportStopped, Transfer
from coord.core.ids import GroupName, MemberId
from coord.core.state import Cause
from coord.server.member.failsafe import stop_report
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import SECOND, World
from tools.sim.env.network import Network
from tools.sim.env.rng import SimRandomSource


def resume_witness(rng: SimRandomSource, reporter: "SimReporter") -> Witness:
    """Starts the real witness in the calling process, from the state directory."""
    witness = Witness(Path(), rng, lambda monitored: reporter.report(monitored.secret))
    witness.resume()
    return witness


class SimReporter:
    """Models `agent.witness.reporter` and the server's Witness handler for one member."""

    def __init__(
        self,
        host: str,
        group: GroupName,
        member: MemberId,
        world: World,
        network: Network,
        nodes: Sequence[SimNode],
    ) -> None:
        self._host = host
        self._group = group
        self._member = member
        self._world = world
        self._network = network
        self._nodes = nodes

    def report(self, secret: str) -> None:
        self.ended(hashlib.sha256(bytes.fromhex(secret)).hexdigest())

    def ended(self, process: str) -> None:
        """Sends the report to all nodes, and again a second later for those that missed it."""
        self._send(process)
        self._world.after(SECOND, lambda: self._send_while_needed(process, force=True))

    def _send_while_needed(self, process: str, *, force: bool = False) -> None:
        """The real reporter repeats it until a node accepts it. Only failsafe mode needs that."""
        if force or any(self._stop_report(node, process) for node in self._nodes if node.running):
            self._send(process)
            self._world.after(SECOND, lambda: self._send_while_needed(process))

    def _stop_report(self, node: SimNode, process: str) -> ReportStopped | None:
        request_id = f"witness/{process}/{self._world.now_us}"
        state = node.replica.state
        return stop_report(state, self._group, self._member, request_id, witness=process)

    def _send(self, process: str) -> None:
        def arrive(node: SimNode) -> None:
            session = node.replica.state.session_of(self._group, self._member)
            if session is None or session.witness != process:
                # The member has no session, or it belongs to another process.
                if report := self._stop_report(node, process):
                    node.submit(report)
                return
            request_id = f"witness/{session.handle}"
            ending = Ending(handle=session.handle, cause=Cause.WITNESSED)
            command = Transfer(request_id=request_id, endings=(ending,))
            node.submit(command)

        for node in self._nodes:
            self._network.deliver(self._host, node.name, lambda node=node: node.dispatch(arrive))  # type: ignore[misc]
