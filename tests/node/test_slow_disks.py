"""Whether a node that waits for disks still knows the primaries."""

import pytest

from coord.core.events import ServingChanged, SlotsChanged
from coord.core.nodes import initial_roster
from coord.core.state import Group, State
from coord.core.vouching import Voters
from coord.node.vouching.slow_disks import SlowDisks
from coord.store.v1.peer_pb2 import DiskNotice


@pytest.mark.parametrize(
    ("notice", "hears_all", "may_lack"),
    [
        pytest.param({"changed_index": 5, "transfer_index": 5}, False, False, id="known"),
        pytest.param({"changed_index": 6}, True, True, id="applied elsewhere"),
        pytest.param({"changed_index": 6}, False, True, id="applied elsewhere, one is silent"),
        pytest.param({"transfer_index": 6}, True, False, id="applied nowhere"),
        pytest.param({"transfer_index": 6}, False, True, id="the silent one may have applied it"),
    ],
)
def test_a_grant_that_another_node_may_have_applied_makes_this_one_outdated(
    notice, hears_all, may_lack
):
    disks = SlowDisks("n1", 50)
    disks.take_notice(0, 0)
    disks.on_notice("n2", DiskNotice(slow=True, **notice), 0)
    if hears_all:
        disks.on_notice("n3", DiskNotice(slow=True), 0)
    voters = Voters.of(initial_roster(("n1", "n2", "n3")))
    assert disks.may_lack_change(State(applied=5), voters, 0) == may_lack


@pytest.mark.parametrize(("name", "counts"), [("service", True), ("lock", False), ("gone", False)])
def test_only_a_change_of_a_service_can_make_other_nodes_outdated(name, counts):
    groups = {"service": Group(name="service"), "lock": Group(name="lock", lock=True)}
    for event in (SlotsChanged(name, (0,)), ServingChanged(name)):
        disks = SlowDisks("n1", 50)
        disks.on_applied(State(applied=5, groups=groups), [event])
        assert disks.changed_index == (5 if counts else 0)
