"""Why this one, why not that one, and what if."""

import pytest

from coord.core.commands import Renew, Taken
from coord.core.ids import SlotIndex, Term
from coord.core.planning.explain import explain, explain_member
from coord.core.planning.ranking import Probe
from coord.core.state import Failback, FailoverMode
from coord.errors import InvalidArgument, NotFound


def three(rules, **spec):
    """Primary `a` in zone z1, standbys `b` in z2 and `c` in z1."""
    rules.create(**spec)
    for member, zone in (("a", "z1"), ("b", "z2"), ("c", "z1")):
        rules.join(member, zone=zone, region="eu", priority=5 if member == "b" else 0)
        rules.act()
    return rules


def why(rules, member):
    return " ".join(explain_member(rules.view, rules.group, member).summary)


def test_the_primary_is_told_with_its_term_and_its_reason(rules):
    assert "a is primary under term 1 (the first owner)" in why(three(rules), "a")


def test_a_better_standby_is_told_what_keeps_it_from_the_role(rules):
    three(rules)
    told = why(rules, "b")
    assert "failback is off" in told
    assert "coordctl switchover payments --to b" in told
    assert "b is next in line" in told
    assert "c is fit, and stands behind b" in why(rules, "c")


def test_with_failback_it_only_has_to_wait(rules):
    three(rules, failback=Failback.WHEN_HEALTHY)
    assert "gets the role once it was fit for long" in why(rules, "b")


def test_an_unfit_member_hears_its_own_verdict(rules):
    three(rules)
    rules.report("c", health=2, detail="no disk")
    assert "it reports itself failed: no disk" in why(rules, "c")


def test_a_member_that_is_gone_or_never_was_is_told_apart(rules):
    three(rules)
    rules.pass_ms(1100, beating="ab")
    assert "c is not live (expired)" in why(rules, "c")
    with pytest.raises(NotFound, match="members: a, b, c"):
        explain_member(rules.view, rules.group, "d")


@pytest.mark.parametrize("loss", ["lose zone z1", "lose z1", "lose a", "lose zone-z1"])
def test_what_if_understands_members_and_places(rules, loss):
    three(rules)
    assert explain(rules.view, rules.group, loss).successor == "b"


def test_losing_a_place_where_nobody_is_or_something_else_is_a_clear_error(rules):
    three(rules)
    with pytest.raises(NotFound, match="zone z1, zone z2"):
        explain(rules.view, rules.group, "lose zone z9")
    with pytest.raises(InvalidArgument, match="lose MEMBER"):
        explain(rules.view, rules.group, "burn everything")


def test_what_was_seen_at_an_address_is_told_with_the_failover_and_moves_nothing(rules):
    three(rules)
    rules.probes[rules.session("a").handle] = Probe(False, "tcp 10.0.0.5:9001 refused")
    rules.pass_ms(900, beating="abc")
    assert rules.primary() == "a", "it is alive, whatever a probe says"
    assert "tcp 10.0.0.5:9001 refused" in " ".join(explain(rules.view, rules.group).summary)
    rules.pass_ms(1100, beating="bc")
    assert rules.primary() == "b"
    told = rules.state.history[rules.group][-1].evidence
    assert told.startswith("no heartbeat for ")
    assert told.endswith("; tcp 10.0.0.5:9001 refused")


def test_how_much_of_the_objective_was_kept_is_part_of_the_explanation(rules):
    three(rules, objective_ms=1200)
    rules.pass_ms(1100, beating="bc")
    new = rules.session("b")
    taken = Taken(handle=new.handle, slot=SlotIndex(0), term=Term(rules.term()), delay_ms=20)
    rules.do(Renew(taken=(taken,)))
    told = explain(rules.view, rules.group).summary[-1]
    assert told.startswith("Objective 1200 ms: kept by 1 of 1 failovers (median 1")


def test_a_manual_group_proposes_a_member_and_tells_what_would_be_lost(rules):
    three(rules, failover=FailoverMode.MANUAL)
    rules.report("b", progress=90)
    rules.report("c", progress=100)
    rules.pass_ms(1100, beating="bc")
    account = explain(rules.view, rules.group)
    assert account.proposal == (
        "proposed is b (b is 10 behind the furthest member): coordctl failover payments --to b"
    )
    assert account.proposal[1:] in " ".join(account.summary)
