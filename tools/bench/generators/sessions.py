"""The base of every system's `sessions` generator: members that only send heartbeats.

It decides when they connect and when they send heartbeats. A broken connection is replaced by one
to the next node, and the members keep their sessions. Each system supplies the pauses, the repeats
and the end of a lease as its real client has them.
"""

import asyncio
import gc
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import count

SAMPLES_MAX = 2000
"""Ack latencies per output line, whose length the reader limits. Larger sets are sampled."""
FIRST_ACK_S = 5.0
"""The least time that a new member waits for its first ack, as in etcd's client."""
CATCH_UP_S = 0.02
"""Connections that are later than this are not made up for in a burst."""
JOINING_MAX = 16
"""Connections that may be without their first session. This process does the handshakes of all
hosts. If they queued up in it, they would delay its own heartbeats, however idle the nodes are."""


class Stats:
    """Counts for all connections of this process."""

    def __init__(self, lease_s: float) -> None:
        self.lease_s = lease_s
        self.held = self.acks = self.reconnects = 0
        self.joining = asyncio.Semaphore(JOINING_MAX)
        self.lost: Counter[str] = Counter()
        """By reason."""
        self.ack_ms: list[float] = []

    async def report(self) -> None:
        while True:
            ack_ms, self.ack_ms = self.ack_ms[:: 1 + len(self.ack_ms) // SAMPLES_MAX], []
            line = {"held": self.held, "acks": self.acks, "ack_ms": ack_ms, "lost": self.lost}
            print(json.dumps(line | {"reconnects": self.reconnects}), flush=True)
            self.lost.clear()
            await asyncio.sleep(0.1)


class Connection:
    """A client with the members of these numbers.

    A member is lost when a node says so or its lease ends by the local clock. It does not rejoin.
    """

    def __init__(self, stats: Stats, numbers: Sequence[int]) -> None:
        self.stats, self.numbers = stats, numbers
        self.loop = asyncio.get_running_loop()
        self.deadlines: dict[int, float] = {}
        """When the lease of each live member ends."""
        self.joined: set[int] = set()
        """Includes the lost members."""
        self.acked_s: dict[int, float] = {}
        """When each member's last acknowledged heartbeat was sent."""
        self._failures = 0
        self._tasks: list[asyncio.Task[None]] = []

    async def serve(self, address: str) -> None:
        """Connects, opens or resumes the sessions, and handles replies until disconnected."""
        raise NotImplementedError

    def send_heartbeats(self) -> None:
        """Sends a heartbeat for each live member, if there is a connection."""
        raise NotImplementedError

    def backoff_s(self, failures: int) -> float:
        """The pause after this many connections in a row ended without a renewal."""
        raise NotImplementedError

    def next_heartbeat_s(self, due_s: float) -> float:
        """When the heartbeat after the one of `due_s` is due."""
        return due_s + self.stats.lease_s / 3

    def start(self, addresses: Sequence[str]) -> None:
        """Keeps a connection to one of these nodes, starting with the first."""
        self.addresses = addresses
        self._tasks.append(self.loop.create_task(self._stay_connected(addresses)))

    def opened(self, number: int) -> None:
        if number in self.joined:
            return
        self.joined.add(number)
        self.deadlines[number] = time.monotonic() + max(self.stats.lease_s, FIRST_ACK_S)
        self.stats.held += 1
        if len(self.joined) == 1:
            self.stats.joining.release()
            self._tick(time.monotonic())

    def renewed(self, number: int, *, sent_s: float, lease_from_s: float) -> None:
        """A heartbeat may be acknowledged twice. Only the first ack counts."""
        deadline_s = self.deadlines.get(number)
        if deadline_s is None or sent_s <= self.acked_s.get(number, 0):
            return
        self.acked_s[number] = sent_s
        now_s, self._failures = time.monotonic(), 0
        self.stats.acks += 1
        self.stats.ack_ms.append(round(1000 * (now_s - sent_s), 1))
        if now_s > deadline_s:
            self.lose(number, "no ack within the lease")
        else:
            self.deadlines[number] = lease_from_s + self.stats.lease_s

    def lose(self, number: int, reason: str) -> None:
        if self.deadlines.pop(number, None) is not None:
            self.stats.held -= 1
            self.stats.lost[reason] += 1

    @property
    def all_lost(self) -> bool:
        return len(self.joined) == len(self.numbers) and not self.deadlines

    async def _stay_connected(self, addresses: Sequence[str]) -> None:
        for attempt in count():
            try:
                await self.serve(addresses[attempt % len(addresses)])
            except (OSError, EOFError) as error:
                print(f"connection lost: {error!r}", file=sys.stderr)
            if self.all_lost:
                return
            self._failures += 1
            self.stats.reconnects += 1
            await asyncio.sleep(self.backoff_s(self._failures))

    def _tick(self, due_s: float) -> None:
        now_s = time.monotonic()
        for number in [one for one, end_s in self.deadlines.items() if end_s < now_s]:
            self.lose(number, "no ack within the lease")
        for task in self._tasks:
            if task.done() and not task.cancelled() and (error := task.exception()):
                # A fault of this program must not count against the system.
                sys.exit(f"the load generator failed: {error!r}")
        if not self.all_lost:
            self.send_heartbeats()
            due_s = self.next_heartbeat_s(due_s)
            self.loop.call_later(due_s - time.monotonic(), self._tick, due_s)


async def run_members(connection: Callable[[Stats, Sequence[int]], Connection]) -> None:
    """Start the members and print their counts ten times a second.

    Arguments: FIRST MEMBERS STREAMS JOINING_S LEASE_S. The nodes are in COORD_ENDPOINTS. With
    COORD_CA, connections use TLS.
    """
    gc.disable()  # A collection would delay all members at once.
    first, members, streams = map(int, sys.argv[1:4])
    joining_s, lease_s = map(float, sys.argv[4:6])
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    stats, loop = Stats(lease_s), asyncio.get_running_loop()
    reporting = loop.create_task(stats.report())
    due_s = loop.time()
    connections = []
    for number in range(streams):
        # Stagger the connections, so that heartbeats are spread evenly from the start.
        await asyncio.sleep(due_s - loop.time())
        await stats.joining.acquire()
        due_s = max(due_s, loop.time() - CATCH_UP_S) + joining_s / streams
        connections.append(connection(stats, range(first + number, first + members, streams)))
        node = number % len(addresses)
        connections[-1].start(addresses[node:] + addresses[:node])
    await reporting
