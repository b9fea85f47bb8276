"""Explanations of a group's state, and what-if questions."""

import pytest

from coord.core.commands import Renew, Taken
from coord.core.ids import SlotIndex, Term
from coord.core.planning.explain import explain, explain_member
from coord.core.planning.ranking import ProbeResult
from coord.core.state import Failback, FailoverMode
from coord.errors import InvalidArgument, NotFound


def create_group(cluster, **spec):
    """Primary `a` in zone z1, standbys `b` in z2 and `c` in z1."""
    cluster.create(**spec)
    for member, zone in (("a", "z1"), ("b", "z2"), ("c", "z1")):
        cluster.join(member, zone=zone, region="eu", priority=5 if member == "b" else 0)
        cluster.run_planner()
    return cluster


def summary_for(cluster, member):
    return " ".join(explain_member(cluster.view, cluster.group, member).summary)


def test_the_primary_is_shown_with_its_term_and_reason(cluster):
    assert "a is primary under term 1 (the first owner)" in summary_for(create_group(cluster), "a")


def test_a_standby_of_higher_priority_is_shown_why_it_is_not_primary(cluster):
    create_group(cluster)
    text = summary_for(cluster, "b")
    assert "failback is off" in text
    assert "coordctl switchover payments --to b" in text
    assert "b is next in line" in text
    assert "c is eligible, and ranks after b" in summary_for(cluster, "c")


def test_with_failback_the_standby_waits_for_the_hold(cluster):
    create_group(cluster, failback=Failback.WHEN_HEALTHY)
    assert "takes over after failback_hold" in summary_for(cluster, "b")


def test_an_ineligible_member_is_shown_with_its_verdict(cluster):
    create_group(cluster)
    cluster.report("c", health=2, detail="no disk")
    assert "it reports itself failed: no disk" in summary_for(cluster, "c")


def test_an_expired_member_differs_from_an_unknown_one(cluster):
    create_group(cluster)
    cluster.advance_ms(1100, alive="ab")
    assert "c is not live (expired)" in summary_for(cluster, "c")
    with pytest.raises(NotFound, match="members: a, b, c"):
        explain_member(cluster.view, cluster.group, "d")


@pytest.mark.parametrize("loss", ["lose zone z1", "lose z1", "lose a", "lose zone-z1"])
def test_what_if_accepts_members_and_zones(cluster, loss):
    create_group(cluster)
    assert explain(cluster.view, cluster.group, loss).successor == "b"


def test_an_unknown_zone_or_invalid_what_if_is_an_error(cluster):
    create_group(cluster)
    with pytest.raises(NotFound, match="zone z1, zone z2"):
        explain(cluster.view, cluster.group, "lose zone z9")
    with pytest.raises(InvalidArgument, match="lose MEMBER"):
        explain(cluster.view, cluster.group, "burn everything")


def test_a_probe_result_is_recorded_but_causes_no_failover(cluster):
    create_group(cluster)
    cluster.probes[cluster.session("a").handle] = ProbeResult(False, "tcp 10.0.0.5:9001 refused")
    cluster.advance_ms(900, alive="abc")
    assert cluster.primary() == "a", "a failed probe does not cause a failover"
    assert "tcp 10.0.0.5:9001 refused" in " ".join(explain(cluster.view, cluster.group).summary)
    cluster.advance_ms(1100, alive="bc")
    assert cluster.primary() == "b"
    text = cluster.state.history[cluster.group][-1].evidence
    assert text.startswith("no heartbeat for ")
    assert text.endswith("; tcp 10.0.0.5:9001 refused")
    assert f"b is primary under term 2 (its predecessor a sent {text})" in summary_for(cluster, "b")


def test_a_member_is_explained_without_the_probes_of_a_similar_name(cluster):
    create_group(cluster)
    cluster.probes[cluster.join("b:2").handle] = ProbeResult(False, "refused")
    assert "refused" in explain_member(cluster.view, cluster.group, "b:2").summary[-1]
    assert "refused" not in " ".join(explain_member(cluster.view, cluster.group, "b").summary)


def test_the_obstacle_is_named_although_other_lines_follow_it(cluster):
    create_group(cluster, objective_ms=1200)
    cluster.advance_ms(1100, alive="b")
    new = cluster.session("b")
    taken = Taken(handle=new.handle, slot=SlotIndex(0), term=Term(cluster.term()), delay_ms=20)
    cluster.apply(Renew(taken=(taken,)))
    explanation = explain(cluster.view, cluster.group)
    assert explanation.obstacle.startswith("If its primary crashed: no other member is live")
    assert explanation.summary[-1].startswith("Objective")


def test_the_explanation_reports_failovers_within_the_objective(cluster):
    create_group(cluster, objective_ms=1200)
    cluster.advance_ms(1100, alive="bc")
    new = cluster.session("b")
    taken = Taken(handle=new.handle, slot=SlotIndex(0), term=Term(cluster.term()), delay_ms=20)
    cluster.apply(Renew(taken=(taken,)))
    text = explain(cluster.view, cluster.group).summary[-1]
    assert text.startswith("Objective 1200 ms: met by 1 of 1 failovers (median 1")


def test_a_manual_group_proposes_a_successor_with_its_losses(cluster):
    create_group(cluster, failover=FailoverMode.MANUAL)
    cluster.report("b", progress=90)
    cluster.report("c", progress=100)
    cluster.advance_ms(1100, alive="bc")
    explanation = explain(cluster.view, cluster.group)
    assert explanation.proposal == (
        "proposed successor is b (b is 10 behind the furthest member): "
        "coordctl failover payments --to b"
    )
    assert explanation.proposal[1:] in " ".join(explanation.summary)


@pytest.mark.parametrize("member", "abc")
def test_every_member_is_explained_with_the_groups_successor(cluster, member):
    create_group(cluster)
    cluster.advance_ms(1100, alive="ab")
    explanation = explain_member(cluster.view, cluster.group, member)
    assert explanation.successor == "b"
    assert [verdict.member for verdict in explanation.verdicts] == ["b"]


@pytest.mark.parametrize("member", "ab")
def test_a_manual_group_promises_a_member_neither_failover_nor_failback(cluster, member):
    create_group(cluster, failover=FailoverMode.MANUAL, failback=Failback.WHEN_HEALTHY)
    assert explain_member(cluster.view, cluster.group, member).successor == ""
    assert "there would be no automatic failover" in summary_for(cluster, member)
    assert "takes over" not in summary_for(cluster, member)


@pytest.mark.parametrize(
    ("spec", "successor"), [({"hold_ms": 5000}, "b"), ({"failover": FailoverMode.MANUAL}, "")]
)
def test_a_vacant_slot_has_a_successor_unless_it_needs_an_operator(cluster, spec, successor):
    create_group(cluster, **spec)
    cluster.advance_ms(1100, alive="bc")
    assert not cluster.primary()
    assert explain(cluster.view, cluster.group).successor == successor
