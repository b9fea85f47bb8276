"""A heartbeat may confirm the takeover of existing slots only."""

from dataclasses import replace

import pytest

from coord.core.ids import TERM_COUNTER_BITS
from coord.errors import InvalidArgument, TooMuch, Unavailable
from coord.node.taken import check_taken
from tests.support.node.scripted import Log

TERM = 3 << TERM_COUNTER_BITS | 1


@pytest.fixture
def state():
    log = Log(slots=2)
    log.state.settings = replace(log.state.settings, epoch=3)
    log.grant(log.join("a"))
    return log.state


def test_entries_that_only_measure_a_delay_are_dropped_when_the_buffer_is_full(state):
    taken = [(1, TERM), (0, TERM)]
    assert check_taken(state, b"a", taken, 2) == taken
    assert check_taken(state, b"a", taken, 1) == []
    state.sessions[1] = replace(state.sessions[1], reports_serving=True)
    with pytest.raises(TooMuch, match="send them again"):
        check_taken(state, b"a", taken, 1)


@pytest.mark.parametrize(("others", "got"), [([], "slot 2"), ([(0, 1), (1, 1)], "3 entries")])
def test_a_missing_slot_is_an_error_of_the_member_unless_this_node_lags(state, others, got):
    with pytest.raises(InvalidArgument, match=f"'g' has slots 0 to 1; got {got}") as refused:
        check_taken(state, b"a", [*others, (2, TERM)], 9)
    assert refused.value.facts == {"field": "taken"}
    with pytest.raises(Unavailable, match=f"{got}; this node does not know term {TERM + 1}"):
        check_taken(state, b"a", [*others, (2, TERM + 1)], 9)
