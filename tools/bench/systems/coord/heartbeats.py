"""A thousand members in one process, each on a connection of its own, as a thousand services would
be: leaner than the SDK, so that the nodes are measured and not the crowd."""

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import grpc.aio

from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import MEMBER_OPTIONS
from tools.bench.cluster import GROUP
from tools.bench.generators.members import Count, gather

OPTIONS = (*MEMBER_OPTIONS, ("grpc.use_local_subchannel_pool", 1))
"""The SDK's; and else all channels to one node would share a connection."""


@dataclass(slots=True)
class Tally:
    """What the whole crowd has seen."""

    ack_ms: list[float] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    """Why each session that ended did."""


class Extra:
    """One member that is never to be primary, and heartbeats on time."""

    def __init__(self, endpoint: str, group: str, name: str, tally: Tally) -> None:
        self._endpoint, self._tally = endpoint, tally
        self._open = member_pb2.Open(group=group, member=name, request_id=name, nofailover=True)
        self._sent: dict[int, float] = {}
        self._opened = asyncio.Event()
        self._session = b""
        self._heartbeat_s = 1.0

    async def live(self) -> None:
        """Until cancelled, or its session ends."""
        async with grpc.aio.insecure_channel(self._endpoint, options=OPTIONS) as channel:
            stream = member_pb2_grpc.MemberServiceStub(channel).Session(self._say())
            async for response in stream:
                match response.WhichOneof("kind"):
                    case "opened":
                        self._session = response.opened.session_id
                        self._heartbeat_s = response.opened.heartbeat.ToMilliseconds() / 1000
                        self._opened.set()
                    case "acks":
                        for ack in response.acks.acks:
                            # A heartbeat may be acknowledged twice: the first time counts.
                            if sent := self._sent.pop(ack.sequence, None):
                                took_s = time.perf_counter() - sent
                                self._tally.ack_ms.append(took_s * 1000)
                    case "closed":
                        self._tally.lost.append(response.closed.reason)
                        return
                    case "open_failed":
                        raise RuntimeError(response.open_failed.message)
        self._tally.lost.append("the node ended the stream")

    async def _say(self) -> AsyncIterator[member_pb2.SessionRequest]:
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


tally = Tally()


async def live(address: str, number: int) -> None:
    await Extra(address, GROUP, f"member-{number}", tally).live()


async def main() -> None:
    count = Count()
    coming = asyncio.create_task(gather(live, count))
    while not coming.done():
        count.acks, count.lost = len(tally.ack_ms), len(tally.lost)
        await asyncio.sleep(0.05)
    await coming


if __name__ == "__main__":
    asyncio.run(main())
