"""One connection between two nodes: frames in, frames out, and a bound for everything.

    frame    length (4 bytes, big-endian), then one Envelope; length 0: "I am here"

A length is judged before a byte of the frame is kept. Until the other side has said who it is, only
a frame of a Hello's size gets through, so that strangers cost next to nothing.
"""

import asyncio
import socket
import struct
from typing import Protocol, cast

from coord.core.ids import NodeName
from coord.store.v1 import peer_pb2

FRAME_BYTES = 8 << 20
"""Twice the largest batch of log entries (4 MiB); snapshots travel in smaller chunks."""
HELLO_BYTES = 4096
"""Names, digests and a reason fit into this many times over."""
UNSENT_BYTES = 4 * FRAME_BYTES
"""A peer that is so far behind is better served by a new connection, on which the engine begins
with what the peer really has."""

_LENGTH_BYTES = 4
_TCP_INFO = struct.Struct("148xI")
"""Linux's struct tcp_info, as far as tcpi_min_rtt (in microseconds)."""


class Owner(Protocol):
    """Whoever decides what a frame means. Called in the event loop."""

    def opened(self, link: "Link") -> None: ...

    def received(self, link: "Link", frame: bytes) -> None: ...

    def lost(self, link: "Link") -> None: ...

    def protocol_error(self, link: "Link") -> None:
        """What came is nothing that a node says."""
        ...


class Link(asyncio.Protocol):
    """Carries frames. Who may say what is the owner's business; the fields below are its notes."""

    def __init__(self, owner: Owner, dialed: NodeName | None = None) -> None:
        self.dialed = dialed
        """Whom this node called; None: the other side called."""
        self.peer: NodeName | None = None
        """Who the other side is, as soon as that is proven."""
        self.incarnation = b""
        """Of the other side's data directory."""
        self.ready = False
        """Both sides have accepted each other."""
        self.established: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        """True as soon as it is ready, False if it is lost before."""
        self.silent_ticks = 0
        self.spoke = False
        """Something was sent since the last tick."""
        self._owner = owner
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._unsent: list[bytes] = []
        self._unsent_bytes = 0

    # ---- out ----

    def send(self, envelope: peer_pb2.Envelope) -> bool:
        """Queues a frame; all of one loop iteration leave together. False: the link is gone, or was
        cut because the peer does not keep up."""
        return self._write(envelope.SerializeToString())

    def ping(self) -> None:
        self._write(b"")

    def _write(self, frame: bytes) -> bool:
        transport = self._transport
        if transport is None or transport.is_closing():
            return False
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent += (len(frame).to_bytes(_LENGTH_BYTES, "big"), frame)
        self._unsent_bytes += len(frame) + _LENGTH_BYTES
        self.spoke = True
        if self._unsent_bytes + transport.get_write_buffer_size() > UNSENT_BYTES:
            self.abort()
            return False
        return True

    def _flush(self) -> None:
        transport, data = self._transport, b"".join(self._unsent)
        self._unsent.clear()
        self._unsent_bytes = 0
        if transport is not None and data and not transport.is_closing():
            transport.write(data)

    # ---- in ----

    def data_received(self, data: bytes) -> None:
        self.silent_ticks = 0
        received = self._received
        received += data
        start, size = 0, len(received)
        while size - start >= _LENGTH_BYTES:
            begin = start + _LENGTH_BYTES
            length = int.from_bytes(received[start:begin], "big")
            if length > (FRAME_BYTES if self.ready else HELLO_BYTES):
                self._owner.protocol_error(self)
                return
            if size < begin + length:
                break
            start = begin + length
            self._owner.received(self, bytes(received[begin:start]))
            if self._transport is None or self._transport.is_closing():
                return
        del received[:start]

    # ---- life ----

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it.
        self._owner.opened(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        if not self.established.done():
            self.established.set_result(False)
        self._owner.lost(self)

    def certified_names(self) -> set[str]:
        """The DNS names in the other side's certificate."""
        certificate = self._transport.get_extra_info("peercert") if self._transport else None
        names = (certificate or {}).get("subjectAltName", ())
        return {name for kind, name in names if kind == "DNS"}

    @property
    def round_trip_ms(self) -> float:
        """The shortest of the last minutes, as the kernel saw it: without what either side took to
        answer. 0 where it does not tell."""
        connection = self._transport.get_extra_info("socket") if self._transport else None
        if connection is None or not hasattr(socket, "TCP_INFO"):
            return 0.0
        try:
            told = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            return float(_TCP_INFO.unpack(told)[0]) / 1000
        except (OSError, struct.error):  # Gone meanwhile, or an older kernel.
            return 0.0

    def close_with(self, last_word: peer_pb2.Envelope) -> None:
        """Ends the link once `last_word` has left. Whoever waits for `settled` sets the limit."""
        if self.send(last_word) and self._transport is not None:
            self._flush()
            self._transport.close()

    def abort(self) -> None:
        """Ends the link now; what was not sent is lost."""
        if self._transport is not None:
            self._transport.abort()
