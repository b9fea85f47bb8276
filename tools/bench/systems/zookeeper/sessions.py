"""Sessions of ZooKeeper that only ping. It has one on each connection, never more.

Arguments: see `crowd_connections.gather`.
"""

import asyncio
import time
from collections import deque
from contextlib import closing

import uvloop

from tools.bench.generators.sessions import Connection, gather
from tools.bench.systems.zookeeper.heartbeats import PING, connect


class Session(Connection):
    async def serve(self, address: str) -> None:
        self._sent: deque[float] = deque()
        host, port = address.split(":")
        reader, self._writer = await asyncio.open_connection(host, int(port))
        with closing(self._writer):
            self._writer.write(connect(round(self.crowd.lease_s * 1000)))
            while True:
                await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))
                if self._sent:
                    self.crowd.acks += 1
                    self.renewed(self._sent.popleft())
                else:
                    self.opened()

    def beat(self) -> None:
        self._sent.append(time.monotonic())
        self._writer.write(PING)


if __name__ == "__main__":
    uvloop.run(gather(Session))
