"""Members of coord that only send heartbeats, one or several on each connection.

For the arguments, see `generators.sessions.run_members`.
"""

import time
from collections.abc import Sequence
from typing import Any

import grpc.aio
import uvloop

from coord.api.v1 import member_pb2
from tools.bench.generators.grpc_client import GrpcConnection
from tools.bench.generators.sessions import Stats, run_members

GROUP_SIZE = 100
"""Members per group. Larger groups are unusual."""


class Stream(GrpcConnection):
    path = "/coord.api.v1.MemberService/Session"

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._sessions: list[bytes] = []
        self._sequence = 0
        self._sent: dict[int, float] = {}

    async def join(self, channel: grpc.aio.Channel) -> None:
        for number in self.numbers:
            self._open(f"group-{number // GROUP_SIZE}", f"member-{number}")

    def _open(self, group: str, name: str) -> None:
        self._send_request(open=member_pb2.Open(group=group, member=name, request_id=name))

    def _send_request(self, **kind: Any) -> None:
        if not self.lost:
            self.send(member_pb2.SessionRequest(**kind).SerializeToString())

    def handle(self, message: bytes) -> None:
        response = member_pb2.SessionResponse.FromString(message)
        match response.WhichOneof("kind"):
            case "acks":
                acks = response.acks.acks
                self.stats.acks += len(acks)
                # The heartbeats acknowledged in one message were sent together.
                if sent := self._sent.pop(acks[0].sequence, None):
                    self.renewed(sent)
            case "opened":
                self._sessions.append(response.opened.session_id)
                self.opened()
            case "closed":
                self.lose("expired")
            case "open_failed":
                # The nodes are overloaded. Retry with the same request ID.
                failed = response.open_failed
                self.loop.call_later(1.0, self._open, failed.group, failed.member)

    def send_heartbeats(self) -> None:
        self._sequence += 1
        self._sent[self._sequence] = time.monotonic()
        self._sent.pop(self._sequence - 100, None)
        number = self._sequence
        beats = [member_pb2.Beat(session_id=one, sequence=number) for one in self._sessions]
        self._send_request(beats=member_pb2.Beats(beats=beats))


if __name__ == "__main__":
    uvloop.run(run_members(Stream))
