"""Heartbeats on their way into the log: gathered by every node, merged by the leader.

A heartbeat costs its wake-ups, not its bytes. So the leader makes ONE log entry of all that reached
any node in a window. The window counts from when the first heartbeat reached its node: being
forwarded delays none of them. While entries follow each other, a window apart, the other nodes
forward shortly before the next one is due: what comes too late makes it one more. A heartbeat that
is gathered twice before it is sent counts once, with its newest sequence; only that one is
acknowledged.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import cast

from coord.core.commands import Renew, Taken
from coord.core.ids import Handle, LogIndex, SessionId, SlotIndex, Term
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.spec import SLOTS_MAX
from coord.errors import InvalidArgument, TooMuch
from coord.store.v1 import peer_pb2
from coord.wire.api import NUMBER_MAX
from coord.wire.replication import decode_replication, encode_replication

WINDOW_SHARE = 40
"""The window is this part of the shortest lease: 25 ms for one of 1 s."""
WINDOW_MIN_MS, WINDOW_MAX_MS = 5, 100
AHEAD_SHARE = 8
"""This part of a window before the next entry, heartbeats are on their way to the leader."""
TAKEN_MAX = SLOTS_MAX
"""Slots reported as taken over that may wait for the leader."""
WAITING_MAX = 200_000
"""Heartbeats that may wait for a leader: one for each session that a cluster can hold."""
REMINDERS_AT_ONCE = 250
"""Reports that say nothing, told again to a new leader in one message: some ms of his time. Twenty
thousand at once would keep him silent until he is deposed, and then the next one."""


class HeartbeatBuffer:
    """The heartbeats that reached this node and are not yet in an applied entry."""

    def __init__(self) -> None:
        self.pending: dict[Handle, int] = {}
        self.unknown: dict[SessionId, tuple[int, str]] = {}
        """Sessions that this node does not know: the leader may. Sequence and sender's identity."""
        self.taken: list[tuple[Handle, SlotIndex, Term]] = []
        self.since_ms = 0
        """When the first of them came."""
        self._entry_ms = 0
        """When this node last learned that heartbeats were committed."""
        self._flight: dict[Handle, tuple[int, int]] = {}
        """Forwarded, not yet applied: sequence, and when it was forwarded."""
        self._heard: dict[Handle, int] = {}
        """The sequence of each session's last heartbeat here."""
        self._reports: dict[Handle, Report] = {}
        """What that one said, if anything."""
        self._news: dict[Handle, None] = {}
        """Whose report the leader has not been told."""
        self._unconfirmed: set[Handle] = set()
        """Whose report was forwarded with a heartbeat that has not been applied since."""
        self._reminders: list[Handle] = []
        """Like `_news`, where there is no hurry."""

    @property
    def waiting(self) -> bool:
        return bool(self.pending or self.unknown or self.taken or self._news or self._reminders)

    def due_ms(self, leases: LeaseClock, *, local: bool = False) -> int:
        """When they must be on their way. `local`: this node leads."""
        window = window_ms(leases.shortest_wait_ms())
        if local:
            return self.since_ms + window
        ahead = window // AHEAD_SHARE
        # The first to miss an entry has waited for `ahead` when it is made; the next comes for it.
        next_ms = self._entry_ms + window - 2 * ahead
        if next_ms <= self.since_ms:
            next_ms = self.since_ms + window // 2  # No entries lately.
        return min(next_ms, self.since_ms + window - ahead)

    def add(
        self,
        handle: Handle,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]],
    ) -> None:
        """Raises InvalidArgument, TooMuch."""
        # A number that cannot be stored would fail within a step, and that stops the node.
        if report.progress > NUMBER_MAX or (taken and max(t for _, t in taken) > NUMBER_MAX):
            raise _too_large()
        self._check(sequence)
        # Heartbeats that went to another node meanwhile may have said something else.
        # And if the last heartbeat was lost on its way to the leader, so was its report.
        if self._heard.get(handle) != sequence - 1 or handle in self._unconfirmed:
            self._news[handle] = None
        self.pending[handle] = self._heard[handle] = sequence
        known = self._reports.get(handle, NO_REPORT)
        if known is not report and known != report:
            self._reports[handle] = report
            self._news[handle] = None
        if taken:
            self.taken += [(handle, slot, term) for slot, term in taken]

    def add_unknown(self, session: SessionId, sequence: int, identity: str = "") -> None:
        """Raises as `add`."""
        self._check(sequence)
        self.unknown[session] = (sequence, identity)

    def _check(self, sequence: int) -> None:
        if sequence > NUMBER_MAX:
            raise _too_large()
        if len(self.pending) + len(self.unknown) >= WAITING_MAX:
            raise TooMuch(f"{WAITING_MAX} heartbeats wait for a leader")

    def take(self, now_ms: int) -> peer_pb2.Beats:
        """Everything that waits, for the leader. Kept in mind until it is applied."""
        beats = peer_pb2.Beats(
            handles=self.pending.keys(),
            sequences=self.pending.values(),
            waited_ms=max(0, now_ms - self.since_ms),
        )
        for session, (sequence, identity) in self.unknown.items():
            beats.strange.add(session_id=session, sequence=sequence, identity=identity)
        if self._reminders:
            self._news |= dict.fromkeys(self._reminders[-REMINDERS_AT_ONCE:])
            del self._reminders[-REMINDERS_AT_ONCE:]
            self.since_ms = now_ms
        for handle in self._news:
            if handle in self._heard:
                sequence, report = self._heard[handle], self._reports.get(handle, NO_REPORT)
                beats.reports.add(
                    handle=handle,
                    report=peer_pb2.Report(
                        health=report.health,
                        detail=report.detail,
                        progress=report.progress,
                        replication=encode_replication(report.replication),
                        sequence=sequence,
                    ),
                )
        for handle, slot, term in self.taken:
            beats.taken.add(handle=handle, slot=slot, term=term)
        for handle, sequence in self.pending.items():
            self._flight[handle] = (sequence, now_ms)
        self._unconfirmed |= self._news.keys() & self.pending.keys()
        self.pending = {}
        self.unknown = {}
        self.taken = []
        self._news = {}
        return beats

    def on_applied(self, at_ms: int, *sessions: Iterable[Handle]) -> None:
        """There was an entry with heartbeats. It renewed these sessions, or never will."""
        self._entry_ms = at_ms
        flight = self._flight
        if flight:
            for handles in sessions:
                for handle in flight.keys() & handles:
                    del flight[handle]
                    self._unconfirmed.discard(handle)

    def remove(self, handle: Handle) -> None:
        self._flight.pop(handle, None)
        self._heard.pop(handle, None)
        self._reports.pop(handle, None)
        self._news.pop(handle, None)
        self._unconfirmed.discard(handle)
        self.pending.pop(handle, None)

    def requeue(
        self, now_ms: int, young_ms: int, renewed: Mapping[Handle, tuple[LogIndex, int]]
    ) -> None:
        """The leader changed: what the last one may have lost waits again, and the new one must
        hear every report, but for those of members that have `renewed` elsewhere since. Reports
        that say nothing can wait: he thinks the same unheard, unless a node that lags tells him an
        old one. Older heartbeats than `young_ms` are dropped: their members have sent newer."""
        self._reminders = []
        for handle, sequence in self._heard.items():
            if self._reports.get(handle, NO_REPORT) is NO_REPORT:
                self._reminders.append(handle)
            elif handle in renewed and renewed[handle][1] <= sequence:
                self._news[handle] = None
        for handle, (sequence, sent_ms) in self._flight.items():
            if now_ms - sent_ms <= young_ms and handle not in self.pending:
                self.pending[handle] = sequence
        self._flight = {}
        self.since_ms = now_ms


class RenewalBatch:
    """Leader: the heartbeats of all nodes for the next entry."""

    def __init__(self) -> None:
        self.sequences: dict[int, int] = {}
        self.taken: list[Taken] = []
        self.since_ms = 0

    def __bool__(self) -> bool:
        return bool(self.sequences or self.taken)

    def add(self, handles: Iterable[int], sequences: Iterable[int], since_ms: int) -> None:
        """`since_ms`: when the first of them reached its node."""
        if not self or since_ms < self.since_ms:
            self.since_ms = since_ms
        known = self.sequences
        for handle, sequence in zip(handles, sequences, strict=False):
            if known.get(handle, -1) < sequence:
                known[handle] = sequence

    def command(self) -> Renew:
        """One entry of everything, and an empty pool."""
        renew = Renew(
            handles=cast("tuple[Handle, ...]", tuple(self.sequences)),
            sequences=tuple(self.sequences.values()),
            taken=tuple(self.taken),
        )
        self.sequences = {}
        self.taken = []
        return renew


def _too_large() -> InvalidArgument:
    return InvalidArgument(f"a heartbeat's numbers may not exceed {NUMBER_MAX}")


def window_ms(shortest_lease_ms: int | None) -> int:
    """How long heartbeats are gathered, at all nodes together, before they are proposed."""
    if shortest_lease_ms is None:
        return WINDOW_MIN_MS
    return max(WINDOW_MIN_MS, min(WINDOW_MAX_MS, shortest_lease_ms // WINDOW_SHARE))


def report_of(message: peer_pb2.Report) -> Report:
    """Most members say nothing but that they live: those share one."""
    said = message.health or message.detail or message.HasField("replication")
    if message.progress == NO_REPORT.progress and not said:
        return NO_REPORT
    return Report(
        health=message.health,
        detail=message.detail,
        progress=message.progress,
        replication=decode_replication(message.replication),
    )
