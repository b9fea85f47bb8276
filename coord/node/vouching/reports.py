"""Delivers to the leader what came with a heartbeat that this node has vouched for.

A member may stop repeating `taken` and diagnostics at the acknowledgement, and a successor's lag
is measured against the last acknowledged progress. The node that received the heartbeat may fail
before any leader has these, so every node that vouches keeps them.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from coord.core.ids import Handle, NodeName
from coord.core.state import State
from coord.store.v1 import peer_pb2

RESEND_MS = 1000
MESSAGE_BYTES = 64 << 10
"""A message of about this size is followed by another."""


@dataclass(slots=True)
class _Kept:
    report: peer_pb2.Report
    """That of the session's newest vouched heartbeat, with its sequence number."""
    diagnostics: peer_pb2.Report | None = None
    """The newest report that had any."""
    taken: dict[int, int] = field(default_factory=dict)
    """Terms by slot."""


class KeptReports:
    def __init__(self) -> None:
        self._kept: dict[Handle, _Kept] = {}
        self._unsent: dict[Handle, None] = {}
        self._leader: NodeName | None = None
        self._resend_at_ms = 0

    def __bool__(self) -> bool:
        return bool(self._kept)

    def keep(self, beat: peer_pb2.LateBeat) -> None:
        handle, report = Handle(beat.handle), beat.report
        if not beat.HasField("report"):
            if not (beat.taken or handle in self._kept):
                return
            report = peer_pb2.Report(sequence=beat.sequence, progress=-1)
        kept = self._kept.setdefault(handle, _Kept(report))
        if report.sequence > kept.report.sequence:
            kept.report = report
        known = kept.diagnostics
        if report.HasField("diagnostics") and (known is None or known.sequence < report.sequence):
            kept.diagnostics = report
        for taken in beat.taken:
            kept.taken[taken.slot] = max(taken.term, kept.taken.get(taken.slot, 0))
        self._unsent[handle] = None

    def latest(self, handles: Iterable[Handle]) -> peer_pb2.Beats:
        """The newest reports of these sessions."""
        message = peer_pb2.Beats(kept=True)
        for handle in handles:
            if kept := self._kept.get(handle):
                message.reports.add(handle=handle, report=kept.report)
        return message

    def take_due(self, state: State, leader: NodeName, now_ms: int) -> Iterator[peer_pb2.Beats]:
        """The messages for the leader. They renew no lease."""
        if leader != self._leader or now_ms >= self._resend_at_ms:
            self._leader, self._resend_at_ms = leader, now_ms + RESEND_MS
            for handle in self._kept.keys() - self._unsent.keys():
                self._drop_delivered(state, handle)
            self._unsent = dict.fromkeys(self._kept)
        unsent, self._unsent = self._unsent, {}
        message, size = peer_pb2.Beats(kept=True), 0
        for handle in unsent:
            kept = self._kept[handle]
            size += message.reports.add(handle=handle, report=kept.report).ByteSize()
            if kept.diagnostics is not None and kept.diagnostics is not kept.report:
                size += message.reports.add(handle=handle, report=kept.diagnostics).ByteSize()
            for slot, term in kept.taken.items():
                size += message.taken.add(handle=handle, slot=slot, term=term).ByteSize()
            if size >= MESSAGE_BYTES:
                yield message
                message, size = peer_pb2.Beats(kept=True), 0
        if size:
            yield message

    def _drop_delivered(self, state: State, handle: Handle) -> None:
        """Drops what the leader has, as it does once that or a later heartbeat commits."""
        kept, session = self._kept[handle], state.sessions.get(handle)
        if session is None:
            if handle <= state.last_handle:
                del self._kept[handle]
            return
        committed = state.renewed[handle][1]
        has_caught_up = committed >= kept.report.sequence
        slots = state.groups[session.group].slots
        for index, term in list(kept.taken.items()):
            if index < len(slots) and slots[index].term >= term:
                is_pending = slots[index].term == term and bool(slots[index].starting)
            else:
                is_pending = not has_caught_up  # This node may lack the grant.
            if not is_pending:
                del kept.taken[index]
        if kept.diagnostics is not None and committed >= kept.diagnostics.sequence:
            kept.diagnostics = None
        if has_caught_up and not kept.taken:
            del self._kept[handle]
