"""Witnesses: on a member's host, the agent is told by the kernel when a process has ended.

The coordinator then need not wait for the lease. A process that is frozen or cut off has not ended,
however long nobody hears of it: its witness says nothing.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path

from coord.agent.witness.monitor import Witness
from coord.core.commands import Ending, Transfer
from coord.core.ids import GroupName, MemberId
from coord.core.state import Cause
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import SECOND, World
from coord.sim.env.network import Network
from coord.sim.env.rng import SimRandomSource


def resume_witness(rng: SimRandomSource, reporter: "SimReporter") -> Witness:
    """The real witness, in the calling process, with what the state directory holds."""
    witness = Witness(Path(), rng, lambda monitored: reporter.report(monitored.secret))
    witness.resume()
    return witness


class SimReporter:
    """Models `agent.reports` and the server's Witness handler for one member."""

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
        """Tells all nodes, and once more for those that could not hear it."""
        self._send(process)
        self._world.after(SECOND, lambda: self._send(process))

    def _send(self, process: str) -> None:
        def arrive(node: SimNode) -> None:
            session = node.replica.state.session_of(self._group, self._member)
            if session is None or session.witness != process:
                return  # Another process has the member's name by now, or none.
            request_id = f"witness/{session.handle}"
            ending = Ending(handle=session.handle, cause=Cause.WITNESSED)
            command = Transfer(request_id=request_id, endings=(ending,))
            node.submit(request_id, command, lambda _: None)

        for node in self._nodes:
            self._network.deliver(self._host, node.name, lambda node=node: node.dispatch(arrive))  # type: ignore[misc]
