"""Members with a stream each that retry and change nodes as the SDK does, but use less CPU.

Arguments: MEMBERS CONNECTIONS. Reads COORD_ENDPOINTS, and for TLS COORD_CA and COORD_TOKEN. On
SIGUSR1 all connections break. Counts are printed ten times a second.
"""

import asyncio
import gc
import json
import os
import random
import signal
import socket
import sys
import time
from collections import Counter
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

import grpc
import grpc.aio
import uvloop

from coord.api.v1 import member_pb2, types_pb2
from coord.client.lease.cadence import heartbeat_wait_ms
from coord.client.lease.records import Lease
from coord.client.transport import hedging
from coord.client.transport.endpoints import BACKOFF_MS
from coord.client.transport.hedging import SPARE_IDLE_MS
from coord.client.transport.path_search import READ_S, TURN_SHARE
from coord.client.transport.stream import UNSENT_MAX
from tools.bench.generators.grpc_client import credentials_from_environment, open_channel, write_all

GROUP_SIZE = 4
"""So a quarter of the members are primaries."""
JOINING_PER_S = 200
REPORT_S = 0.1
SESSION = "/coord.api.v1.MemberService/Session"


class Shared:
    """What all members of this process have in common."""

    def __init__(self, connections: int) -> None:
        self.connections = connections
        self.endpoints = os.environ["COORD_ENDPOINTS"].split(",")
        self._credentials, self.metadata = credentials_from_environment()
        self._channels: dict[tuple[int, int], grpc.aio.Channel] = {}
        self.counts: Counter[str] = Counter()
        self.lost_by: Counter[str] = Counter()
        self.stream_errors: Counter[str] = Counter()
        self.answered_s = [0.0] * len(self.endpoints)
        """When each node last sent a message to any member."""
        self.unanswered = hedging.Unanswered()
        self.peaks: dict[str, float] = {}
        self.tasks: set[asyncio.Task[None]] = set()

    def channel(self, member: int, node: int) -> grpc.aio.Channel:
        key = member % self.connections, node
        if key not in self._channels:
            self.counts["connections"] += 1
            self._channels[key] = open_channel(self.endpoints[node], self._credentials)
        return self._channels[key]

    def has_channel(self, member: int, node: int) -> bool:
        return (member % self.connections, node) in self._channels

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def record_peak(self, name: str, seconds: float) -> None:
        self.peaks[name] = max(self.peaks.get(name, 0), round(1000 * seconds))

    async def report(self) -> None:
        while True:
            errors = {"lost_by": self.lost_by, "stream_errors": self.stream_errors}
            print(json.dumps({**self.counts, **self.peaks, **errors}), flush=True)
            due_s = time.monotonic() + REPORT_S
            await asyncio.sleep(REPORT_S)
            self.record_peak("generator_lag_max_ms", time.monotonic() - due_s)


class Stream:
    """One Session call."""

    def __init__(self, member: "Member", node: int) -> None:
        self.node = node % len(member.shared.endpoints)
        self.used_s = time.monotonic()
        self._answered = False
        self._held: member_pb2.SessionRequest | None = None
        self._member, self._used = member, False
        self._unsent: asyncio.Queue[bytes] = asyncio.Queue(UNSENT_MAX)
        self._task = member.shared.spawn(self._run(member.shared))

    def send(self, request: member_pb2.SessionRequest) -> None:
        """As in the SDK, a second heartbeat waits for a new stream's first answer."""
        if self._used and not self._answered and self._held is None and request.HasField("beats"):
            self._held = request
            return
        self.used_s, self._used, self._held = time.monotonic(), True, None
        with suppress(asyncio.QueueFull):
            self._unsent.put_nowait(request.SerializeToString())

    def close(self) -> None:
        self._task.cancel()

    async def _run(self, shared: Shared) -> None:
        message: bytes
        call: grpc.aio.StreamStreamCall[bytes, bytes]
        channel = shared.channel(self._member.number, self.node)
        call = channel.stream_stream(SESSION)(metadata=shared.metadata)
        writing = asyncio.create_task(write_all(call, self._unsent))
        try:
            async for message in call:
                self._answered = True
                if self._held is not None:
                    self.send(self._held)
                self._member.handle(self, member_pb2.SessionResponse.FromString(message))
        except grpc.aio.AioRpcError as error:
            shared.stream_errors[error.code().name] += 1
        finally:
            writing.cancel()
            call.cancel()
        self._member.replace(self)


class Member:
    """Counts as lost, once, when its lease ends by its own clock, its session is closed, or the
    term that it holds changes. It goes on sending heartbeats for as long as it has a session."""

    def __init__(self, shared: Shared, number: int) -> None:
        self.shared, self.number = shared, number
        self._loop = asyncio.get_running_loop()
        self._session = b""
        self._lease_s = self._heartbeat_s = self._deadline_s = self._latest_hedge_s = 0.0
        self._sequence = self._term = self._roles_index = self._roles_mark = self._failures = 0
        self._sent: dict[int, float] = {}
        """When each unacknowledged heartbeat was sent."""
        self._taken_from: int | None = None
        """The first heartbeat to confirm the term, until that or a later one is acknowledged."""
        self._lost = False
        self.disconnected_s: float | None = None
        self._hedge: asyncio.TimerHandle | None = None
        self._next_tick: asyncio.TimerHandle | None = None
        self._main: Stream | None = None
        self._spare: Stream | None = None
        self._connect(number % shared.connections)

    def replace(self, ended: Stream) -> None:
        if ended is self._spare:
            self._spare = None
        elif ended is self._main:
            self._main, self._spare = self._spare, None
            if self._main:
                self._resume()
                return
            # Each node is tried once before the first wait.
            rounds = (self._failures + 1) // len(self.shared.endpoints)
            self._failures += 1
            wait_ms = (0, *BACKOFF_MS)[min(rounds, len(BACKOFF_MS))] * random.uniform(0.5, 1.5)
            self._loop.call_later(wait_ms / 1000, self._connect, ended.node + 1)

    def handle(self, stream: Stream, response: member_pb2.SessionResponse) -> None:
        self._check_lease()
        self.shared.answered_s[stream.node] = time.monotonic()
        match response.WhichOneof("kind"):
            case "acks":
                for ack in response.acks.acks:
                    self._handle_ack(stream, ack.sequence)
            case "opened" if not self._session:
                opened = response.opened
                self._session = opened.session_id
                drift = opened.max_clock_drift_ppm / 1e6
                self._lease_s = opened.lease.ToMilliseconds() / 1000 * (1 - drift)
                self._heartbeat_s = opened.heartbeat.ToMilliseconds() / 1000
                self._tick()
            case "open_failed":
                self._loop.call_later(1.0, self._resume)
            case "roles":
                self._handle_roles(response.roles)
            case "release_requested":
                self._lose("asked to release")
            case "closed":
                self._lose("session closed")
                self._session = b""

    def _connect(self, node: int) -> None:
        now_s, endpoints = time.monotonic(), self.shared.endpoints
        wait_s = min(self._lease_s / TURN_SHARE, self._deadline_s - self._lease_s / 2 - now_s)
        endpoint = endpoints[node % len(endpoints)]
        if wait_s > READ_S and self.shared.unanswered.is_full(endpoint, now_s, new=False):
            self._loop.call_later(wait_s, self._connect, node)
        elif self._main is None:
            self._main = Stream(self, node)
            self._count_attempt(self._main.node)
            self._resume()

    def _count_attempt(self, node: int, *, new: bool = False) -> None:
        until_s = time.monotonic() + self._lease_s
        self.shared.unanswered.add(self, self.shared.endpoints[node], new=new, until_s=until_s)

    def _resume(self) -> None:
        if self._session:
            self._tick()
        elif self._main and not self._lost:
            group, name = f"group-{self.number // GROUP_SIZE}", f"member-{self.number}"
            request = member_pb2.Open(group=group, member=name, request_id=name)
            self._main.send(member_pb2.SessionRequest(open=request))

    def _tick(self) -> None:
        """As in the SDK, a heartbeat on a new stream starts a new interval."""
        self._check_lease()
        if self._next_tick:
            self._next_tick.cancel()
        if self._session:
            self._send_heartbeat(self._main)
            wait_ms = heartbeat_wait_ms(int(1000 * time.time()), round(1000 * self._heartbeat_s))
            self._next_tick = self._loop.call_later(wait_ms / 1000, self._tick)

    def _send_heartbeat(self, stream: Stream | None) -> None:
        if stream is None:
            return
        self._sequence += 1
        self._sent[self._sequence] = time.monotonic()
        self._sent.pop(self._sequence - 100, None)
        request = member_pb2.SessionRequest()
        request.beats.accept_waiting = True
        beat = request.beats.beats.add(
            session_id=self._session,
            sequence=self._sequence,
            health=types_pb2.HEALTH_HEALTHY,
            roles_mark=self._roles_mark,
        )
        if self._taken_from is not None:
            beat.taken.add(slot=0, term=self._term)
        stream.send(request)
        if self._hedge is None:
            now_ms, lease = round(1000 * time.monotonic()), self._lease()
            first_ms = hedging.first_attempt_ms(lease, now_ms, len(self.shared.endpoints))
            self._latest_hedge_s = hedging.latest_start_ms(lease, first_ms) / 1000
            self._hedge_in((first_ms - now_ms) / 1000)

    def _lease(self) -> Lease:
        ends_s = self._deadline_s or time.monotonic() + self._lease_s
        length_ms, heartbeat_ms = round(1000 * self._lease_s), round(1000 * self._heartbeat_s)
        return Lease(round(1000 * ends_s), length_ms, heartbeat_ms, failsafe=False)

    def _hedge_in(self, wait_s: float) -> None:
        self._hedge = self._loop.call_later(wait_s, self._send_hedge, time.monotonic() + wait_s)

    def _send_hedge(self, due_s: float) -> None:
        """Asks a second node. Like the SDK on a shared connection, it waits while this process is
        late or the node is alive, but only until a third of the lease is left."""
        now_s, half_s = time.monotonic(), self._heartbeat_s / 2
        late = now_s - due_s > READ_S
        answering = self._main and now_s - self.shared.answered_s[self._main.node] < half_s
        if (late or answering) and self._latest_hedge_s - now_s > READ_S:
            self._hedge_in(min(half_s / 2, self._latest_hedge_s - now_s))
        elif self._main and self._session:
            shared = self.shared
            node = (self._main.node + 1) % len(shared.endpoints)
            endpoint, new = shared.endpoints[node], not shared.has_channel(self.number, node)
            if any(shared.unanswered.is_full(endpoint, now_s, new=one) for one in {False, new}):
                self._hedge_in(self._lease_s / TURN_SHARE)
                return
            self._count_attempt(node, new=new)
            self._hedge_in(self._heartbeat_s)
            self._spare = self._spare or Stream(self, node)
            self._send_heartbeat(self._spare)
        else:
            self._hedge = None

    def _cancel_hedge(self) -> None:
        if self._hedge:
            self._hedge.cancel()
            self._hedge = None

    def _handle_ack(self, stream: Stream, sequence: int) -> None:
        if (sent_s := self._sent.get(sequence)) is None:
            return
        now_s, shared = time.monotonic(), self.shared
        self._sent = {later: at_s for later, at_s in self._sent.items() if later > sequence}
        shared.counts["acks"] += 1
        if self._deadline_s:
            shared.record_peak("lease_used_max_ms", now_s - (self._deadline_s - self._lease_s))
        else:
            shared.counts["joined"] += 1
        self._deadline_s = sent_s + self._lease_s
        self._failures = 0
        shared.unanswered.discard(self)
        self._cancel_hedge()
        if self._taken_from is not None and sequence >= self._taken_from:
            self._taken_from = None
        if self.disconnected_s is not None and sent_s >= self.disconnected_s:
            shared.counts["reconnected"] += 1
            shared.record_peak("reconnect_ms", now_s - self.disconnected_s)
            self.disconnected_s = None
        if stream is self._spare:
            self._main, self._spare = self._spare, self._main
        elif self._spare and now_s - self._spare.used_s > SPARE_IDLE_MS / 1000:
            self._spare.close()
            self._spare = None

    def _handle_roles(self, roles: member_pb2.Roles) -> None:
        if roles.index < self._roles_index:
            return  # From a node that lags.
        self._roles_index, self._roles_mark = roles.index, roles.mark
        term = roles.owned[0].term if roles.owned else 0
        if self._term and term != self._term:
            self._lose("term changed")
        elif term and not self._term and not self._lost:
            self._term, self._taken_from = term, self._sequence + 1
            self.shared.counts["primaries"] += 1
            self._send_heartbeat(self._main)

    def _check_lease(self) -> None:
        if self._deadline_s and time.monotonic() >= self._deadline_s:
            self._lose("no ack within the lease")

    def _lose(self, reason: str) -> None:
        if not self._lost:
            self._lost = True
            self.shared.lost_by[reason] += 1
            self.shared.counts["primaries_lost"] += bool(self._term)


def break_connections() -> None:
    """Ends this process's TCP connections without gRPC's knowledge, as a proxy's restart does."""
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError), socket.fromfd(int(name), socket.AF_INET, socket.SOCK_STREAM) as own:
            if own.getsockopt(socket.SOL_SOCKET, socket.SO_PROTOCOL) == socket.IPPROTO_TCP:
                own.shutdown(socket.SHUT_RDWR)


async def main(count: int, connections: int) -> None:
    shared, loop = Shared(connections), asyncio.get_running_loop()
    members: list[Member] = []
    gc.disable()  # A collection would delay all members at once.

    def disconnect_all() -> None:
        for member in members:
            member.disconnected_s = time.monotonic()
        break_connections()

    loop.add_signal_handler(signal.SIGUSR1, disconnect_all)
    reporting = asyncio.create_task(shared.report())
    # For at least a second, so that heartbeats are spread evenly.
    started_s, per_s = loop.time(), min(count, JOINING_PER_S)
    for number in range(count):
        await asyncio.sleep(started_s + number / per_s - loop.time())
        members.append(Member(shared, number))
    await reporting


if __name__ == "__main__":
    uvloop.run(main(*map(int, sys.argv[1:])))
