"""Members of coord that only send heartbeats, one or several on each connection.

As in the SDK, heartbeats are sent at round times, a lease runs from when its heartbeat was sent, a
broken stream is resumed on the next node, and a second node is asked when the first is silent for
half an interval, or for up to a whole one if it has said that it is waiting or this process is
late. It tries no third path.

For the arguments, see `generators.sessions.run_members`.
"""

import asyncio
import random
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import grpc.aio
import uvloop

from coord.api.v1 import member_pb2
from coord.client.lease.cadence import heartbeat_wait_ms
from coord.client.transport.endpoints import BACKOFF_MS
from coord.client.transport.path_search import READ_S
from tools.bench.generators.grpc_client import credentials_from_environment, open_channel, write_all
from tools.bench.generators.sessions import JOINING_MAX, Connection, Stats, run_members

GROUP_SIZE = 100
"""Members per group. Larger groups are unusual."""
SESSION = "/coord.api.v1.MemberService/Session"
REOPEN_S = 1.0
CREDENTIALS, METADATA = credentials_from_environment()
CONNECTING = (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING)
HANDSHAKES: dict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(JOINING_MAX))
"""By node. Reconnections are limited for the same reason as joins."""

Unsent = asyncio.Queue[bytes]


class Stream(Connection):
    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._sessions: dict[bytes, int] = {}
        self._sequence = 0
        self._sent: dict[int, float] = {}
        self._streams: list[Unsent] = []
        """The open streams, at most two. Heartbeats go to the first."""
        self._has_spare = False
        self._answered_s = self._waiting_s = 0.0

    def backoff_s(self, failures: int) -> float:
        # Each node is tried once before the first wait.
        rounds = min(failures // len(self.addresses), len(BACKOFF_MS))
        return (0, *BACKOFF_MS)[rounds] * random.uniform(0.5, 1.5) / 1000

    def next_heartbeat_s(self, due_s: float) -> float:
        interval_ms = int(1000 * self.stats.lease_s) // 3
        return time.monotonic() + heartbeat_wait_ms(int(1000 * time.time()), interval_ms) / 1000

    async def serve(self, address: str) -> None:
        unsent: Unsent = asyncio.Queue(5 * len(self.numbers))
        async with open_channel(address, CREDENTIALS) as channel:
            async with HANDSHAKES[address]:
                while (state := channel.get_state(try_to_connect=True)) in CONNECTING:
                    await channel.wait_for_state_change(state)
            message: bytes
            call: grpc.aio.StreamStreamCall[bytes, bytes]
            call = channel.stream_stream(SESSION)(metadata=METADATA)
            writing = asyncio.create_task(write_all(call, unsent))
            self._streams.append(unsent)
            try:
                self._send_beats(unsent)
                for number in self.numbers:
                    self._open(unsent, number)
                async for message in call:
                    self._handle(unsent, member_pb2.SessionResponse.FromString(message))
            except grpc.aio.AioRpcError as error:
                raise ConnectionError(error.code().name) from None
            finally:
                self._streams.remove(unsent)
                writing.cancel()

    def send_heartbeats(self) -> None:
        if self._streams:
            self._send_beats(self._streams[0])
            now_s, wait_s = time.monotonic(), self.stats.lease_s / 6
            self.loop.call_later(wait_s, self._hedge, now_s, now_s + wait_s)

    def _hedge(self, sent_s: float, due_s: float) -> None:
        if self._answered_s >= sent_s:
            return
        now_s, latest_s = time.monotonic(), sent_s + self.stats.lease_s / 3
        wait_s = latest_s - now_s
        if self._waiting_s < sent_s:
            wait_s = min(wait_s, now_s - due_s)
        if wait_s > READ_S:
            self.loop.call_later(wait_s, self._hedge, sent_s, now_s + wait_s)
        elif len(self._streams) > 1:
            self._send_beats(self._streams[1])
        elif not self._has_spare:
            self._has_spare = True
            self.stats.reconnects += 1
            self.start([*self.addresses[1:], self.addresses[0]])

    def _open(self, unsent: Unsent, number: int) -> None:
        if number not in self.joined:
            group, name = f"group-{number // GROUP_SIZE}", f"member-{number}"
            send(unsent, open=member_pb2.Open(group=group, member=name, request_id=name))

    def _send_beats(self, unsent: Unsent) -> None:
        sequence = self._sequence + 1
        beats = [
            member_pb2.Beat(session_id=session, sequence=sequence)
            for session, number in self._sessions.items()
            if number in self.deadlines
        ]
        if beats:
            self._sequence, self._sent[sequence] = sequence, time.monotonic()
            self._sent.pop(sequence - 100, None)
            send(unsent, beats=member_pb2.Beats(beats=beats, accept_waiting=True))

    def _handle(self, unsent: Unsent, response: member_pb2.SessionResponse) -> None:
        match response.WhichOneof("kind"):
            case "acks":
                if self._answered_s < self._sent.get(self._sequence, 0):
                    self._streams.sort(key=lambda one: one is not unsent)
                self._answered_s = time.monotonic()
                for ack in response.acks.acks:
                    self._handle_ack(ack)
            case "waiting":
                self._waiting_s = time.monotonic()
            case "opened":
                number = parse_number(response.opened.member)
                self._sessions[response.opened.session_id] = number
                self.opened(number)
            case "closed" if response.closed.session_id in self._sessions:
                self.lose(self._sessions[response.closed.session_id], "expired")
            case "open_failed":
                # The nodes are overloaded. Retry with the same request ID.
                number = parse_number(response.open_failed.member)
                self.loop.call_later(REOPEN_S, self._open, unsent, number)

    def _handle_ack(self, ack: member_pb2.Ack) -> None:
        number, sent_s = self._sessions.get(ack.session_id), self._sent.get(ack.sequence)
        if number is not None and sent_s is not None:
            self.renewed(number, sent_s=sent_s, lease_from_s=sent_s)


def send(unsent: Unsent, **kind: Any) -> None:
    with suppress(asyncio.QueueFull):
        unsent.put_nowait(member_pb2.SessionRequest(**kind).SerializeToString())


def parse_number(member: str) -> int:
    return int(member.removeprefix("member-"))


if __name__ == "__main__":
    uvloop.run(run_members(Stream))
