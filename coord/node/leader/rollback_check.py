"""The leader's part in noticing that all nodes were rolled back (see `coord.node.receipts`)."""

from coord.core.commands import (
    CheckReceipt,
)
from coord.core.receipts import RECEIPT_BYTES, find_missing
from coord.core.state import State
from coord.node.cluster_clock import ClusterClock
from coord.node.leader.proposer import Origin, Proposer

RECONNECT_MS = 1500
"""After a restart of all nodes, no session opens for this long. Running clients reconnect within
it, and their receipts reveal a rollback before a newcomer can get a term."""


class RollbackCheck:
    def __init__(self, proposer: Proposer, clock: ClusterClock, receipt_key: bytes) -> None:
        self._proposer = proposer
        self._clock = clock
        self._own_key = receipt_key
        """Drawn when this process started. If the cluster uses it, no receipt is older."""
        self._receipts: dict[Origin, bytes] = {}
        """The latest receipt that each node could not match, followed by the client's name. It
        waits here until this node leads and has caught up."""
        self._just_started = True
        """This process has neither followed a leader nor been an active one, so all nodes may
        have restarted."""
        self.opens_from_ms = 0
        """No session opens before this time, on the engine's clock. It is set at most once."""

    def on_other_leader(self) -> None:
        self._just_started = False

    def on_active(self, state: State, now_ms: int) -> None:
        if self._just_started and state.receipt_key not in (b"", self._own_key):
            self.opens_from_ms = now_ms + RECONNECT_MS
        self._just_started = False

    def add_receipt(self, origin: Origin, request: bytes) -> None:
        self._receipts[origin] = request

    def propose_due(self, state: State) -> None:
        """Proposes a check of each receipt for a change that the leader's state lacks too."""
        while self._receipts:
            _, request = self._receipts.popitem()
            receipt, client = request[:RECEIPT_BYTES], request[RECEIPT_BYTES:].decode()
            if find_missing(state, receipt):
                at_ms = self._clock.now_ms()
                self._proposer.propose(CheckReceipt(receipt=receipt, at_ms=at_ms, client=client))
