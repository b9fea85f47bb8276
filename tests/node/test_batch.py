"""coord.node.heartbeats: what a node gathers for the leader."""

from coord.api.v1.member_pb2 import Beat
from coord.core.ids import Handle, LogIndex
from coord.core.planning.ranking import FAILED, HEALTHY, Report
from coord.node.heartbeats import DEFERRED_PER_MESSAGE, HeartbeatBuffer
from coord.server.member.decode import decode_report

MEMBER, INDEX = Handle(1), LogIndex(1)
ILL, PLAIN = Report(health=FAILED), decode_report(Beat())


def told(buffer: HeartbeatBuffer) -> dict[int, int]:
    return {one.handle: one.report.health for one in buffer.take(0).reports}


def test_a_new_leader_hears_at_once_who_is_ill_and_of_all_others_by_and_by() -> None:
    buffer = HeartbeatBuffer()
    reports = {Handle(number): PLAIN for number in range(1, 1000)} | {MEMBER: ILL}
    for handle, report in reports.items():
        buffer.add(handle, 1, report, ())
    everything = told(buffer)
    buffer.requeue(0, 1000, dict.fromkeys(reports, (INDEX, 1)))
    heard = told(buffer)
    assert (heard[MEMBER], len(heard)) == (FAILED, 1 + DEFERRED_PER_MESSAGE)
    while buffer.waiting:
        heard |= told(buffer)
    assert heard == everything


def test_a_new_leader_is_not_told_what_a_member_said_before_it_went_to_another_node() -> None:
    buffer = HeartbeatBuffer()
    buffer.add(MEMBER, 1, ILL, ())
    told(buffer)
    buffer.requeue(0, 1000, {MEMBER: (INDEX, 2)})
    assert told(buffer) == {}


def test_a_member_that_comes_back_from_another_node_is_reported_again() -> None:
    """It may have said there that it had failed, and the leader would believe that for ever."""
    buffer = HeartbeatBuffer()
    for sequence, news in ((1, {MEMBER: HEALTHY}), (2, {}), (4, {MEMBER: HEALTHY})):
        buffer.add(MEMBER, sequence, PLAIN, ())
        assert told(buffer) == news
        buffer.on_applied(0, [MEMBER])


def test_a_report_is_repeated_until_its_heartbeat_is_applied() -> None:
    buffer = HeartbeatBuffer()
    for sequence in (1, 2):
        buffer.add(MEMBER, sequence, ILL, ())
        assert told(buffer) == {MEMBER: FAILED}
