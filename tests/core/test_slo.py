"""Failover time statistics."""

from dataclasses import replace

from coord.core.ids import GroupName, LogIndex, MemberId
from coord.core.slo import summarize_delays
from coord.core.state import Cause, Move, Transition


def failover(detect_ms, cause=Cause.EXPIRED, acknowledged_ms=10, new="b"):
    return Transition(
        index=LogIndex(1),
        group=GroupName("g"),
        cause=cause,
        moves=(Move(old=MemberId("a"), new=MemberId(new)),),
        detect_ms=detect_ms,
        acknowledged_ms=acknowledged_ms,
    )


def test_failovers_count_with_their_whole_delay():
    stats = summarize_delays([failover(ms) for ms in (90, 190, 290, 990)], 300)
    assert (stats.failovers, stats.within_objective) == (4, 3)
    assert (stats.median_ms, stats.p99_ms, stats.worst_ms) == (200, 1000, 1000)


def test_planned_and_starting_transitions_are_ignored():
    planned = failover(5, cause=Cause.SWITCHOVER)
    assert not summarize_delays(
        [planned, replace(failover(5, acknowledged_ms=0), starting=1), failover(5, new="")], 300
    ).failovers
