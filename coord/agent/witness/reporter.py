"""Reports to the coordinator that a member's processes have exited."""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path

from coord.agent.witness import pending
from coord.agent.witness.registry import MonitoredMember
from coord.api.v1 import member_pb2
from coord.api.v1.member_pb2_grpc import MemberServiceStub
from coord.client.transport.channel import Tls, Token
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.pool import ChannelPool
from coord.errors import CoordError
from coord.system import SystemClock, SystemRandomSource
from coord.system.file_calls import in_file_thread

log = logging.getLogger("coord.agent.reports")

RPC_TIMEOUT_S = 2.0
RETRY_S = 0.2
TIMEOUT_S = 120.0
"""Twice the longest lease. By then the session has expired anyway, and only a group in failsafe
mode has a use for the report."""
LATE_RETRY_S = 2.0
"""Replaces RETRY_S after TIMEOUT_S."""
REPEAT_S = 1.0
"""The delay before a report is repeated. The member may have been opening a session when it died,
and the second report ends that one."""


class Reporter:
    """Sends exit reports to the nodes. Must be created in a running event loop."""

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        tls: Tls | None,
        token: Token,
        discover: bool | NodeDirectory = True,
        state: Path | None = None,
    ) -> None:
        """`state` is the agent's directory, which keeps the reports that are not accepted."""
        self._state = state
        # The same options as the members use, so that gRPC shares the connection.
        self._nodes = ChannelPool(
            endpoints,
            tls=tls,
            token=token,
            clock=SystemClock(),
            rng=SystemRandomSource(),
            discover=discover,
        )
        self._tasks: dict[asyncio.Task[None], MonitoredMember] = {}

    def warm_up(self) -> None:
        """Connects in advance, so that a report does not wait for a handshake, and follows the
        cluster's nodes from now on."""
        for endpoint in self._nodes.endpoints:
            self._nodes.channel(endpoint).get_state(try_to_connect=True)
            self._nodes.metadata()  # Fails now if the token cannot be read.
        self._nodes.follow_nodes(ask_now=True)

    async def resume(self) -> None:
        """Sends the reports that earlier processes have kept."""
        if self._state is not None:
            for member in await in_file_thread(pending.read, self._state):
                self.report(member)

    def report(self, member: MonitoredMember) -> None:
        """Sends the report in the background, retrying until a node accepts it. One that cannot be
        kept on disk is given up after TIMEOUT_S."""
        task = asyncio.create_task(self._deliver(member))
        self._tasks[task] = member
        task.add_done_callback(self._tasks.pop)

    async def wait(self) -> None:
        """Returns when all reports have been accepted, or after TIMEOUT_S."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=TIMEOUT_S)

    async def close(self) -> None:
        """Keeps the unfinished reports: in a shutdown, the agent stops right after its members."""
        unfinished = [member for task, member in self._tasks.items() if task.cancel()]
        if self._state is not None:
            for member in unfinished:
                await in_file_thread(pending.keep, self._state, member)
        await self._nodes.close()

    async def _deliver(self, member: MonitoredMember) -> None:
        state, sending = self._state, asyncio.create_task(self._send_until_accepted(member))
        try:
            async with asyncio.timeout(TIMEOUT_S) as timeout:
                await asyncio.wait({sending}, timeout=RETRY_S)
                if (
                    state
                    and not sending.done()
                    and await in_file_thread(pending.keep, state, member)
                ):
                    timeout.reschedule(None)
                ended = await sending
                log.info(
                    "%s/%s has exited; its session %s",
                    *(member.group, member.member, "was closed" if ended else "had already ended"),
                )
                await asyncio.sleep(REPEAT_S)
                await self._send_until_accepted(member)
            if state:
                await in_file_thread(pending.discard, state, member)
        except TimeoutError:
            log.error("no node accepted the exit report for %s/%s", member.group, member.member)
        finally:
            sending.cancel()

    async def _send_until_accepted(self, member: MonitoredMember) -> bool:
        """Sends to all nodes at once; the first response counts, and the request is idempotent.
        Returns whether the report ended a session."""
        request = member_pb2.WitnessRequest(
            group=member.group, member=member.member, secret=bytes.fromhex(member.secret)
        )
        calls: dict[str, asyncio.Task[bool | None]] = {}
        loop = asyncio.get_running_loop()
        late_s = loop.time() + TIMEOUT_S
        try:
            while True:
                pause_s = RETRY_S if loop.time() < late_s else LATE_RETRY_S
                for endpoint in self._nodes.endpoints:  # A hung node delays no other's retry.
                    if endpoint not in calls:
                        calls[endpoint] = asyncio.create_task(
                            self._send(endpoint, request, pause_s)
                        )
                await asyncio.wait(calls.values(), return_when=asyncio.FIRST_COMPLETED)
                for endpoint in [endpoint for endpoint, call in calls.items() if call.done()]:
                    if (ended := calls.pop(endpoint).result()) is not None:
                        return ended
        finally:
            for call in calls.values():
                call.cancel()

    async def _send(
        self, endpoint: str, request: member_pb2.WitnessRequest, pause_s: float
    ) -> bool | None:
        """Returns None, after a pause, if the call failed."""
        try:
            response = await self._nodes.call(
                endpoint,
                MemberServiceStub,
                "Witness",
                request,
                RPC_TIMEOUT_S,
                reconnect_on_timeout=True,  # An idle connection may have been dropped.
            )
        except CoordError as error:
            log.debug("%s did not accept an exit report: %s", endpoint, error)
        else:
            return bool(response.ended)
        await asyncio.sleep(pause_s)
        return None
