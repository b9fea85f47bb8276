"""Heartbeats that a lease needs are handled at once; all others wait in the excess share."""

import pytest

from coord.api.v1 import member_pb2
from coord.core.commands import Open
from coord.core.state import Opening
from coord.server.renewals import Renewals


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
    renewals = Renewals(node, node.clock, configured_ms)
    beats = [join(node, f"m{number}") for number in range(100)]
    for _ in range(20):
        assert renewals.admit(beats)
        node.clock.ms += interval_ms


def test_repeated_unknown_and_padded_heartbeats_are_not(node):
    renewals = Renewals(node, node.clock)
    first, second, third = (join(node, name) for name in "abc")
    unknown = member_pb2.Beat(session_id=bytes(16), sequence=1)
    assert renewals.admit([first])
    assert not renewals.admit([first])
    assert not renewals.admit([])
    assert not renewals.admit([unknown])
    assert not renewals.admit([second, *[unknown] * 100])
    third.taken.extend([member_pb2.SlotTerm()] * 100)
    assert not renewals.admit([third])
