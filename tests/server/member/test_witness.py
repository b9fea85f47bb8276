"""A witness on a member's host tells that its processes have ended."""

import hashlib
from typing import Any

from coord.api.v1 import member_pb2
from coord.core.state import Cause

SECRET = b"known to the agent alone"
NAMED = hashlib.sha256(SECRET).hexdigest()


def told(secret: bytes, member: str = "gateway-1") -> member_pb2.WitnessRequest:
    return member_pb2.WitnessRequest(group="payments", member=member, secret=secret)


async def test_a_witness_report_moves_the_slot_before_the_lease_expires(serving: Any) -> None:
    async with serving() as world:
        world.node.create("payments", lease_ms=60_000)
        await world.connect().join("payments", "gateway-1", witness=NAMED)
        await world.connect().join("payments", "gateway-2")

        answer = await world.members.Witness(told(SECRET))

        assert answer.ended
        owner = world.node.state.owner_of("payments")
        assert owner.member == "gateway-2"
        assert world.node.state.members["payments"]["gateway-1"].ended_cause == Cause.WITNESSED
        assert not (await world.members.Witness(told(SECRET))).ended


async def test_the_stored_digest_is_not_accepted_as_the_secret(serving: Any) -> None:
    async with serving() as world:
        world.node.create("payments")
        await world.connect().join("payments", "gateway-1", witness=NAMED)
        await world.connect().join("payments", "gateway-2")
        for forged in (NAMED.encode(), bytes.fromhex(NAMED), b""):
            assert not (await world.members.Witness(told(forged))).ended
        assert not (await world.members.Witness(told(b"", "gateway-2"))).ended
        assert len(world.node.state.sessions) == 2
