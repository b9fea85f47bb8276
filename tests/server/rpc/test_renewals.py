"""Heartbeats that a lease needs are handled at once; all others wait in the excess share."""

import pytest

from coord.api.v1 import member_pb2
from coord.core.commands import Open
from coord.core.state import Opening
from coord.server.rpc.renewals import RenewalFilter


@pytest.fixture
def node(one_node):
    node = one_node()
    node.create("payments")
    return node


def join(node, name):
    opening = Opening(id=name.encode().ljust(16), group="payments", member=name)
    node.apply(Open(request_id=name, opening=opening))
    return member_pb2.Beat(session_id=opening.id, sequence=1)


@pytest.mark.parametrize(("configured_ms", "interval_ms"), [(0, 1000), (0, 300), (10, 10)])
def test_heartbeats_at_the_expected_rate_are_renewals(node, configured_ms, interval_ms):
    renewals = RenewalFilter(node, node.clock, configured_ms)
    beats = [join(node, f"m{number}") for number in range(100)]
    for _ in range(20):
        assert renewals.split(beats) == (beats, None)
        node.clock.ms += interval_ms


def test_repeated_unknown_and_padded_heartbeats_are_not(node):
    renewals = RenewalFilter(node, node.clock)
    first, second, third = (join(node, name) for name in "abc")
    unknown = member_pb2.Beat(session_id=bytes(16), sequence=1)
    assert renewals.split([first]) == ([first], None)
    assert renewals.split([first]) == ([], [first])
    assert renewals.split([]) == ([], [])
    assert renewals.split([*[unknown] * 100, second]) == ([second], [unknown] * 100)
    third.taken.extend([member_pb2.SlotTerm()] * 4000)
    assert renewals.split([third]) == ([third], [])


def test_a_new_owner_of_many_slots_and_a_few_ended_sessions_cost_a_stream_nothing(node):
    renewals = RenewalFilter(node, node.clock)
    owner = join(node, "owner")
    owner.taken.extend([member_pb2.SlotTerm()] * 1000)
    assert renewals.split([owner]) == ([owner], None)
    beats = [member_pb2.Beat(session_id=bytes(16))] * 20 + [join(node, f"m{n}") for n in range(20)]
    assert renewals.split(beats) == (beats, None)
