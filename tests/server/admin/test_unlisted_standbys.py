"""Standbys that are not promotable, but whose primary can make them so."""

import asyncio

import pytest

from coord.core.commands import Open, Renew, SetDrain, SetPromotable
from coord.core.planning import requests
from coord.core.planning.ranking import Report
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Opening, ZonePreference
from coord.errors import Conflict
from coord.server.admin.queries import members_to_proto
from coord.server.admin.switchover import run_switchover
from tests.support.server.one_node import OneNode
from tests.support.waiting import until


def database(members, **spec):
    """`a` is primary, and only `b` is promotable."""
    node = OneNode()
    node.create("g", **spec)
    for name, fields in members.items():
        opening = Opening(id=name.encode(), group="g", member=name, **fields)
        node.apply(Open(request_id=name, opening=opening))
        node.pass_ms(10)
    set_promotable(node, "ab")
    return node


def set_promotable(node, names):
    term = node.state.groups["g"].slots[0].term
    node.apply(
        SetPromotable(request_id=names, group="g", slot=0, term=term, data="d", heirs=(*names,))
    )


def report(node, member, **fields):
    replication = Replication(state=ReplicationState.STREAMING, **fields)
    node.member_reports[node.state.session_of("g", member).handle] = Report(replication=replication)


def members(node):
    return {m.id: m for m in members_to_proto(node.state, node.state.groups["g"], node.facts)}


@pytest.mark.parametrize(
    ("zones", "order"), [(ZonePreference.NONE, "bcd"), (ZonePreference.SAME, "cbd")]
)
def test_standbys_are_preferred_by_priority_and_then_by_zone(zones, order):
    node = database(
        {
            "a": {"zone": "1"},
            "b": {"zone": "1"},
            "c": {"zone": "2"},
            "d": {"zone": "1", "priority": 5},
            "e": {"nofailover": True},
            "f": {},
        },
        zone_preference=zones,
    )
    node.apply(SetDrain(request_id="drain", group="g", member="f", drained=True))
    found = {name: member.preference for name, member in members(node).items()}
    assert found == {"a": 0, "e": 0, "f": 0} | {name: n for n, name in enumerate(order, 1)}


def test_a_switchover_accepts_only_an_unlisted_standby_that_can_become_synchronous():
    node = database({name: {} for name in "acb"})
    report(node, "c")
    with pytest.raises(Conflict, match="may lack"):
        requests.switchover(node.view(), "g", 0, "c")
    report(node, "c", can_sync=True)
    assert requests.switchover(node.view(), "g", 0, "c").asked[0].to == "c"
    assert requests.switchover(node.view(), "g", 0, "").asked[0].to == "b"
    report(node, "b", lag_ms=9000)
    assert requests.switchover(node.view(), "g", 0, "").asked[0].to == "c"


def test_commits_are_not_made_to_wait_for_a_target_that_is_behind():
    node = database({name: {} for name in "abc"})
    report(node, "c", can_sync=True, lag_ms=9000)
    with pytest.raises(Conflict, match="behind") as refusal:
        requests.switchover(node.view(), "g", 0, "c", since_ms=0)
    assert "unlisted" not in refusal.value.facts


async def test_the_owner_is_asked_only_once_it_has_made_the_target_promotable():
    node = database({name: {} for name in "abc"})
    report(node, "c", can_sync=True)
    call = asyncio.create_task(
        run_switchover(node, "g", 0, "c", reason="", actor="", request_id="r")
    )
    await until(lambda: node.switchover_targets == {node.state.session_of("g", "c").handle})
    assert "r" not in node.state.requests
    set_promotable(node, "abc")
    node.pass_ms(1300)
    node.apply(Renew(handles=tuple(node.state.sessions), sequences=(1, 1, 1)))
    await until(lambda: node.state.groups["g"].slots[0].release)
    assert members(node)["c"].switchover_target
    call.cancel()
