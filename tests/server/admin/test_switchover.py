"""A switchover or failover returns when the transfer has ended, whether or not it succeeded."""

import asyncio

import pytest

from coord.core.commands import Open, Release, SetDrain, Transfer
from coord.core.state import Opening
from coord.errors import CoordError
from coord.server.admin.switchover import run_failover, run_switchover
from tests.support.server.one_node import OneNode
from tests.support.waiting import until


def two_members(slots=1):
    """Member 'a' owns every slot."""
    node = OneNode()
    node.create("g", slots=slots)
    for name in "ab":
        node.apply(Open(request_id=name, opening=Opening(id=name.encode(), group="g", member=name)))
        node.pass_ms(1000)
    return node


async def test_a_slot_that_returns_to_its_owner_fails_the_switchover():
    node = two_members()
    call = asyncio.create_task(
        run_switchover(node, "g", 0, "b", reason="", actor="", request_id="r", timeout_ms=2000)
    )
    await until(lambda: "r" in node.state.requests)
    node.apply(SetDrain(request_id="drain", group="g", member="b", drained=True))
    slot = node.state.groups["g"].slots[0]
    release = Release(handle=slot.owner, slot=0, term=slot.term)
    await node.submit(Transfer(request_id="release", releases=(release,)))
    with pytest.raises(CoordError, match="'a' owns it") as failure:
        await call
    assert type(failure.value) is CoordError


async def test_a_failover_returns_although_its_transition_omits_the_slot():
    node = two_members(slots=101)
    index, _ = await run_failover(
        node, "g", 100, "b", now=True, reason="", actor="", request_id="r", timeout_ms=2000
    )
    [transition] = [one for one in node.state.history["g"] if one.index == index]
    assert 100 not in [move.slot for move in transition.moves]
    assert node.state.groups["g"].slots[100].last_member == "b"
