"""Leases of etcd that are only renewed, some or all of them on each connection.

Arguments: see `lean.gather`.
"""

import time
from collections import deque
from collections.abc import Iterator, Sequence
from math import ceil

import uvloop

from coord.server.outbox import varint
from lean import Crowd, LeanStream, gather


class Stream(LeanStream):
    path = "/etcdserverpb.Lease/LeaseKeepAlive"

    def __init__(self, crowd: Crowd, numbers: Sequence[int]) -> None:
        super().__init__(crowd, numbers)
        self._leases: list[bytes] = []
        self._known: set[int] = set()
        """Leases that were renewed. Before, the leader may deny one that a follower granted."""
        self._sent: deque[float] = deque()
        """When each answer that is still to come was asked for: they come in order."""

    def began(self) -> None:
        super().began()
        self._join()

    def _join(self) -> None:
        self._wanted = varint(self.numbers[len(self._leases)] + 1)
        lease = b"\x08" + varint(ceil(self.crowd.lease_s)) + b"\x10" + self._wanted
        self.call("/etcdserverpb.Lease/LeaseGrant", lease)

    def answered(self) -> None:
        self._leases.append(b"\x08" + self._wanted)
        self.opened()
        if len(self._leases) < len(self.numbers):
            self._join()

    def heard(self, message: bytes) -> None:
        answer, sent_s = dict(fields(message)), self._sent.popleft()
        lease, ttl_s = answer[2], answer.get(3)
        if ttl_s:
            self._known.add(lease)
            self.crowd.acks += 1
            self.renewed(sent_s)
        elif lease in self._known:
            self.lose("expired")

    def beat(self) -> None:
        # A message each, there is none for several; but all in one go.
        self._sent.extend([time.monotonic()] * len(self._leases))
        self.say(*self._leases)


def fields(message: bytes) -> Iterator[tuple[int, int]]:
    """Numbers and values of a message's fields; of those with a length, the length. (aetcd, which
    has the messages, is not installed here.)"""
    place = 0

    def number() -> int:
        nonlocal place
        value = shift = 0
        while True:
            byte = message[place]
            place += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    while place < len(message):
        key, value = number(), number()
        if key & 7 == 2:
            place += value
        yield key >> 3, value


if __name__ == "__main__":
    uvloop.run(gather(Stream))
