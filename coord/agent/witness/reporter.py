"""Reports to the coordinator that a member's processes have exited."""

import asyncio
import logging
from collections.abc import Sequence

import grpc.aio

from coord.agent.witness.registry import MonitoredMember
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import MEMBER_OPTIONS, Tls, dial, metadata_for

log = logging.getLogger("coord.agent.reports")

RPC_TIMEOUT_S = 5.0
RETRY_S = 0.2
TIMEOUT_S = 120.0
"""Twice the longest lease. By then the session has expired anyway."""
REPEAT_S = 1.0
"""The delay before a report is repeated. The member may have been opening a session when it died,
and the second report ends that one."""


class Reporter:
    """Sends exit reports to the nodes. Must be created in a running event loop."""

    def __init__(self, endpoints: Sequence[str], *, tls: Tls | None, token: str) -> None:
        # The same options as the members use, so that gRPC shares the connection.
        self._channels = [dial(endpoint, tls, MEMBER_OPTIONS) for endpoint in endpoints]
        self._metadata = metadata_for(token)
        self._tasks: set[asyncio.Task[None]] = set()

    def warm_up(self) -> None:
        """Connects in advance, so that a report does not wait for a handshake."""
        for channel in self._channels:
            channel.get_state(try_to_connect=True)

    def report(self, member: MonitoredMember) -> None:
        """Sends the report in the background, retrying until a node accepts it or TIMEOUT_S
        passes."""
        task = asyncio.create_task(self._deliver(member))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def wait(self) -> None:
        """Returns when all reports have been accepted or have timed out."""
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for channel in self._channels:
            await channel.close()

    async def _deliver(self, member: MonitoredMember) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                ended = await self._send_until_accepted(member)
                log.info(
                    "%s/%s has exited; its session %s",
                    *(member.group, member.member, "was closed" if ended else "had already ended"),
                )
                await asyncio.sleep(REPEAT_S)
                await self._send_until_accepted(member)
        except TimeoutError:
            log.error("no node accepted the exit report for %s/%s", member.group, member.member)

    async def _send_until_accepted(self, member: MonitoredMember) -> bool:
        """Sends to all nodes at once; the first response counts, and the request is idempotent.
        Returns whether the report ended a session."""
        request = member_pb2.WitnessRequest(
            group=member.group, member=member.member, secret=bytes.fromhex(member.secret)
        )
        while True:
            calls = [
                asyncio.create_task(self._send(channel, request)) for channel in self._channels
            ]
            try:
                for finished in asyncio.as_completed(calls):
                    if (ended := await finished) is not None:
                        return ended
            finally:
                for call in calls:
                    call.cancel()
            await asyncio.sleep(RETRY_S)

    async def _send(
        self, channel: grpc.aio.Channel, request: member_pb2.WitnessRequest
    ) -> bool | None:
        """Returns None if the call failed."""
        stub = member_pb2_grpc.MemberServiceStub(channel)
        try:
            response = await stub.Witness(request, timeout=RPC_TIMEOUT_S, metadata=self._metadata)
        except grpc.aio.AioRpcError as error:
            log.debug("a node did not accept an exit report: %s", error.details())
            return None
        return bool(response.ended)
