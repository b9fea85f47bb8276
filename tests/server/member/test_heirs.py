"""Who may follow the owner of a slot, as the owner says it."""

from typing import Any

from coord.api.v1 import member_pb2


async def test_a_late_duplicate_request_changes_nothing(serving: Any) -> None:
    async with serving() as world:
        world.node.create("orders")
        await world.connect().join("orders", "db-1")
        owner = world.node.state.groups["orders"].slots[0]

        async def name(request_id: str, *heirs: str) -> tuple[str, ...]:
            told = await world.members.Heirs(
                member_pb2.HeirsRequest(
                    group="orders",
                    slot_term=member_pb2.SlotTerm(slot=0, term=owner.term),
                    data="42",
                    heirs=heirs,
                    request_id=request_id,
                )
            )
            return tuple(told.heirs)

        assert await name("one", "db-1", "db-2") == ("db-1", "db-2")
        # db-2 is lost, and commits no longer wait for it.
        assert await name("two", "db-1") == ("db-1",)
        assert await name("one", "db-1", "db-2") == ("db-1",)
