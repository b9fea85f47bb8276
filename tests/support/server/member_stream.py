"""A minimal client for the Session stream, which sends and reads raw messages."""

import asyncio
from contextlib import suppress
from itertools import count
from typing import Any

import grpc

from coord.api.v1 import member_pb2, member_pb2_grpc

TIMEOUT_S = 20
"""Generous, for a loaded machine. The awaited events normally take milliseconds."""


class SessionClient:
    """A member's end of a Session stream."""

    def __init__(self, members: member_pb2_grpc.MemberServiceStub) -> None:
        self.call = members.Session()
        self._sequence = count(1)

    async def send(self, **request: Any) -> None:
        await self.call.write(member_pb2.SessionRequest(**request))

    async def read(self, kind: str = "") -> Any:
        """The next message, or the next one of a kind."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                response = await self.call.read()
                if response is grpc.aio.EOF:
                    await self.call  # Raises the status, if it was not OK.
                    raise EOFError
                assert response.header.cluster_id == "c-1"
                found = response.WhichOneof("kind")
                if kind in ("", found):
                    return getattr(response, found)

    async def end(self) -> grpc.StatusCode:
        """Reads until the node ends the stream, and returns the status code."""
        async with asyncio.timeout(TIMEOUT_S):
            with suppress(grpc.aio.AioRpcError):
                while await self.call.read() is not grpc.aio.EOF:
                    pass
            return await self.call.code()

    async def join(self, group: str, member: str, **fields: Any) -> member_pb2.Opened:
        fields.setdefault("request_id", f"{group}/{member}")
        await self.send(open=member_pb2.Open(group=group, member=member, **fields))
        return await self.read("opened")

    async def beat(self, *sessions: bytes, **fields: Any) -> int:
        sequence = next(self._sequence)
        beats = [member_pb2.Beat(session_id=s, sequence=sequence, **fields) for s in sessions]
        await self.send(beats=member_pb2.Beats(beats=beats))
        return sequence
