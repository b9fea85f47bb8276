"""Batches member heartbeats: every node buffers them, and the leader merges them into log entries.

The cost of a heartbeat is in wake-ups, not in bytes. So the leader writes one log entry for all
heartbeats that reached any node within a window. The window starts when the first heartbeat reaches
its node, so forwarding adds no delay. While entries follow each other one window apart, followers
forward shortly before the next one is due; a batch that arrives too late costs one extra entry. If
a session sends two heartbeats before they are forwarded, only the newer sequence number is
committed and acknowledged.

A member stops repeating `taken` when it gets an acknowledgement. So a sequence number is never
committed before the `taken` that came with it. Callers wait for that, so it does not wait for the
end of the window.
"""

from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import cast

from coord.core.commands import Renew, Serving, Taken
from coord.core.events import Renewed
from coord.core.ids import Handle, LogIndex, SessionId, SlotIndex, Term
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.spec import SLOTS_MAX
from coord.errors import InvalidArgument, TooMuch
from coord.store.v1 import peer_pb2
from coord.wire.api import NUMBER_MAX
from coord.wire.replication import decode_replication, encode_replication
from coord.wire.restarts import decode_status, encode_status

WINDOW_SHARE = 40
"""The window is the shortest lease divided by this: 25 ms for a lease of 1 s."""
WINDOW_MIN_MS, WINDOW_MAX_MS = 5, 100
URGENT_MS = WINDOW_MIN_MS
"""The least time between two urgent batches, so that a mass failover is still batched."""
AHEAD_SHARE = 8
"""Followers forward their heartbeats 1/8 of a window before the next entry is due."""
TAKEN_MAX = SLOTS_MAX
"""How many slots reported as taken over may be buffered for the leader."""
WAITING_MAX = 200_000
"""How many heartbeats may be buffered: one for each session that a cluster can hold."""
UNKNOWN_WITH_DIAGNOSTICS = 250
"""Any caller can invent sessions, so only this many may have diagnostics in the buffer."""
DEFERRED_PER_MESSAGE = 250
"""Empty reports that are resent to a new leader in one message, which costs it a few ms. 20,000 at
once would stall it until it loses leadership, and then stall its successor."""


class Urgency:
    """Whether a batch has something that must not wait for the end of the window."""

    def __init__(self) -> None:
        self.due_ms: float = inf
        self._sent_ms: float = -inf

    def set(self) -> None:
        self.due_ms = self._sent_ms + URGENT_MS

    def on_sent(self, now_ms: int) -> None:
        if self.due_ms != inf:
            self.due_ms, self._sent_ms = inf, now_ms

    def limit(self, due_ms: int) -> int:
        """The time at which a batch is due, if it would otherwise be at `due_ms`."""
        return due_ms if due_ms <= self.due_ms else int(max(0, self.due_ms))


class HeartbeatBuffer:
    """The heartbeats that reached this node and are not yet in an applied entry."""

    def __init__(self) -> None:
        self.pending: dict[Handle, int] = {}
        self.unknown: dict[SessionId, tuple[int, str, bytes | None]] = {}
        """(sequence, sender's identity, diagnostics) for sessions unknown here. The leader may know
        them."""
        self.taken: dict[tuple[Handle, SlotIndex, Term], None] = {}
        self.urgency = Urgency()
        self.since_ms = 0
        """When the first buffered heartbeat arrived."""
        self._entry_ms = 0
        """When this node last learned that heartbeats were committed."""
        self._in_flight: dict[Handle, tuple[int, int]] = {}
        """Forwarded but not yet applied: (sequence, time of forwarding)."""
        self._taken_in_flight: dict[Handle, list[tuple[Handle, SlotIndex, Term]]] = {}
        self._last_sequence: dict[Handle, int] = {}
        """The sequence number of each session's last heartbeat at this node."""
        self._reports: dict[Handle, Report] = {}
        """The report in that heartbeat, unless it was empty."""
        self._unsent_reports: dict[Handle, None] = {}
        """Sessions whose report must be sent to the leader."""
        self._unconfirmed: dict[Handle, int] = {}
        """Sessions whose report was forwarded with a heartbeat that is not applied yet, and that
        heartbeat's sequence number."""
        self._deferred_reports: list[Handle] = []
        """Like `_unsent_reports`, but not urgent."""

    @property
    def waiting(self) -> bool:
        return bool(
            self.pending
            or self.unknown
            or self.taken
            or self._unsent_reports
            or self._deferred_reports
        )

    def due_ms(self, leases: LeaseClock, *, local: bool = False) -> int:
        """When the buffer must be forwarded. `local`: this node is the leader."""
        return self.urgency.limit(self._window_end_ms(leases, local))

    def _window_end_ms(self, leases: LeaseClock, local: bool) -> int:
        window = window_ms(leases.shortest_wait_ms())
        if local:
            return self.since_ms + window
        ahead = window // AHEAD_SHARE
        # The first heartbeat to miss an entry has already waited `ahead` when that entry is
        # written, and its window determines the next entry.
        next_ms = self._entry_ms + window - 2 * ahead
        if next_ms <= self.since_ms:
            next_ms = self.since_ms + window // 2  # There was no recent entry.
        return min(next_ms, self.since_ms + window - ahead)

    def add(
        self,
        handle: Handle,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]],
    ) -> None:
        """Buffers a heartbeat. Raises InvalidArgument, TooMuch."""
        # A number that cannot be encoded would raise within a step, which stops the node.
        if report.progress > NUMBER_MAX or (taken and max(t for _, t in taken) > NUMBER_MAX):
            raise _too_large()
        self._check(sequence)
        # After a gap in the sequence, heartbeats sent to another node may have carried another
        # report. And if the last heartbeat was lost on its way to the leader, so was its report.
        if self._last_sequence.get(handle) != sequence - 1 or handle in self._unconfirmed:
            self._unsent_reports[handle] = None
        self.pending[handle] = self._last_sequence[handle] = sequence
        current = self._reports.get(handle, NO_REPORT)
        if current is not report and current != report:
            self._reports[handle] = report
            self._unsent_reports[handle] = None
            if bool(current.not_serving) != bool(report.not_serving):
                self.urgency.set()
        if taken:
            self.taken |= {(handle, slot, term): None for slot, term in taken}

    def add_unknown(
        self,
        session: SessionId,
        sequence: int,
        identity: str = "",
        diagnostics: bytes | None = None,
    ) -> None:
        """Buffers a heartbeat of a session that this node does not know. Raises as `add`."""
        self._check(sequence)
        if diagnostics is not None and len(self.unknown) >= UNKNOWN_WITH_DIAGNOSTICS:
            sequence, diagnostics = 0, None  # Without an acknowledgement, the member repeats them.
        self.unknown[session] = (sequence, identity, diagnostics)

    def _check(self, sequence: int) -> None:
        if sequence > NUMBER_MAX:
            raise _too_large()
        if len(self.pending) + len(self.unknown) >= WAITING_MAX:
            raise TooMuch(
                f"{WAITING_MAX} heartbeats are already waiting for a leader; try another node"
            )

    def take(self, now_ms: int) -> peer_pb2.Beats:
        """Empties the buffer into a message. The heartbeats stay in flight until applied."""
        message = peer_pb2.Beats(
            handles=self.pending.keys(),
            sequences=self.pending.values(),
            waited_ms=max(0, now_ms - self.since_ms),
        )
        for session, (sequence, identity, diagnostics) in self.unknown.items():
            message.by_session_id.add(
                session_id=session, sequence=sequence, identity=identity, diagnostics=diagnostics
            )
        if self._deferred_reports:
            self._unsent_reports |= dict.fromkeys(self._deferred_reports[-DEFERRED_PER_MESSAGE:])
            del self._deferred_reports[-DEFERRED_PER_MESSAGE:]
            self.since_ms = now_ms
        for handle in self._unsent_reports:
            if handle in self._last_sequence:
                sequence, report = self._last_sequence[handle], self._reports.get(handle, NO_REPORT)
                message.reports.add(handle=handle, report=report_to_proto(report, sequence))
        taken: dict[Handle, list[tuple[Handle, SlotIndex, Term]]] = {}
        for handle, slot, term in self.taken:
            message.taken.add(handle=handle, slot=slot, term=term)
            taken.setdefault(handle, []).append((handle, slot, term))
        self._taken_in_flight |= {handle: taken[handle] for handle in taken.keys() & self.pending}
        for handle, sequence in self.pending.items():
            self._in_flight[handle] = (sequence, now_ms)
        for handle in self._unsent_reports.keys() & self.pending.keys():
            self._unconfirmed[handle] = self.pending[handle]
        self.urgency.on_sent(now_ms)
        self.pending = {}
        self.unknown = {}
        self.taken = {}
        self._unsent_reports = {}
        return message

    def on_applied(self, at_ms: int, entry: Renewed) -> None:
        """Records an applied heartbeat entry."""
        self._entry_ms = at_ms
        in_flight = self._in_flight
        if in_flight:
            for handles in (entry.handles, entry.not_renewed):
                for handle in in_flight.keys() & handles:
                    del in_flight[handle]
        if self._taken_in_flight:
            for handle in self._taken_in_flight.keys() - in_flight.keys():
                del self._taken_in_flight[handle]
        if self._unconfirmed:
            # An earlier heartbeat does not show that the report has arrived.
            sequences = dict(zip(entry.handles, entry.sequences, strict=True))
            for handle in self._unconfirmed.keys() & sequences:
                if self._unconfirmed[handle] <= sequences[handle]:
                    del self._unconfirmed[handle]

    def remove(self, handle: Handle) -> None:
        self._in_flight.pop(handle, None)
        self._last_sequence.pop(handle, None)
        self._reports.pop(handle, None)
        self._unsent_reports.pop(handle, None)
        self._unconfirmed.pop(handle, None)
        self._taken_in_flight.pop(handle, None)
        self.pending.pop(handle, None)

    def requeue(
        self, now_ms: int, max_age_ms: int, renewed: Mapping[Handle, tuple[LogIndex, int]]
    ) -> None:
        """Prepares the buffer for a new leader.

        Heartbeats in flight are buffered again, because the old leader may have lost them. Those
        older than `max_age_ms` are dropped: their members have sent newer ones.

        All reports are resent, except for members that have `renewed` through another node since.
        Empty reports are not urgent: the leader assumes them anyway, unless a lagging node sends it
        an outdated report.
        """
        self._deferred_reports = []
        for handle, sequence in self._last_sequence.items():
            if self._reports.get(handle, NO_REPORT) is NO_REPORT:
                self._deferred_reports.append(handle)
            elif handle in renewed and renewed[handle][1] <= sequence:
                self._unsent_reports[handle] = None
        for handle, (sequence, sent_ms) in self._in_flight.items():
            if now_ms - sent_ms <= max_age_ms and handle not in self.pending:
                self.pending[handle] = sequence
                self.taken |= dict.fromkeys(self._taken_in_flight.get(handle, ()))
        self._in_flight, self._taken_in_flight = {}, {}
        self.since_ms = now_ms


class RenewalBatch:
    """On the leader: the heartbeats of all nodes for the next log entry."""

    def __init__(self) -> None:
        self.sequences: dict[int, int] = {}
        self.taken: list[Taken] = []
        self.serving: list[Serving] = []
        self.urgency = Urgency()
        self.since_ms = 0

    def __bool__(self) -> bool:
        return bool(self.sequences or self.taken or self.serving)

    def add(self, handles: Iterable[int], sequences: Iterable[int], since_ms: int) -> None:
        """`since_ms`: when the first of these heartbeats reached its node."""
        if not self or since_ms < self.since_ms:
            self.since_ms = since_ms
        current = self.sequences
        for handle, sequence in zip(handles, sequences, strict=False):
            if current.get(handle, -1) < sequence:
                current[handle] = sequence

    def command(self) -> Renew:
        """Returns the batch as one command and empties it."""
        renew = Renew(
            handles=cast("tuple[Handle, ...]", tuple(self.sequences)),
            sequences=tuple(self.sequences.values()),
            taken=tuple(self.taken),
            serving=tuple(self.serving),
        )
        self.sequences = {}
        self.taken = []
        self.serving = []
        return renew


def _too_large() -> InvalidArgument:
    return InvalidArgument(f"a heartbeat's numbers may not exceed {NUMBER_MAX}")


def window_ms(shortest_lease_ms: int | None) -> int:
    """How long heartbeats are batched, across all nodes, before they are proposed."""
    if shortest_lease_ms is None:
        return WINDOW_MIN_MS
    return max(WINDOW_MIN_MS, min(WINDOW_MAX_MS, shortest_lease_ms // WINDOW_SHARE))


def report_to_proto(report: Report, sequence: int) -> peer_pb2.Report:
    return peer_pb2.Report(
        health=report.health,
        detail=report.detail,
        progress=report.progress,
        replication=encode_replication(report.replication),
        restart=encode_status(report.restart),
        not_serving=report.not_serving,
        reports_serving=report.reports_serving,
        diagnostics=report.diagnostics,
        sequence=sequence,
    )


def report_from_proto(message: peer_pb2.Report) -> Report:
    """Without the diagnostics. Most reports are empty; they all share the `NO_REPORT` object."""
    has_content = message.health or message.detail or message.HasField("replication")
    has_serving = message.not_serving or message.reports_serving or message.HasField("restart")
    if message.progress == NO_REPORT.progress and not (has_content or has_serving):
        return NO_REPORT
    return Report(
        health=message.health,
        detail=message.detail,
        progress=message.progress,
        replication=decode_replication(message.replication),
        restart=decode_status(message),
        not_serving=message.not_serving,
        reports_serving=message.reports_serving,
    )
