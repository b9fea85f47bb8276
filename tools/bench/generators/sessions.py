"""The base of every system's `sessions` generator: members that only send heartbeats.

It decides when they connect, when they send heartbeats and when they count as lost. They never
retry.
"""

import asyncio
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence

SAMPLES_MAX = 2000
"""Ack latencies per output line, whose length the reader limits. Larger sets are sampled."""


class Stats:
    """Counts for all connections of this process."""

    def __init__(self, lease_s: float) -> None:
        self.lease_s = lease_s
        self.held = self.acks = 0
        self.lost: Counter[str] = Counter()
        """By reason."""
        self.ack_ms: list[float] = []

    async def report(self) -> None:
        while True:
            ack_ms, self.ack_ms = self.ack_ms[:: 1 + len(self.ack_ms) // SAMPLES_MAX], []
            line = {"held": self.held, "acks": self.acks, "ack_ms": ack_ms, "lost": self.lost}
            print(json.dumps(line), flush=True)
            self.lost.clear()
            await asyncio.sleep(0.1)


class Connection:
    """A connection for the members with these numbers.

    They count as lost when it ends, or when their lease expires by the local clock, even if the
    nodes still consider them alive.
    """

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        self.stats, self.numbers = stats, numbers
        self.loop = asyncio.get_running_loop()
        self.lost = False
        self._opened = 0

    async def serve(self, address: str) -> None:
        """Connects, lets the members join, and handles replies until the connection ends."""
        raise NotImplementedError

    def send_heartbeats(self) -> None:
        """Sends a heartbeat for each member that has joined."""
        raise NotImplementedError

    def start(self, address: str) -> None:
        self._serving = self.loop.create_task(self._run(address))

    def opened(self) -> None:
        """Counts a member that has joined."""
        if self.lost:
            return
        self.stats.held += 1
        self._opened += 1
        if self._opened == 1:
            self._renewed_s = time.monotonic()
            self._tick(self._renewed_s)

    def renewed(self, sent_s: float) -> None:
        self.stats.ack_ms.append(round(1000 * (time.monotonic() - sent_s), 1))
        if self._check_lease():
            self._renewed_s = max(self._renewed_s, sent_s)

    def lose(self, reason: str) -> None:
        if not self.lost:
            self.lost = True
            self.stats.held -= self._opened
            self.stats.lost[reason] += len(self.numbers)
            self._serving.cancel()

    async def _run(self, address: str) -> None:
        try:
            await self.serve(address)
        except Exception as error:
            self.lose(f"connection lost: {error!r}")
        else:
            self.lose("the node ended the stream")

    def _check_lease(self) -> bool:
        if time.monotonic() > self._renewed_s + self.stats.lease_s:
            self.lose("no ack within the lease")
        return not self.lost

    def _tick(self, due_s: float) -> None:
        if self._check_lease():
            self.send_heartbeats()
            due_s += self.stats.lease_s / 3
            self.loop.call_later(due_s - time.monotonic(), self._tick, due_s)


async def run_members(connection: Callable[[Stats, Sequence[int]], Connection]) -> None:
    """Start the members and print their counts ten times a second.

    Arguments: FIRST MEMBERS STREAMS JOINING_S LEASE_S. The nodes are in COORD_ENDPOINTS.
    """
    first, members, streams = map(int, sys.argv[1:4])
    joining_s, lease_s = map(float, sys.argv[4:6])
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    stats, loop = Stats(lease_s), asyncio.get_running_loop()
    reporting = loop.create_task(stats.report())
    started_s = loop.time()
    connections = []
    for number in range(streams):
        # Stagger the connections, so that heartbeats are spread evenly from the start.
        await asyncio.sleep(started_s + joining_s * number / streams - loop.time())
        connections.append(connection(stats, range(first + number, first + members, streams)))
        connections[-1].start(addresses[number % len(addresses)])
    await reporting
