"""The Heirs rpc, with which a primary records its promotable standbys."""

from typing import Any

from coord.api.v1 import member_pb2


async def test_a_late_duplicate_request_changes_nothing(serving: Any) -> None:
    async with serving() as env:
        env.node.create("orders")
        await env.connect().join("orders", "db-1")
        owner = env.node.state.groups["orders"].slots[0]

        async def set_promotable(request_id: str, *heirs: str) -> tuple[str, ...]:
            response = await env.members.Heirs(
                member_pb2.HeirsRequest(
                    group="orders",
                    slot_term=member_pb2.SlotTerm(slot=0, term=owner.term),
                    data="42",
                    heirs=heirs,
                    request_id=request_id,
                )
            )
            return tuple(response.heirs)

        assert await set_promotable("one", "db-1", "db-2") == ("db-1", "db-2")
        # db-2 is lost, and commits no longer wait for it.
        assert await set_promotable("two", "db-1") == ("db-1",)
        assert await set_promotable("one", "db-1", "db-2") == ("db-1",)
