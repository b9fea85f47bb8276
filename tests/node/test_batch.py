"""coord.node.heartbeats: what a node gathers for the leader."""

from coord.api.v1.member_pb2 import Beat
from coord.core.ids import Handle, LogIndex
from coord.core.planning.ranking import FAILED, HEALTHY, Report
from coord.node.heartbeats import REMINDERS_AT_ONCE, Gathering
from coord.server.member.decode import decode_report

MEMBER, INDEX = Handle(1), LogIndex(1)
ILL, PLAIN = Report(health=FAILED), decode_report(Beat())


def told(gathering: Gathering) -> dict[int, int]:
    return {one.handle: one.report.health for one in gathering.take(0).reports}


def test_a_new_leader_hears_at_once_who_is_ill_and_of_all_others_by_and_by() -> None:
    gathering = Gathering()
    reports = {Handle(number): PLAIN for number in range(1, 1000)} | {MEMBER: ILL}
    for handle, report in reports.items():
        gathering.add(handle, 1, report, ())
    everything = told(gathering)
    gathering.recall(0, 1000, dict.fromkeys(reports, (INDEX, 1)))
    heard = told(gathering)
    assert (heard[MEMBER], len(heard)) == (FAILED, 1 + REMINDERS_AT_ONCE)
    while gathering.waiting:
        heard |= told(gathering)
    assert heard == everything


def test_a_new_leader_is_not_told_what_a_member_said_before_it_went_to_another_node() -> None:
    gathering = Gathering()
    gathering.add(MEMBER, 1, ILL, ())
    told(gathering)
    gathering.recall(0, 1000, {MEMBER: (INDEX, 2)})
    assert told(gathering) == {}


def test_a_member_that_comes_back_from_another_node_is_reported_again() -> None:
    """It may have said there that it had failed, and the leader would believe that for ever."""
    gathering = Gathering()
    for sequence, news in ((1, {MEMBER: HEALTHY}), (2, {}), (4, {MEMBER: HEALTHY})):
        gathering.add(MEMBER, sequence, PLAIN, ())
        assert told(gathering) == news
        gathering.written(0, [MEMBER])


def test_a_report_is_repeated_until_its_heartbeat_is_applied() -> None:
    gathering = Gathering()
    for sequence in (1, 2):
        gathering.add(MEMBER, sequence, ILL, ())
        assert told(gathering) == {MEMBER: FAILED}
