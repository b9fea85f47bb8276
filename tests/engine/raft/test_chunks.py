"""What a leader has in flight to a follower: appends, and the chunks of a snapshot."""

from dataclasses import replace

import pytest

from coord.engine.raft import progress as limits
from coord.engine.raft import snapshot_transfer
from coord.engine.raft.progress import FollowerProgress
from coord.engine.raft.snapshot_transfer import OutgoingSnapshot, SnapshotReceiver, SnapshotSender
from coord.engine.storage.snapshot import StoredSnapshot

SNAPSHOT = StoredSnapshot(9, 3, 8, 2, b"last", b"0123456789", b"nodes")


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(snapshot_transfer, "CHUNK_BYTES", 4)
    monkeypatch.setattr(limits, "IN_FLIGHT_BYTES", 10)
    monkeypatch.setattr(limits, "IN_FLIGHT_MESSAGES", 3)


def chunks(snapshot):
    sender = SnapshotSender(OutgoingSnapshot.of(snapshot))
    return [sender.chunk(9) for _ in range(3)]


def test_a_snapshot_arrives_whole_despite_repeated_early_and_foreign_chunks():
    first, second, last = chunks(SNAPSHOT)
    assert [(one.last_command, one.nodes) for one in (first, second)] == [(b"", b"")] * 2
    receiver, foreign = SnapshotReceiver(), chunks(replace(SNAPSHOT, index=7))[0]
    for chunk, size in ((foreign, 4), (second, 0), (first, 4), (first, 4), (last, 4), (second, 8)):
        assert (receiver.add(chunk), receiver.received_bytes) == (None, size)
    assert (receiver.add(last), receiver.received_bytes) == (SNAPSHOT, 0)


def test_the_follower_decides_where_the_next_chunk_starts():
    sender = SnapshotSender(OutgoingSnapshot.of(SNAPSHOT))
    assert sender.outgoing.snapshot.payload == b""
    assert [(c.offset, c.data) for c in map(sender.chunk, (3, 0))] == [(0, b"012"), (3, b"")]
    for received, offset, data in ((0, 0, b"0123"), (6, 6, b"67"), (99, 10, b"")):
        sender.resume_at(received)
        chunk = sender.chunk(9)
        assert (chunk.offset, chunk.data) == (offset, data)
    assert OutgoingSnapshot.of(replace(SNAPSHOT, payload=b"0123")).payload(4) == b""


@pytest.mark.parametrize("sizes", [(4, 6), (0, 0, 0)])
def test_a_follower_is_full_at_either_limit_until_it_replies_or_the_link_breaks(sizes):
    progress = FollowerProgress(0)
    for _ in range(2):
        for size in sizes:
            assert not progress.full
            progress.record_send(1, size)
        assert progress.full
        assert not progress.reconnected().full
        progress.record_reply(progress.sequence, 1)


def test_the_oldest_messages_are_forgotten_with_their_bytes():
    progress = FollowerProgress(0)
    assert [progress.record_send(1, size) for size in (9, 0, 0, 0, 0, 0, 9)] == [*range(1, 8)]
    progress.record_reply(1, 50)
    assert progress.last_contact_s == 0
    progress.record_reply(2, 50)
    assert progress.last_contact_s == 1
    progress.record_reply(6, 50)
    progress.record_send(1)
    assert not progress.full
    progress.record_reply(7, 50)
    progress.record_send(1, 10)
    assert progress.full


def test_contact_counts_from_the_sending_of_the_answered_message():
    progress = FollowerProgress(15)
    for at_s in (10, 20, 30, 40):
        progress.record_send(at_s)
    for sequence, contact_s in ((1, 15), (3, 30), (2, 30), (9, 30)):
        progress.record_reply(sequence, 50)
        assert progress.last_contact_s == contact_s


def test_only_the_first_rejection_of_a_round_rewinds():
    progress = FollowerProgress(0)
    first, second = progress.record_send(1), progress.record_send(1)
    assert (progress.may_rewind(first), progress.may_rewind(second)) == (True, False)
    assert progress.may_rewind(progress.record_send(1))
