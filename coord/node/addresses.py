"""Keeps the record of where the nodes run up to date (see `coord.core.receipts`).

It relies on what each node says of itself. The roster and the other nodes' files may have addresses
that are no longer in use, and a copy of the disks has the roster of the original.
"""

from collections.abc import Mapping

from coord.core.commands import SetAddresses
from coord.core.ids import NodeName
from coord.core.state import State
from coord.engine.interface import Engine

RETRY_MS = 500


class NodeAddresses:
    def __init__(self, name: NodeName, configured: Mapping[NodeName, str], engine: Engine) -> None:
        """`configured`: the API addresses in this node's file."""
        self._name = name
        self._engine = engine
        self._configured = {node: f"{node}={api}" for node, api in configured.items()}
        self.own = self._configured.get(name, "")
        self._reported = {name: self.own}
        """This node, and then those that have reported to this process."""
        self._check_ms = 0

    def on_report(self, node: NodeName, api: str) -> None:
        if api and self._reported.get(node) != (address := f"{node}={api}"):
            self._reported[node], self._check_ms = address, 0

    def due(self, state: State, now_ms: int) -> SetAddresses | None:
        """What the leader has to propose now."""
        if now_ms < self._check_ms or not self.own:
            return None
        self._check_ms = now_ms + RETRY_MS
        nodes = [self._name, *sorted(peer.name for peer in self._engine.status().peers)]
        voters = {name for name, _ in state.roster.voters} or set(nodes)
        if 2 * len(voters & self._reported.keys()) <= len(voters):
            return None  # A minority at new addresses must not look like a new site.
        running = tuple(self._reported[node] for node in nodes if node in self._reported)
        has_removed = any(one.partition("=")[0] not in nodes for one in state.addresses)
        if set(running) <= set(state.addresses) and not has_removed:
            return None
        silent = (self._configured.get(node) for node in nodes if node not in self._reported)
        return SetAddresses(running=running, configured=tuple(filter(None, silent)))
