"""Each rule for a request to release a slot, and for the grants of one entry."""

import pytest

from coord.core import commands as c
from coord.core.levels import GRANT_RULES_LEVEL
from coord.core.state import Cause
from tests.support.core.harness import Harness


@pytest.fixture
def cluster(cluster):
    """`a` owns four slots, of which two may move at a time. `b` has room for two."""
    cluster.apply(c.RaiseLevel(level=GRANT_RULES_LEVEL))
    cluster.create(slots=4, max_moves=2)
    cluster.join("a", capacity=4)
    cluster.run_planner()
    cluster.join("b", capacity=2)
    return cluster


def ask(cluster, *slots, to="", **fields):
    """Returns the error and the slots that are being released."""
    terms = [*map(cluster.term, range(4)), 1]
    asked = tuple(c.AskedRelease(group="payments", slot=n, term=terms[n], to=to) for n in slots)
    outcome = cluster.request(c.AskRelease(request_id=f"r{cluster.index}", asked=asked, **fields))
    releasing = [n for n, slot in enumerate(cluster.state.groups["payments"].slots) if slot.release]
    return outcome.error and f"{outcome.error}: {outcome.message}", releasing


def test_only_rebalancing_is_limited_to_max_moves(cluster):
    assert ask(cluster, 0, cause=Cause.REBALANCED) == ("", [0])
    assert ask(cluster, 4, 0, 1, 2, cause=Cause.REBALANCED) == ("", [0, 1])
    error = "Conflict: group 'payments' moves no more than 2 slots at a time"
    assert ask(cluster, 2, cause=Cause.REBALANCED) == (error, [0, 1])
    assert ask(cluster, 2, 3) == ("", [0, 1, 2, 3])
    assert ask(cluster, 4, 0, 1, cause=Cause.REBALANCED, cancel=True) == ("", [2, 3])


def test_slots_on_their_way_count_against_the_capacity_of_the_target(cluster):
    assert ask(cluster, 0, to="b") == ("", [0])
    assert ask(cluster, 1, 2, to="b") == ("", [0, 1])
    error = "Conflict: 'b' cannot take over 'payments': it is at its capacity of 2"
    assert ask(cluster, 2, to="b", forced=True) == (error, [0, 1])
    assert ask(cluster, 2, to="a") == ("", [0, 1, 2]), "an owner needs no room for its own slot"


@pytest.mark.parametrize(("to", "named"), [("", "the best member"), ("b", "b")])
def test_a_refusal_says_what_is_in_the_way(cluster, to, named):
    ask(cluster, 0, to=to)
    prefix = "Conflict: slot {} of group 'payments' "
    assert ask(cluster, 0)[0] == prefix.format(0) + f"is being handed over to {named} already"
    assert ask(cluster, 4)[0].startswith(prefix.format(4) + "changed hands meanwhile")
    assert ask(cluster, 1, to="x")[0] == "Conflict: 'x' cannot take over 'payments': it is not live"


def test_the_grants_of_one_entry_stop_at_the_capacity_and_skip_missing_slots(cluster):
    a, b = (cluster.session(member).handle for member in "ab")
    grants = tuple(
        c.Grant(group="payments", slot=n, judged_term=n + 1, judged_owner=a, to=b)
        for n in (4, -1, 0, 1, 2)
    )
    ending = c.Ending(handle=a, cause=Cause.CLOSED)
    outcome = cluster.request(c.Transfer(request_id="r", endings=(ending,), grants=grants))
    assert (cluster.owners(), outcome.term) == (["b", "b", "", ""], 6)


def test_an_entry_of_an_earlier_feature_level_still_grants_beyond_the_capacity():
    """Otherwise a node that replays an old log would get other primaries than its peers have."""
    cluster = Harness()
    cluster.apply(c.RaiseLevel(level=GRANT_RULES_LEVEL - 1))
    cluster.create(slots=2)
    to = cluster.join("a", capacity=1).handle
    grants = (
        c.Grant(group="payments", slot=n, judged_term=0, judged_owner=0, to=to) for n in (0, 1)
    )
    cluster.apply(c.Transfer(grants=tuple(grants)))
    assert cluster.owners() == ["a", "a"]
