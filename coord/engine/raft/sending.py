"""What a leader sends to a follower: entries, the parts of a large entry, or a snapshot.

Renewals and other small commands leave as soon as they are appended. Everything else is bulk data,
and goes in small messages as the follower's window allows. A follower that is behind is sent its
window in addition to the amount that such commands add to the log, so it always gains on them.

No entry commits before the ones ahead of it. So a large request is sent first, and appended only
when a majority holds it. Renewals go on meanwhile.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from coord.core.ids import NodeName
from coord.engine.raft.core import RaftCore
from coord.engine.raft.progress import FollowerProgress, Sent
from coord.engine.raft.snapshot_transfer import (
    NOT_APPENDED,
    EntrySender,
    OutgoingSnapshot,
    SnapshotSender,
)
from coord.engine.raft.validation import LogEntry
from coord.engine.storage.journal import Journal
from coord.engine.stored_log import COMMAND
from coord.engine.window import MIN_BYTES, PIECE_BYTES
from coord.errors import BrokenInvariant
from coord.interfaces import Clock
from coord.store.v1 import peer_pb2
from coord.wire.commands import is_renewal, is_transfer, may_be_overtaken

SMALL_BYTES = 1024
"""A command of this size is not bulk data."""
HELD_MAX = 16
"""Large requests that wait until a majority holds them. Further ones are appended at once."""
BATCH_ENTRIES = 1024
"""Limits an append beside its size, because small entries cost time by number."""
LOG_PREFERRED_BYTES = 1 << 20
"""A follower gets entries instead of a snapshot unless they are larger by this much."""
ENTRY_OVERHEAD_BYTES = 16
TRANSFER_KEPT_S = 60.0
"""An interrupted transfer can be resumed for this long. Then its snapshot is freed."""


class AppendSender:
    """The sending side of one node's replication."""

    core: RaftCore

    def __init__(
        self,
        journal: Journal,
        clock: Clock,
        send: Callable[..., None],
        newest_snapshot: Callable[[], OutgoingSnapshot | None],
    ) -> None:
        self._newest_snapshot = newest_snapshot
        self._journal = journal
        self._clock = clock
        self._send = send
        self._urgent_bytes = 0
        """What this step has appended, without bulk data."""
        self._transfers: dict[NodeName, SnapshotSender] = {}
        """They outlast connections, terms and newer snapshots."""
        self._held: deque[tuple[int, bytes]] = deque()
        """Proposals that are not appended yet. The first is being sent ahead."""
        self._ahead: dict[NodeName, EntrySender] = {}

    def admit(
        self,
        proposals: Sequence[tuple[int, bytes]],
        voters: Mapping[NodeName, FollowerProgress],
        quorum: int,
    ) -> list[tuple[int, bytes]]:
        """The proposals to append now, from these and earlier ones. `voters` are the other ones."""
        admitted = []
        if self._held and quorum <= 1 + sum(map(self._holds, voters)):
            admitted.append(self._held.popleft())
            self._ahead = {}
        for proposal in proposals:
            is_large = len(proposal[1]) > PIECE_BYTES and may_be_overtaken(proposal[1])
            if is_large and quorum > 1 and len(self._held) < HELD_MAX:
                self._held.append(proposal)
                self.core.send_soon()
            else:
                admitted.append(proposal)
        return admitted

    def drop_held(self) -> list[tuple[int, bytes]]:
        """This node may append nothing now. Returns the proposals that were waiting."""
        held, self._held, self._ahead = list(self._held), deque(), {}
        return held

    @property
    def sends_ahead(self) -> bool:
        return bool(self._held)

    def _holds(self, peer: NodeName) -> bool:
        ahead = self._ahead.get(peer)
        return ahead is not None and ahead.received_bytes == ahead.size

    def on_append(self) -> None:
        """This leader has appended an entry."""
        stored = self._journal[-1][0]
        if _is_urgent(stored):
            self._urgent_bytes += len(stored)

    def defer(self, progress: FollowerProgress) -> None:
        """The follower gets this step's entries with the next `send`."""
        progress.deferred_bytes += self._urgent_bytes

    def end_step(self) -> None:
        self._urgent_bytes = 0
        if self._transfers:
            oldest_s = self._clock.engine_s() - TRANSFER_KEPT_S
            self._transfers = {
                peer: one for peer, one in self._transfers.items() if one.used_s > oldest_s
            }

    def send(self, peer: NodeName, progress: FollowerProgress, *, heartbeat: bool) -> None:
        """Sends what the follower lacks, as far as the limits allow. With `heartbeat`, it gets at
        least one message."""
        before = progress.sequence
        urgent, progress.deferred_bytes = self._urgent_bytes + progress.deferred_bytes, 0
        if self.core.next_index(peer) > self._journal.last_index and not self._held:
            progress.large_entry = None
            if heartbeat:
                self._send_append(peer, progress.record_send(self._clock.engine_s()))
            return
        if transfer := self._snapshot_for(peer, progress):
            while progress.may_send(transfer):
                self._send_chunk(peer, progress, transfer, progress.window.piece)
            if heartbeat and progress.sequence == before:
                self._send_chunk(peer, progress, transfer, 0)
            return
        self._send_entries(peer, progress, urgent)
        in_parts = progress.large_entry or self._ahead_for(peer, progress)
        while in_parts and progress.may_send(in_parts):
            self._send_part(peer, progress, in_parts, progress.window.piece)
        if heartbeat and progress.sequence == before:
            if in_parts:
                self._send_part(peer, progress, in_parts, 0)
            else:
                self._send_append(peer, progress.record_send(self._clock.engine_s()))

    def on_reply(
        self, peer: NodeName, progress: FollowerProgress, sent: Sent, reply: peer_pb2.AppendReply
    ) -> None:
        """Continues a transfer from what the follower says that it has."""
        transfer = sent.transfer
        if transfer is None or reply.reset:
            return
        if self.core.match_index(peer) >= transfer.index:
            if self._transfers.get(peer) is transfer:
                del self._transfers[peer]
        elif not isinstance(transfer, EntrySender) or reply.HasField("part_bytes"):
            received = reply.part_bytes or reply.snapshot_bytes
            if isinstance(transfer, EntrySender):
                transfer.received_bytes = received
            if received != sent.end and progress.may_resume(sent.sequence):
                transfer.resume_at(received)
                if not received and self._transfers.get(peer) is transfer:
                    del self._transfers[peer]  # It starts again, so with the newest snapshot.

    # ---- entries ----

    def _send_entries(self, peer: NodeName, progress: FollowerProgress, urgent: int) -> None:
        journal, window = self._journal, progress.window
        next_index, first, last = (
            self.core.next_index(peer),
            journal.first_index,
            journal.last_index,
        )
        if progress.large_entry and progress.large_entry.index != next_index:
            progress.large_entry = None
        while next_index <= last and not progress.full and not progress.large_entry:
            entry = journal[next_index - first]
            is_urgent = _is_urgent(entry[0])
            if not window.room and not (urgent and is_urgent):
                return
            if not is_urgent and len(entry[0]) > max(window.room, MIN_BYTES):
                progress.large_entry = EntrySender(entry)
                break
            limit = min(window.room + urgent, PIECE_BYTES)
            entries, size = _batch(
                journal[next_index - first : next_index - first + BATCH_ENTRIES], limit
            )
            now_s = self._clock.engine_s()
            sequence = progress.record_send(now_s, size, bulk=max(0, size - urgent))
            self._send_append(peer, sequence, entries)
            urgent, next_index = max(0, urgent - size), next_index + len(entries)
            self.core.set_next_index(peer, next_index)

    def _ahead_for(self, peer: NodeName, progress: FollowerProgress) -> EntrySender | None:
        """The request to send ahead, for a follower that has been sent the whole log."""
        if not self._held or self.core.next_index(peer) <= self._journal.last_index:
            return None
        if peer not in self._ahead:
            self._ahead[peer] = EntrySender((COMMAND + self._held[0][1], NOT_APPENDED, 0))
        return self._ahead[peer]

    def _send_part(
        self, peer: NodeName, progress: FollowerProgress, entry: EntrySender, size: int
    ) -> None:
        part = entry.part(size)
        sequence = progress.record_piece(self._clock.engine_s(), entry, len(part.data))
        self._send_append(peer, sequence, part=part)

    def _send_append(
        self, peer: NodeName, sequence: int, entries: Iterable[LogEntry] = (), **fields: Any
    ) -> None:
        previous = self._journal[self.core.next_index(peer) - 1 - self._journal.first_index]
        append = peer_pb2.Append(
            previous_index=previous[1],
            previous_term=previous[2],
            commit_index=self.core.commit_index(),
            sequence=sequence,
            acked_index=self.core.match_index(peer),
            **fields,
        )
        for command, index, raft_term in entries:
            append.entries.add(index=index, raft_term=raft_term, command=command)
        self._send(peer, append=append)

    # ---- snapshots ----

    def _snapshot_for(self, peer: NodeName, progress: FollowerProgress) -> SnapshotSender | None:
        """The transfer that the follower needs; None: it gets entries."""
        next_index, newest = self.core.next_index(peer), self._newest_snapshot()
        is_compacted = next_index <= self._journal.first_index
        if newest is None:
            if is_compacted:
                raise BrokenInvariant(
                    f"{peer} needs a snapshot, but the log was compacted without one"
                )
            return None
        if next_index > newest.snapshot.index:
            return None
        transfer = self._transfers.get(peer)
        if transfer is not None and next_index <= transfer.index:
            return transfer
        if not is_compacted and (
            progress.prefers_log_to == newest.snapshot.index
            or self._prefers_log(next_index, newest)
        ):
            progress.prefers_log_to = newest.snapshot.index
            return None
        transfer = self._transfers[peer] = SnapshotSender(newest, self._clock.engine_s())
        return transfer

    def _send_chunk(
        self, peer: NodeName, progress: FollowerProgress, transfer: SnapshotSender, size: int
    ) -> None:
        chunk = transfer.chunk(size)
        transfer.used_s = self._clock.engine_s()
        chunk.sequence = progress.record_piece(transfer.used_s, transfer, len(chunk.data))
        chunk.acked_index = self.core.match_index(peer)
        self._send(peer, snapshot_chunk=chunk)

    def _prefers_log(self, next_index: int, newest: OutgoingSnapshot) -> bool:
        """Whether the entries from this one to the snapshot's last are the better way there."""
        first = self._journal.first_index
        if next_index <= first:
            return False
        entries = self._journal[next_index - first : newest.snapshot.index + 1 - first]
        size = sum(len(entry[0]) for entry in entries) + ENTRY_OVERHEAD_BYTES * len(entries)
        return size <= newest.size + LOG_PREFERRED_BYTES

    def oldest_needed(self, followers: Iterable[NodeName], index: int) -> int:
        """The oldest entry that compaction must keep, at most `index`.

        Otherwise a follower whose transfer outlasts the log would need one snapshot after another.
        Entries that are larger than the newest snapshot are not kept, which bounds the memory.
        """
        reached = [transfer.index for transfer in self._transfers.values()]
        reached += [self.core.match_index(one) for one in followers if one not in self._transfers]
        newest = self._newest_snapshot()
        kept = (
            one for one in reached if newest and one < index and self._prefers_log(one + 1, newest)
        )
        return min(kept, default=index)


def _is_urgent(stored: bytes) -> bool:
    """A transfer may stand for many small commands. On nodes that are short of CPU the window is
    at its smallest, and renewals would wait for seconds behind such transfers."""
    limit = PIECE_BYTES if is_transfer(stored, len(COMMAND)) else SMALL_BYTES
    return len(stored) <= limit or is_renewal(stored, len(COMMAND))


def _batch(entries: list[LogEntry], limit: int) -> tuple[list[LogEntry], int]:
    """The first entry and those that fit the limit with it, and their size."""
    size = 0
    for count, entry in enumerate(entries):
        if count and size + len(entry[0]) > limit:
            return entries[:count], size
        size += len(entry[0])
    return entries, size
