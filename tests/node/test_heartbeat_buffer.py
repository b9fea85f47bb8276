"""What a node buffers for the leader, for how long, and what it repeats for a new leader."""

import pytest

from coord.core.commands import Renew, Taken
from coord.core.events import Renewed
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.replication import Replication, ReplicationState
from coord.errors import InvalidArgument, TooMuch
from coord.node import heartbeats
from coord.node.heartbeats import HeartbeatBuffer, RenewalBatch, report_from_proto, window_ms
from coord.store.v1.peer_pb2 import Beats
from coord.wire.api import NUMBER_MAX


@pytest.fixture
def buffer():
    return HeartbeatBuffer()


@pytest.mark.parametrize(("lease_ms", "ms"), [(None, 5), (100, 5), (1020, 25), (60_000, 100)])
def test_the_window_is_a_bounded_share_of_the_shortest_lease(lease_ms, ms):
    assert window_ms(lease_ms) == ms


@pytest.mark.parametrize(
    ("entry_ms", "due_ms"), [(0, 1037), (943, 1037), (944, 1001), (1000, 1057), (1020, 1066)]
)
def test_a_follower_forwards_shortly_before_the_next_entry(buffer, entry_ms, due_ms):
    """The window is 75 ms, and the first heartbeat arrived at 1000."""
    leases = LeaseClock(0)
    leases.opened(1, 1, 0, 3000, 0)
    buffer.on_applied(entry_ms, Renewed(1, (), (), ()))
    buffer.since_ms = 1000
    assert (buffer.due_ms(leases), buffer.due_ms(leases, local=True)) == (due_ms, 1075)


def test_a_message_has_everything_that_was_buffered(buffer):
    buffer.since_ms = 100
    buffer.add(1, 3, NO_REPORT, [(2, 7)])
    buffer.add(1, 4, NO_REPORT, [(3, 8)])
    buffer.add_unknown(b"x", 5, "svc")
    buffer.add_unknown(b"y", 6)
    assert buffer.take(130) == Beats(
        handles=[1],
        sequences=[4],
        waited_ms=30,
        by_session_id=[
            {"session_id": b"x", "sequence": 5, "identity": "svc"},
            {"session_id": b"y", "sequence": 6},
        ],
        reports=[{"handle": 1, "report": {"progress": -1, "sequence": 4}}],
        taken=[{"handle": 1, "slot": 2, "term": 7}, {"handle": 1, "slot": 3, "term": 8}],
    )
    assert (buffer.waiting, buffer.take(90)) == (False, Beats())


@pytest.mark.parametrize(
    "report",
    [
        Report(health=1),
        Report(detail="slow"),
        Report(progress=0),
        Report(not_serving="restarting"),
        Report(reports_serving=True),
        Report(replication=Replication(state=ReplicationState.STOPPED)),
    ],
)
def test_a_report_reaches_the_leader_whole_and_only_when_it_changes(buffer, report):
    steps = [(NO_REPORT, True), (report, True), (report, False), (NO_REPORT, True)]
    for sequence, (current, is_sent) in enumerate(steps):
        buffer.add(1, sequence, current, ())
        sent = [report_from_proto(one.report) for one in buffer.take(0).reports]
        assert sent == [current] * is_sent
        buffer.on_applied(0, Renewed(1, (1,), (sequence,), ()))


def test_numbers_and_the_buffer_are_bounded(buffer, monkeypatch):
    monkeypatch.setattr(heartbeats, "WAITING_MAX", 2)
    for sequence, progress, term in ((1, 0, 0), (0, 1, 0), (0, 0, 1)):
        report, taken = Report(progress=NUMBER_MAX + progress), [(0, NUMBER_MAX + term)]
        with pytest.raises(InvalidArgument, match="may not exceed"):
            buffer.add(1, NUMBER_MAX + sequence, report, taken)
    assert not buffer.waiting
    buffer.add_unknown(b"x", 1)
    assert buffer.waiting
    buffer.add(1, NUMBER_MAX, Report(progress=NUMBER_MAX), [(0, NUMBER_MAX)])
    with pytest.raises(TooMuch, match="2 heartbeats"):
        buffer.add_unknown(b"y", 1)


def test_a_new_leader_gets_the_recent_heartbeats_that_were_not_applied(buffer):
    buffer.add(1, 1, NO_REPORT, ())
    buffer.take(99)
    for handle in (2, 3, 4, 5):
        buffer.add(handle, 1, NO_REPORT, ())
    buffer.take(100)
    buffer.on_applied(110, Renewed(1, (3,), (1,), ()))
    buffer.add(4, 2, NO_REPORT, ())
    buffer.remove(5)
    buffer.requeue(400, 300, {})
    assert (buffer.pending, buffer.since_ms) == ({2: 1, 4: 2}, 400)
    assert {one.handle for one in buffer.take(450).reports} == {1, 2, 3, 4}
    assert (buffer.waiting, buffer.since_ms) == (False, 450)


def test_a_heartbeat_goes_to_a_new_leader_with_its_taken(buffer):
    buffer.add(1, 1, NO_REPORT, [(0, 7)])
    buffer.add(2, 1, NO_REPORT, [(1, 8)])
    buffer.take(100)
    buffer.on_applied(110, Renewed(1, (2,), (1,), ()))
    buffer.requeue(200, 300, {})
    again = buffer.take(200)
    assert (again.handles, [(one.handle, one.term) for one in again.taken]) == ([1], [(1, 7)])


def test_a_lost_report_is_sent_again_although_an_earlier_heartbeat_was_applied(buffer):
    buffer.add(1, 1, Report(not_serving="restarting"), ())
    buffer.take(0)
    buffer.add(1, 2, NO_REPORT, ())
    buffer.take(10)
    buffer.on_applied(20, Renewed(1, (1,), (1,), ()))
    buffer.add(1, 3, NO_REPORT, ())
    assert [report_from_proto(one.report) for one in buffer.take(30).reports] == [NO_REPORT]


def test_nothing_of_an_ended_session_is_sent(buffer):
    buffer.add(1, 1, Report(health=2), ())
    for _ in range(2):
        buffer.remove(1)
    buffer.requeue(0, 0, {1: (1, 1)})
    assert not buffer.waiting


def test_a_batch_has_the_highest_sequences_and_the_earliest_arrival():
    batch, taken = RenewalBatch(), Taken(handle=1, slot=0, term=1, delay_ms=1)
    for sequences, since_ms in (([5, 0], 200), ([4, 0], 100), ([3, 0], 300)):
        batch.add([1, 2], sequences, since_ms)
    batch.taken.append(taken)
    assert batch.since_ms == 100
    assert batch.command() == Renew(handles=(1, 2), sequences=(5, 0), taken=(taken,))
    assert not batch
    batch.add([1], [6], 400)
    assert batch.since_ms == 400
