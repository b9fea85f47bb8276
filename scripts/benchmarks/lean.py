"""A client's gRPC stream, in bytes written by hand: so lean that tens of thousands of members fit
beside the nodes that are measured."""

import asyncio
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from typing import cast

from hpack import Encoder, NeverIndexedHeaderTuple

from coord.http2 import frames

MANY = 1 << 30
"""Bytes that the nodes may send before they hear that they were read."""
LASTING = 1
"""The number of the stream that carries the heartbeats."""
TOLD_MAX = 2000
"""Times of acks in one line of output, which its reader bounds; of more, a sample."""


class Crowd:
    """What all connections of this process have seen."""

    def __init__(self, lease_s: float) -> None:
        self.lease_s = lease_s
        self.held = self.acks = 0
        self.lost: Counter[str] = Counter()
        """By reason."""
        self.ack_ms: list[float] = []

    async def report(self) -> None:
        while True:
            ack_ms, self.ack_ms = self.ack_ms[:: 1 + len(self.ack_ms) // TOLD_MAX], []
            told = {"held": self.held, "acks": self.acks, "ack_ms": ack_ms, "lost": self.lost}
            print(json.dumps(told), flush=True)
            self.lost.clear()
            await asyncio.sleep(0.1)


class Line(asyncio.Protocol):
    """A connection, for some members (by their numbers). They are lost when it ends, or when their
    lease does by their own clock, whatever the nodes think."""

    def __init__(self, crowd: Crowd, numbers: Sequence[int]) -> None:
        self.crowd, self.numbers = crowd, numbers
        self.loop = asyncio.get_running_loop()
        self._opened = 0
        self._why = ""

    def began(self) -> None:
        """Now the members may join."""
        raise NotImplementedError

    def beat(self) -> None:
        """Sends a heartbeat for each that has."""
        raise NotImplementedError

    def opened(self) -> None:
        """One has joined."""
        self.crowd.held += 1
        self._opened += 1
        if self._opened == 1:
            self._renewed_s = time.monotonic()
            self._tick(self._renewed_s)

    def renewed(self, sent_s: float) -> None:
        self.crowd.ack_ms.append(round(1000 * (time.monotonic() - sent_s), 1))
        if self._lives():
            self._renewed_s = max(self._renewed_s, sent_s)

    def lose(self, why: str) -> None:
        self._why = self._why or why
        self.transport.abort()

    def _lives(self) -> bool:
        if time.monotonic() > self._renewed_s + self.crowd.lease_s:
            self.lose("no ack within the lease")
        return not self.transport.is_closing()

    def _tick(self, due_s: float) -> None:
        if self._lives():
            self.beat()
            due_s += self.crowd.lease_s / 3
            self.loop.call_later(due_s - time.monotonic(), self._tick, due_s)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.began()

    def connection_lost(self, error: Exception | None) -> None:
        self.crowd.held -= self._opened
        self.crowd.lost[self._why or f"connection lost: {error!r}"] += len(self.numbers)


class LeanStream(Line):
    """One call that lasts as long as its connection, and short ones beside it."""

    path: str
    _rest = _message = b""
    _newest = LASTING

    def began(self) -> None:
        greeting = frames.settings({frames.INITIAL_WINDOW: MANY}) + frames.window(0, MANY)
        self.transport.write(frames.PREFACE + greeting + beginning(self.path, LASTING))

    def heard(self, message: bytes) -> None:
        raise NotImplementedError

    def answered(self) -> None:
        """What was last given to `call` has succeeded."""

    def say(self, *messages: bytes) -> None:
        data = b"".join(map(prefixed, messages))
        self.transport.write(
            b"".join(
                frames.frame(frames.DATA, 0, LASTING, data[start : start + frames.FRAME_MAX])
                for start in range(0, len(data), frames.FRAME_MAX)
            )
        )

    def call(self, path: str, message: bytes) -> None:
        self._newest += 2
        data = frames.frame(frames.DATA, frames.END_STREAM, self._newest, prefixed(message))
        self.transport.write(beginning(path, self._newest) + data)

    def data_received(self, data: bytes) -> None:
        data = self._rest + data
        start = 0
        while len(data) - start >= frames.HEAD_BYTES and not self.transport.is_closing():
            body = start + frames.HEAD_BYTES
            end = body + int.from_bytes(data[start : start + 3], "big")
            if end > len(data):
                break
            kind, flags = data[start + 3], data[start + 4]
            lasting = int.from_bytes(data[start + 5 : body], "big") == LASTING
            if kind == frames.DATA and lasting:
                self._read(data[body:end])
            elif kind == frames.DATA:
                self.answered()
            elif kind == frames.HEADERS and lasting and flags & frames.END_STREAM:
                self.lose("the node ended the stream")
            elif kind in (frames.PING, frames.SETTINGS) and not flags & frames.ACK:
                told = data[body:end] if kind == frames.PING else b""
                self.transport.write(frames.frame(kind, frames.ACK, 0, told))
            start = end
        self._rest = data[start:]

    def _read(self, data: bytes) -> None:
        data = self._message + data
        start = 0
        while (body := start + 5) <= len(data):
            end = body + int.from_bytes(data[start + 1 : body], "big")
            if end > len(data):
                break
            self.heard(data[body:end])
            start = end
        self._message = data[start:]


def prefixed(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4, "big") + message


@cache
def beginning(path: str, stream: int) -> bytes:
    """What a call begins with."""
    headers = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "node"),
        ("te", "trailers"),
        ("content-type", "application/grpc"),
    ]
    block = Encoder().encode([NeverIndexedHeaderTuple(*header) for header in headers])
    return frames.frame(frames.HEADERS, frames.END_HEADERS, stream, block)


async def gather(line: Callable[[Crowd, Sequence[int]], Line]) -> None:
    """python crowd_X.py FIRST MEMBERS STREAMS JOINING_S LEASE_S; nodes in COORD_ENDPOINTS."""
    first, members, streams = map(int, sys.argv[1:4])
    joining_s, lease_s = map(float, sys.argv[4:6])
    crowd, loop = Crowd(lease_s), asyncio.get_running_loop()
    reporting = loop.create_task(crowd.report())
    began_s = loop.time()
    for number, (host, port) in zip(range(streams), nodes(), strict=False):
        # One after the other, so that heartbeats are spread evenly from the start.
        await asyncio.sleep(began_s + joining_s * number / streams - loop.time())
        numbers = range(first + number, first + members, streams)
        try:
            await loop.create_connection(partial(line, crowd, numbers), host, int(port))
        except OSError:
            crowd.lost["no connection"] += len(numbers)
    await reporting


def nodes() -> Iterator[list[str]]:
    """Host and port of each, again and again."""
    while True:
        yield from (one.split(":") for one in os.environ["COORD_ENDPOINTS"].split(","))
