"""The heartbeat buffer: which reports a node sends to the leader."""

from coord.api.v1.member_pb2 import Beat
from coord.core.events import Renewed
from coord.core.ids import Handle, LogIndex
from coord.core.planning.ranking import FAILED, HEALTHY, Report
from coord.node.heartbeats import DEFERRED_PER_MESSAGE, HeartbeatBuffer
from coord.server.member.decode import decode_report

MEMBER, INDEX = Handle(1), LogIndex(1)
FAILING, PLAIN = Report(health=FAILED), decode_report(Beat())


def take_reports(buffer: HeartbeatBuffer) -> dict[int, int]:
    return {one.handle: one.report.health for one in buffer.take(0).reports}


def test_a_new_leader_gets_failure_reports_at_once_and_empty_ones_in_batches() -> None:
    buffer = HeartbeatBuffer()
    reports = {Handle(number): PLAIN for number in range(1, 1000)} | {MEMBER: FAILING}
    for handle, report in reports.items():
        buffer.add(handle, 1, report, ())
    everything = take_reports(buffer)
    buffer.requeue(0, 1000, dict.fromkeys(reports, (INDEX, 1)))
    received = take_reports(buffer)
    assert (received[MEMBER], len(received)) == (FAILED, 1 + DEFERRED_PER_MESSAGE)
    while buffer.waiting:
        received |= take_reports(buffer)
    assert received == everything


def test_a_new_leader_gets_no_report_of_a_member_that_moved_to_another_node() -> None:
    buffer = HeartbeatBuffer()
    buffer.add(MEMBER, 1, FAILING, ())
    take_reports(buffer)
    buffer.requeue(0, 1000, {MEMBER: (INDEX, 2)})
    assert take_reports(buffer) == {}


def test_a_member_that_comes_back_from_another_node_is_reported_again() -> None:
    """It may have reported a failure there, which the leader would otherwise keep forever."""
    buffer = HeartbeatBuffer()
    for sequence, expected in ((1, {MEMBER: HEALTHY}), (2, {}), (4, {MEMBER: HEALTHY})):
        buffer.add(MEMBER, sequence, PLAIN, ())
        assert take_reports(buffer) == expected
        buffer.on_applied(0, Renewed(1, (MEMBER,), (sequence,), ()))


def test_a_report_is_repeated_until_its_heartbeat_is_applied() -> None:
    buffer = HeartbeatBuffer()
    for sequence in (1, 2):
        buffer.add(MEMBER, sequence, FAILING, ())
        assert take_reports(buffer) == {MEMBER: FAILED}
