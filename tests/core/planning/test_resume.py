"""Who gets the slot of a lost primary in a group with `resume`."""

import pytest


@pytest.fixture
def resuming(cluster):
    cluster.create(resume=True)
    cluster.join("a")
    cluster.run_planner()
    return cluster


def test_a_primary_that_has_restarted_gets_its_slot_back_under_a_new_term(resuming):
    resuming.join("b", priority=9)
    resuming.apply(resuming.opening("a", resume=resuming.session("a").id))
    resuming.advance_ms(1100, alive="b")
    assert (resuming.primary(), resuming.term()) == ("a", 2)


def test_a_primary_that_has_not_restarted_is_replaced(resuming):
    resuming.join("b")
    resuming.advance_ms(1100, alive="b")
    assert resuming.primary() == "b"


@pytest.mark.parametrize(("members", "successor"), [("a", "a"), ("ab", "b")])
def test_a_primary_that_returns_after_its_session_has_ended_is_ranked_like_any_other(
    resuming, members, successor
):
    resuming.advance_ms(1500)
    assert resuming.primary() == ""
    for priority, member in enumerate(members):
        resuming.join(member, priority=priority)
    resuming.run_planner()
    assert resuming.primary() == successor
