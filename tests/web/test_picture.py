"""What is told of very large groups."""

import json

from coord.api.v1 import admin_pb2, types_pb2
from coord.web.dashboard_state import Picture
from tests.web.fake_node import FakeNode


async def test_of_a_group_with_thousands_of_slots_only_those_in_trouble_are_told() -> None:
    slots = [types_pb2.Slot(index=i, owner="" if i == 4711 else "a") for i in range(10_000)]
    group = types_pb2.Group(name="search", slots=slots)
    picture = Picture()
    await picture.draw(FakeNode(), admin_pb2.GetStatusResponse(groups=[group]), None)
    told = json.loads(picture.everything.decode().partition("data: ")[2])
    assert [slot["index"] for slot in told["groups"][0]["slots"]] == [4711]
