"""ZooKeeper sessions that only ping. ZooKeeper allows one session per connection.

For the arguments, see `generators.sessions.run_members`.
"""

import asyncio
import time
from collections import deque
from contextlib import closing

import uvloop

from tools.bench.generators.sessions import Connection, run_members
from tools.bench.systems.zookeeper.heartbeats import PING, encode_connect


class Session(Connection):
    async def serve(self, address: str) -> None:
        self._sent: deque[float] = deque()
        host, port = address.split(":")
        reader, self._writer = await asyncio.open_connection(host, int(port))
        with closing(self._writer):
            self._writer.write(encode_connect(round(self.stats.lease_s * 1000)))
            while True:
                await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))
                if self._sent:
                    self.stats.acks += 1
                    self.renewed(self._sent.popleft())
                else:
                    self.opened()

    def send_heartbeats(self) -> None:
        self._sent.append(time.monotonic())
        self._writer.write(PING)


if __name__ == "__main__":
    uvloop.run(run_members(Session))
