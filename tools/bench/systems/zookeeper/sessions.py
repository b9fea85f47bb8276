"""ZooKeeper sessions that only ping. ZooKeeper allows one session per connection.

As in kazoo, a session is resumed on the next server when its connection breaks or is silent for two
thirds of the timeout, and the pause doubles from 0.1 s after each round of the servers.

For the arguments, see `generators.sessions.run_members`.
"""

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from contextlib import closing

import uvloop

from tools.bench.generators.sessions import Connection, Stats, run_members
from tools.bench.systems.zookeeper.wire import CONNECT_REPLY, PING, encode_connect, read_reply


class Session(Connection):
    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        super().__init__(stats, numbers)
        self._session, self._password = 0, b""
        self._writer: asyncio.StreamWriter | None = None
        self._sent: deque[float] = deque()

    def backoff_s(self, failures: int) -> float:
        rounds, tried = divmod(failures, len(self.addresses))
        return 0 if tried else 0.05 * 2.0 ** min(rounds, 10)

    async def serve(self, address: str) -> None:
        (number,), lease_s = self.numbers, self.stats.lease_s
        host, port = address.split(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        with closing(writer):
            async with asyncio.timeout(lease_s * 2 / 3) as silence:
                writer.write(encode_connect(round(lease_s * 1000), self._session, self._password))
                reply = CONNECT_REPLY.unpack_from(await read_reply(reader))
                _, timeout_ms, self._session, _, self._password = reply
                if timeout_ms <= 0:
                    self.lose(number, "expired")
                    return
                self._writer = writer
                self._sent.clear()
                if self.joined:
                    self.send_heartbeats()
                self.opened(number)
                while True:
                    silence.reschedule(self.loop.time() + lease_s * 2 / 3)
                    await read_reply(reader)
                    self.renewed(number, sent_s=self._sent.popleft(), lease_from_s=time.monotonic())

    def send_heartbeats(self) -> None:
        if self._writer and not self._writer.is_closing():
            self._sent.append(time.monotonic())
            self._writer.write(PING)


if __name__ == "__main__":
    uvloop.run(run_members(Session))
