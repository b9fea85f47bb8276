"""Chooses the log index for which a node reports its history digest.

Digests can be compared only at the same index, and while members send heartbeats, two nodes rarely
report the same one by chance. Checkpoints solve that only within a release. So a node answers the
report of a node of another release with its own digest for that index, and repeats it until a
`coordctl verify` of any release has seen it, whichever node that asks.
"""

from collections.abc import Sequence
from math import inf

from coord.core.ids import LogIndex
from coord.core.levels import FEATURE_LEVEL
from coord.store.v1 import peer_pb2

HOLD_S = 0.6
"""How long an answer stays in the reports: two polls of `coordctl verify`."""
AWAITED_S = 1.5
"""How long to wait for the next report of one node, before another has its turn."""

Position = tuple[LogIndex, bytes]
"""A log index, and the history digest after that entry."""


class ReportPosition:
    def __init__(self, recent: Sequence[Position]) -> None:
        """`recent`: the latest applied entries, oldest first, which the caller keeps up to date."""
        self._recent = recent
        self._reported = 0
        """Reports must never go back: the peers would take that for a disk that was rolled back."""
        self._answer: Position | None = None
        self._held_until_s = -inf
        self._checkpoint: Position | None = None
        self._wanted = 0
        """The index of a peer's report that is still to be answered."""
        self._answered_s: dict[str, float] = {}
        self._seen_s: dict[str, float] = {}
        """When each node of another release last reported."""

    def on_report(self, report: peer_pb2.NodeReport, now_s: float) -> None:
        """Takes a peer's report. The nodes of other releases are answered in turn."""
        if report.feature_level == FEATURE_LEVEL:
            return
        self._seen_s = {node: at for node, at in self._seen_s.items() if at > now_s - AWAITED_S}
        self._seen_s[report.node] = now_s
        self._answered_s = {node: self._answered_s.get(node, -inf) for node in self._seen_s}
        is_next = self._answered_s[report.node] == min(self._answered_s.values())
        if is_next and now_s >= self._held_until_s:
            self._answered_s[report.node], self._wanted = now_s, report.applied_index

    def answer_is_due(self, now_s: float) -> bool:
        """True once for each answer, when this node has applied the entry: send a report now."""
        if not self._wanted or not self._recent or self._recent[-1][0] < self._wanted:
            return False
        self._answer, self._wanted = self._find(self._wanted), 0
        if self._answer is not None:
            self._held_until_s = now_s + HOLD_S
        return self._answer is not None

    def on_checkpoint(self, position: Position) -> None:
        """The next report is for this checkpoint, as on every node of this release. So a coordctl
        that knows no checkpoints also sees a common index."""
        self._checkpoint = position

    def add_to_report(self, report: peer_pb2.NodeReport, now_s: float) -> None:
        """Replaces the report's own position, which is the newest, by the chosen one."""
        chosen = self._answer if now_s < self._held_until_s else self._checkpoint
        if chosen is not None and chosen[0] >= self._reported:
            report.applied_index, report.digest = chosen
        self._reported, self._checkpoint = report.applied_index, None

    def _find(self, index: int) -> Position | None:
        if index < self._reported:
            return None
        return next((one for one in reversed(self._recent) if one[0] == index), None)
