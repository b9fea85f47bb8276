"""Sessions of ZooKeeper that only ping. It has one on each connection, never more.

Arguments: see `lean.gather`.
"""

import struct
import time
from collections import deque

import uvloop

from crowd_zookeeper import PING, connect
from lean import Line, gather


class Session(Line):
    def began(self) -> None:
        self._sent: deque[float] = deque()
        self._rest = b""
        self.transport.write(connect(round(self.crowd.lease_s * 1000)))

    def data_received(self, data: bytes) -> None:
        data = self._rest + data
        while len(data) >= 4 and len(data) >= (end := 4 + struct.unpack_from(">i", data)[0]):
            data = data[end:]
            if self._sent:
                self.crowd.acks += 1
                self.renewed(self._sent.popleft())
            else:
                self.opened()
        self._rest = data

    def beat(self) -> None:
        self._sent.append(time.monotonic())
        self.transport.write(PING)


if __name__ == "__main__":
    uvloop.run(gather(Session))
