"""The lease that a node fills in for a lock with `create`."""

from dataclasses import replace
from datetime import timedelta

import pytest

from coord.api.v1 import member_pb2 as pb
from coord.core.commands import RaiseLevel
from coord.core.levels import FEATURE_LEVEL
from coord.errors import InvalidArgument, SessionLost
from tests.support.server.sessions import Node

LOCK = {"group": "job", "lock": pb.LOCK_MODE_WAIT, "create": True}


def node_with(**settings):
    node = Node()
    node.apply(RaiseLevel(level=FEATURE_LEVEL))
    node.state.settings = replace(node.state.settings, **settings)
    return node


@pytest.mark.parametrize(
    ("settings", "asked", "lease_ms"),
    [
        ({}, {}, 15_000),
        ({"lease_default_ms": 20_000}, {}, 20_000),
        ({"lease_max_ms": 8000}, {}, 8000),
        ({}, {"lease": timedelta(seconds=2)}, 2000),
    ],
)
async def test_the_proposal_has_the_lease(settings, asked, lease_ms):
    node = node_with(**settings)
    session = await node.open(**LOCK, **asked)
    assert (node.submitted[-1].opening.lease_ms, session.ttl_ms) == (lease_ms, lease_ms)


@pytest.mark.parametrize("create", [False, True])
async def test_a_permanent_group_keeps_its_own(create):
    node = node_with()
    session = await node.open(lock=pb.LOCK_MODE_WAIT, create=create)
    assert session.ttl_ms == node.state.settings.lease_default_ms


async def test_a_node_that_was_behind_has_the_client_open_again():
    node = node_with()
    submit = node.submit

    async def submit_after_a_change(command, **options):
        node.state.settings = replace(node.state.settings, lease_max_ms=8000)
        return await submit(command, **options)

    node.submit = submit_after_a_change
    with pytest.raises(SessionLost):
        await node.open(**LOCK)
    assert (await node.open(**LOCK)).ttl_ms == 8000
    with pytest.raises(InvalidArgument, match="lease_max"):
        await node.open("b", **LOCK, lease=timedelta(seconds=9))
