"""The Witness rpc, with which an agent reports that a member's process has exited."""

import hashlib
from typing import Any

from coord.api.v1 import member_pb2
from coord.core.state import Cause

SECRET = b"known to the agent alone"
DIGEST = hashlib.sha256(SECRET).hexdigest()


def report(secret: bytes, member: str = "gateway-1") -> member_pb2.WitnessRequest:
    return member_pb2.WitnessRequest(group="payments", member=member, secret=secret)


async def test_a_witness_report_moves_the_slot_before_the_lease_expires(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=60_000)
        await env.connect().join("payments", "gateway-1", witness=DIGEST)
        await env.connect().join("payments", "gateway-2")

        response = await env.members.Witness(report(SECRET))

        assert response.ended
        owner = env.node.state.owner_of("payments")
        assert owner.member == "gateway-2"
        assert env.node.state.members["payments"]["gateway-1"].ended_cause == Cause.WITNESSED
        assert not (await env.members.Witness(report(SECRET))).ended


async def test_the_stored_digest_is_not_accepted_as_the_secret(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        await env.connect().join("payments", "gateway-1", witness=DIGEST)
        await env.connect().join("payments", "gateway-2")
        for forged in (DIGEST.encode(), bytes.fromhex(DIGEST), b""):
            assert not (await env.members.Witness(report(forged))).ended
        assert not (await env.members.Witness(report(b"", "gateway-2"))).ended
        assert len(env.node.state.sessions) == 2
