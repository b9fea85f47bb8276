"""Telling the coordinator that a member's processes have ended."""

import asyncio
import logging
from collections.abc import Sequence

import grpc.aio

from coord.agent.witness.registry import MonitoredMember
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import MEMBER_OPTIONS, Tls, dial, metadata_for

log = logging.getLogger("coord.agent.reports")

CALL_S = 5.0
RETRY_S = 0.2
TIMEOUT_S = 120.0
"""Twice the longest lease: then the session has ended without us."""
AGAIN_S = 1.0
"""The member may have been asking for a session when it died: a second word ends that one."""


class Reporter:
    """Must be made in a running event loop."""

    def __init__(self, endpoints: Sequence[str], *, tls: Tls | None, token: str) -> None:
        # As its members do: then they share a connection.
        self._channels = [dial(endpoint, tls, MEMBER_OPTIONS) for endpoint in endpoints]
        self._metadata = metadata_for(token)
        self._tasks: set[asyncio.Task[None]] = set()

    def warm_up(self) -> None:
        """Connects, so that no time is lost when it counts."""
        for channel in self._channels:
            channel.get_state(try_to_connect=True)

    def report(self, ward: MonitoredMember) -> None:
        """Sees to it that the coordinator learns of it, whatever nodes do meanwhile."""
        task = asyncio.create_task(self._see_through(ward))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def wait(self) -> None:
        """Returns when everything has been told, or given up."""
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for channel in self._channels:
            await channel.close()

    async def _see_through(self, ward: MonitoredMember) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                ended = await self._until_heard(ward)
                log.info(
                    "%s/%s has ended, its session %s",
                    *(ward.group, ward.member, "too" if ended else "had ended before"),
                )
                await asyncio.sleep(AGAIN_S)
                await self._until_heard(ward)
        except TimeoutError:
            log.error("no node heard that %s/%s has ended", ward.group, ward.member)

    async def _until_heard(self, ward: MonitoredMember) -> bool:
        """Asks all nodes at once: the quickest answer counts, and one request has one effect."""
        request = member_pb2.WitnessRequest(
            group=ward.group, member=ward.member, secret=bytes.fromhex(ward.secret)
        )
        while True:
            calls = [asyncio.create_task(self._ask(one, request)) for one in self._channels]
            try:
                for answered in asyncio.as_completed(calls):
                    if (ended := await answered) is not None:
                        return ended
            finally:
                for call in calls:
                    call.cancel()
            await asyncio.sleep(RETRY_S)

    async def _ask(
        self, channel: grpc.aio.Channel, request: member_pb2.WitnessRequest
    ) -> bool | None:
        """None: this node could not say."""
        stub = member_pb2_grpc.MemberServiceStub(channel)
        try:
            answer = await stub.Witness(request, timeout=CALL_S, metadata=self._metadata)
        except grpc.aio.AioRpcError as error:
            log.debug("a node did not take a death: %s", error.details())
            return None
        return bool(answer.ended)
