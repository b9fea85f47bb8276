"""Issues this node's receipts, and examines those of its clients (see `coord.core.receipts`).

A receipt for a change that the node lacks usually means that it lags, so no call waits. If the
receipt could prove a rollback, the node passes it to the leader until its own state has caught up
or recovered. Any other causes a warning, once a read barrier has ruled out lag.
"""

import hashlib
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from coord.core import receipts
from coord.core.state import State
from coord.core.warnings import ClusterCode, StatusWarning
from coord.store.v1 import peer_pb2

REQUEST_ID = "receipt"
"""Marks a forwarded request that has a receipt in place of its command, followed by the client's
name from feature level 12. It gets no answer."""
UNMATCHED_MAX = 256
RESEND_MS = 100
WARNING_MS = 3_600_000
WARNINGS_MAX = 4
_TOKEN_BIT = 1 << 60
"""Keeps barrier tokens apart from those of reads, checkpoints and new leaders."""


class Shown(NamedTuple):
    receipt: bytes
    client: str
    read_only: bool = False
    """The client's role allows it no change."""


class Receipts:
    def __init__(self, address: str = "", seed: bytes = b"") -> None:
        """`address`: this node's, as in `State.addresses`. `seed`: random, for each process."""
        self.unmatched: dict[Shown, bool] = {}
        """Those whose change the state lacks, and whether each could prove a rollback. While the
        state has no key: all that were shown."""
        self._address = address
        self._marks = self._latest = b""
        self._epoch = self._send_ms = 0
        self._token = _TOKEN_BIT | int.from_bytes(hashlib.blake2b(seed, digest_size=7).digest())
        self._awaiting: list[Shown] = []
        """Shown before the barrier with `_token` was requested. Empty: none is under way."""
        self._ignored: dict[Shown, int] = {}
        """Those that have caused a warning in this epoch, and when each was last shown."""
        self._ignored_count = 0

    def issue(self, state: State) -> bytes:
        """Empty while a rollback may be proved, because the client would give up its proof for this
        one, and while the receipt might name the site that this node's disk was copied from."""
        self._follow(state)
        return b"" if any(self.unmatched.values()) else self._latest

    def examine(self, state: State, shown: Shown, now_ms: int) -> bool:
        """Takes a client's receipt. True: it has become one of `unmatched`."""
        receipt = shown.receipt
        if len(receipt) != receipts.RECEIPT_BYTES or shown in self.unmatched:
            return False
        if state.marks and (receipt == self._latest or not receipts.find_missing(state, receipt)):
            return False
        may_prove = self._may_prove(state, shown)
        if shown in self._ignored and not may_prove:
            self._ignored[shown] = now_ms
            return False
        self.unmatched[shown] = may_prove
        if len(self.unmatched) > UNMATCHED_MAX:
            del self.unmatched[min(self.unmatched, key=self._rank)]
        self._send_ms = 0
        return True

    def due(self, state: State, now_ms: int) -> bytes | None:
        """The request to send to the leader now, with the proof that has the highest term."""
        self._follow(state)
        if not (any(self.unmatched.values()) and state.marks) or now_ms < self._send_ms:
            return None
        self._send_ms = now_ms + RESEND_MS
        best = max(self.unmatched, key=self._rank)
        return best.receipt + best.client.encode()

    def barrier_due(self, state: State) -> int | None:
        """The token of a read barrier to request now."""
        self._follow(state)
        if self._awaiting or not state.marks:
            return None
        # Until the addresses are recorded, an unknown site may yet turn out to be the own one.
        self._awaiting = [
            shown
            for shown, may_prove in self.unmatched.items()
            if not may_prove and (shown.read_only or state.addresses)
        ]
        self._token += 1
        return self._token if self._awaiting else None

    def on_barrier(self, state: State, tokens: Collection[int], now_ms: int) -> None:
        if self._token not in tokens:
            return
        self._follow(state)
        for shown in self._awaiting:
            if self.unmatched.get(shown) is False:
                del self.unmatched[shown]
                self._ignored[shown] = now_ms
                self._ignored_count += 1
        self._awaiting = []
        while len(self._ignored) > UNMATCHED_MAX:
            del self._ignored[next(iter(self._ignored))]

    def add_to_report(self, report: peer_pb2.NodeReport, state: State, now_ms: int) -> None:
        self._follow(state)
        self._ignored = {one: at for one, at in self._ignored.items() if now_ms - at < WARNING_MS}
        report.receipts_ignored = self._ignored_count
        latest = {shown.client: shown.receipt for shown in self._ignored}
        for client, receipt in list(latest.items())[-WARNINGS_MAX:]:
            report.unknown_changes[client] = not receipts.is_from_own_site(state, receipt)

    def _rank(self, shown: Shown) -> tuple[bool, bytes]:
        return self.unmatched[shown], shown.receipt[receipts.SITE_ID_BYTES :]

    def _may_prove(self, state: State, shown: Shown) -> bool:
        site_is_unknown = not state.marks or self._has_moved(state)
        return not shown.read_only and (
            site_is_unknown or receipts.is_from_own_site(state, shown.receipt)
        )

    def _has_moved(self, state: State) -> bool:
        return bool(state.addresses) and self._address not in state.addresses

    def _follow(self, state: State) -> None:
        if not state.marks or state.marks is self._marks:
            return
        self._marks = state.marks
        self._latest = b"" if self._has_moved(state) else receipts.issue(state)
        self.unmatched = {
            shown: self._may_prove(state, shown)
            for shown in self.unmatched
            if receipts.find_missing(state, shown.receipt)
        }
        if state.settings.epoch != self._epoch:  # The recovery has a warning of its own.
            self._epoch, self._ignored = state.settings.epoch, {}


def receipt_warnings(reports: Iterable[peer_pb2.NodeReport]) -> Iterator[StatusWarning]:
    """One for each client, however many nodes it has called."""
    clients = dict(item for report in reports for item in report.unknown_changes.items())
    for client, elsewhere in sorted(clients.items()):
        why = "the change was made at other addresses" if elsewhere else "the client may only read"
        yield ClusterCode.UNKNOWN_CHANGE(
            f"client {client} has seen a change that this cluster lacks",
            ": either it has used a test copy of the nodes, or all nodes were rolled back. The "
            f"cluster continues, because {why}. If they were rolled back, terms can repeat: "
            "save a backup and restore it",
        )
