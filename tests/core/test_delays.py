"""How long failovers took, and how many kept the promise."""

from coord.core.ids import GroupName, LogIndex, MemberId
from coord.core.slo import summarize_delays
from coord.core.state import Cause, Move, Transition


def took(detect_ms, cause=Cause.EXPIRED, acknowledged_ms=10, new="b"):
    return Transition(
        index=LogIndex(1),
        group=GroupName("g"),
        cause=cause,
        moves=(Move(old=MemberId("a"), new=MemberId(new)),),
        detect_ms=detect_ms,
        acknowledged_ms=acknowledged_ms,
    )


def test_failovers_count_with_their_whole_delay():
    known = summarize_delays([took(ms) for ms in (90, 190, 290, 990)], 300)
    assert (known.failovers, known.within_objective) == (4, 3)
    assert (known.median_ms, known.p99_ms, known.worst_ms) == (200, 1000, 1000)


def test_what_was_planned_or_is_not_over_does_not_count():
    planned = took(5, cause=Cause.SWITCHOVER)
    assert not summarize_delays(
        [planned, took(5, acknowledged_ms=0), took(5, new="")], 300
    ).failovers
