"""Routers' registrations, and how a planned move waits for them."""

import pytest

from coord.core import commands as c
from coord.core.events import ReleaseAsked
from coord.core.levels import SERVING_LEVEL
from coord.core.planning.routers import LEASE_MS
from coord.core.state import Router


@pytest.fixture
def routed(pair):
    pair.apply(c.RaiseLevel(level=SERVING_LEVEL))
    for name in ("r2", "r1"):
        report(pair, name)
    return pair


def report(cluster, name, **fields):
    return cluster.apply(c.ReportRouter(group=cluster.group, router=Router(id=name), **fields))


def registered(cluster):
    return [router.id for router in cluster.state.groups[cluster.group].routers]


def asks_owner(events):
    return any(isinstance(event, ReleaseAsked) for event in events)


def test_a_report_changes_only_its_own_registration(routed):
    report(routed, "r1")
    assert registered(routed) == ["r1", "r2"]
    report(routed, "r1", leave=True)
    assert registered(routed) == ["r2"]


def test_a_second_router_cannot_take_a_registered_id(routed):
    other = Router(id="r1", address="other:1")
    outcome = routed.request(c.ReportRouter(request_id="r", group=routed.group, router=other))
    assert outcome.error == "AlreadyExists"


def test_the_owner_is_asked_when_the_last_router_has_drained_its_term(routed):
    term = routed.term()
    asked = c.AskedRelease(group=routed.group, slot=0, term=term, to="b")
    assert not asks_owner(routed.apply(c.AskRelease(asked=(asked,))))
    assert not asks_owner(report(routed, "r1", drained_term=term))
    assert not asks_owner(report(routed, "r2", drained_term=term - 1))
    assert asks_owner(report(routed, "r2", drained_term=term))


def test_silent_routers_are_removed_although_nothing_else_happens_in_the_group(routed):
    routed.run_planner()
    routed.advance_ms(LEASE_MS - 50, alive="ab")
    assert registered(routed) == ["r1", "r2"]
    routed.advance_ms(50, alive="ab")
    assert registered(routed) == []
