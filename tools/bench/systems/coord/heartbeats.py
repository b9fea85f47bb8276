"""Many coord members in one process that only send heartbeats, each on its own connection.

They use less CPU than the SDK, so that the nodes are the bottleneck. For the arguments, see
`generators.members.run_members`.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import MEMBER_OPTIONS
from tools.bench.cluster import GROUP
from tools.bench.generators.members import Count, run_members

OPTIONS = (*MEMBER_OPTIONS, ("grpc.use_local_subchannel_pool", 1))
"""The SDK's options. Without a local pool, all channels to one node would share a connection."""


@dataclass(slots=True)
class Stats:
    """Counts for all members of this process."""

    ack_ms: list[float] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    """The reason for each session that ended."""


class IdleMember:
    """A member that is never promoted and sends heartbeats on schedule."""

    def __init__(self, endpoint: str, group: str, name: str, stats: Stats) -> None:
        self._endpoint, self._stats = endpoint, stats
        self._open = member_pb2.Open(group=group, member=name, request_id=name, nofailover=True)
        self._sent: dict[int, float] = {}
        self._opened = asyncio.Event()
        self._session = b""
        self._heartbeat_s = 1.0

    async def run(self) -> None:
        """Run until cancelled or until the session ends."""
        async with grpc.aio.insecure_channel(self._endpoint, options=OPTIONS) as channel:
            stream = member_pb2_grpc.MemberServiceStub(channel).Session(self._generate_requests())
            async for response in stream:
                match response.WhichOneof("kind"):
                    case "opened":
                        self._session = response.opened.session_id
                        self._heartbeat_s = response.opened.heartbeat.ToMilliseconds() / 1000
                        self._opened.set()
                    case "acks":
                        for ack in response.acks.acks:
                            # A heartbeat may be acknowledged twice. Only the first ack counts.
                            if sent := self._sent.pop(ack.sequence, None):
                                took_s = time.perf_counter() - sent
                                self._stats.ack_ms.append(took_s * 1000)
                    case "closed":
                        self._stats.lost.append(response.closed.reason)
                        return
                    case "open_failed":
                        raise RuntimeError(response.open_failed.message)
        self._stats.lost.append("the node ended the stream")

    async def _generate_requests(self) -> AsyncIterator[member_pb2.SessionRequest]:
        yield member_pb2.SessionRequest(open=self._open)
        await self._opened.wait()
        due = asyncio.get_running_loop().time()
        sequence = 0
        while True:
            sequence += 1
            beat = member_pb2.Beat(session_id=self._session, sequence=sequence)
            self._sent[sequence] = time.perf_counter()
            yield member_pb2.SessionRequest(beats=member_pb2.Beats(beats=[beat]))
            due += self._heartbeat_s
            await asyncio.sleep(due - asyncio.get_running_loop().time())


stats = Stats()


async def run_member(address: str, number: int) -> None:
    await IdleMember(address, GROUP, f"member-{number}", stats).run()


async def main() -> None:
    count = Count()
    running = asyncio.create_task(run_members(run_member, count))
    while not running.done():
        count.acks, count.lost = len(stats.ack_ms), len(stats.lost)
        await asyncio.sleep(0.05)
    await running


if __name__ == "__main__":
    asyncio.run(main())
