"""The dashboard state for very large groups."""

import json

from coord.api.v1 import admin_pb2, types_pb2
from coord.web.dashboard_state import DashboardState
from tests.support.web.fake_node import FakeNode


async def test_large_group_sends_only_vacant_and_moving_slots() -> None:
    slots = [types_pb2.Slot(index=i, owner="" if i == 4711 else "a") for i in range(10_000)]
    group = types_pb2.Group(name="search", slots=slots)
    state = DashboardState()
    await state.update(FakeNode(), admin_pb2.GetStatusResponse(groups=[group]), None)
    event = json.loads(state.snapshot.decode().partition("data: ")[2])
    assert [slot["index"] for slot in event["groups"][0]["slots"]] == [4711]
