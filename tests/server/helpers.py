"""Members that do at once what they are asked to, and calls that are refused."""

import asyncio
from typing import Any

import grpc
import pytest

from coord.api.v1 import member_pb2


async def refusal(call: Any) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await call
    return refused.value.code(), str(refused.value.details())


class Willing:
    """A member that does at once what it is asked to."""

    def __init__(self, service: Any, session: bytes) -> None:
        self.service, self.session = service, session
        self.acting = asyncio.create_task(self._act())

    async def _act(self) -> None:
        while True:
            asked = await self.service.read("")
            if isinstance(asked, member_pb2.ReleaseRequested):
                given = [asked.slot_term]
                released = member_pb2.Released(session_id=self.session, slot_terms=given)
                await self.service.send(released=released)
            elif isinstance(asked, member_pb2.Roles) and asked.owned:
                await self.service.beat(self.session, taken=list(asked.owned))
            elif isinstance(asked, member_pb2.DrillRequested):
                await self.service.send(close=member_pb2.Close(session_id=self.session))


async def join(world: Any, group: str, *members: str, **said: Any) -> list[Willing]:
    joined = []
    for member in members:
        service = world.connect()
        session = (await service.join(group, member, **said)).session_id
        joined.append(Willing(service, session))
    return joined


def part(members: list[Willing]) -> None:
    for member in members:
        member.acting.cancel()
